/**
 * Represents sets of replicas as bit masks, so that a request needs no arrays. Bit N stands for the
 * node at **position** N of a list, usually that of a replica plan (replica/replica-plan.ts). With
 * the nodes a, b and c, the mask 0b101 has a and c.
 */

/** A mask has at most this many positions. */
export const positionsMax = 31

export const bitOf = (position: number): number => 1 << position

export const hasPosition = (mask: number, position: number): boolean => ((mask >>> position) & 1) === 1

/** Returns the lowest position in a mask, or -1 if it is empty. */
export const firstPosition = (mask: number): number => 31 - Math.clz32(mask & -mask)

/** Returns the positions in a mask, in ascending order. It allocates, so it is for code off the hot path. */
export function positionsIn(mask: number): number[] {
  const positions: number[] = []
  for (let left = mask; left !== 0; left &= left - 1) positions.push(firstPosition(left))
  return positions
}

export function maskOfPositions(positions: readonly number[]): number {
  return positions.reduce((mask, position) => mask | bitOf(position), 0)
}

/** Returns the number of replicas in a mask. */
export function countOf(mask: number): number {
  let count = 0
  for (let rest = mask; rest !== 0; rest &= rest - 1) count++
  return count
}

/** Returns the mask of those `nodes` that are among `some`. */
export function maskOf(nodes: readonly string[], some: readonly string[]): number {
  return nodes.reduce((mask, node, position) => (some.includes(node) ? mask | bitOf(position) : mask), 0)
}

/** Returns the nodes in a mask. */
export function nodesIn(nodes: readonly string[], mask: number): string[] {
  return nodes.filter((_, position) => hasPosition(mask, position))
}
