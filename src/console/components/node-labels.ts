/** The colours and short names that tell nodes apart. */

/** The number of each node's colour, by node id. */
export type NodeColors = ReadonlyMap<string, number>

const colorCount = 8
const shortLengthMax = 14

/** Keeps the colours of the nodes that stay, and gives each new node the least used one. */
export function assignColors(before: NodeColors, nodeIds: readonly string[]): NodeColors {
  const colors = new Map([...before].filter(([nodeId]) => nodeIds.includes(nodeId)))
  const uses = Array<number>(colorCount).fill(0)
  for (const color of colors.values()) uses[color]!++
  for (const nodeId of nodeIds.filter((each) => !colors.has(each))) {
    const color = uses.indexOf(Math.min(...uses))
    colors.set(nodeId, color)
    uses[color]!++
  }
  return colors
}

/**
 * Shortens `sunwise-0.sunwise.svc.cluster.local` to `sunwise-0`. It keeps as much of the domain as
 * tells the name from the others in `names`. IP addresses differ at their end, so they keep that.
 */
export function shorten(name: string, names: readonly string[]): string {
  if (name.length <= shortLengthMax) return name
  if (/^(\d+\.|\[)/.test(name)) return `…${name.slice(1 - shortLengthMax)}`
  const starts = [...name.matchAll(/\./g)].map(({ index }) => name.slice(0, index))
  const isShared = (start: string): boolean =>
    names.some((other) => other !== name && `${other}.`.startsWith(`${start}.`))
  const short = starts.find((start) => !isShared(start)) ?? name
  return short.length <= shortLengthMax ? short : `${short.slice(0, shortLengthMax - 5)}…${short.slice(-4)}`
}
