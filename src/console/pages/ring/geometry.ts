/** Angles are turns: 0 is at the top, and 1 is once around, clockwise. */

/** Returns the coordinates of a point, for a path. */
export function pointAt(radius: number, turn: number): string {
  const angle = turn * 2 * Math.PI
  return `${(radius * Math.sin(angle)).toFixed(2)} ${(-radius * Math.cos(angle)).toFixed(2)}`
}

export function turnAt(x: number, y: number): number {
  return (Math.atan2(x, -y) / (2 * Math.PI) + 1) % 1
}

/** Returns the outline of a piece of a ring. Each edge has two halves, because SVG draws no full arc. */
export function arcPath(inner: number, outer: number, from: number, to: number): string {
  const edge = (radius: number, start: number, end: number): string => {
    const arc = `A${radius} ${radius} 0 0 ${Number(end > start)} `
    return [start, (start + end) / 2, end].map((turn) => pointAt(radius, turn)).join(arc)
  }
  return `M${edge(outer, from, to)}L${edge(inner, to, from)}z`
}
