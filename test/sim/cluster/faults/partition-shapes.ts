/**
 * Shapes of network partitions, as lists of cut links:
 *
 *   halves       two groups of similar size
 *   one          one isolated node
 *   bridge       two groups that only one node connects
 *   majorities   each node reaches a different majority: its neighbours in a ring
 *   deaf, mute   one node that receives nothing, or whose messages are all lost
 *   oneWay       between two groups, messages pass in one direction only
 *   scattered    half of the links are cut: nodes of a group reach only the other group
 */
export const partitionShapes = [
  'halves',
  'one',
  'bridge',
  'majorities',
  'deaf',
  'mute',
  'oneWay',
  'scattered',
  'mend',
] as const
export type PartitionShape = Exclude<(typeof partitionShapes)[number], 'mend'>

export type Cut = readonly [from: string, to: string]

/**
 * Returns the links that a shape cuts, one entry per direction. The order of `names` decides which
 * node has which role.
 */
export function cutsOf(shape: PartitionShape, names: readonly string[]): Cut[] {
  const half = Math.max(1, Math.floor(names.length / 2))
  const [left, right] = [names.slice(0, half), names.slice(half)]
  switch (shape) {
    case 'halves':
      return bothWays(pairsOf(left, right))
    case 'one':
      return bothWays(pairsOf(names.slice(0, 1), names.slice(1)))
    case 'bridge':
      return bothWays(pairsOf(left, right.slice(0, -1)))
    case 'majorities':
      return bothWays(pairsBeyond(names, Math.ceil(Math.floor(names.length / 2) / 2)))
    case 'deaf':
      return pairsOf(names.slice(1), names.slice(0, 1))
    case 'mute':
      return pairsOf(names.slice(0, 1), names.slice(1))
    case 'oneWay':
      return pairsOf(left, right)
    default:
      return names.flatMap((from, position) =>
        names.flatMap((to, other): Cut[] => (from !== to && (position + other) % 2 === 0 ? [[from, to]] : [])),
      )
  }
}

function pairsOf(from: readonly string[], to: readonly string[]): Cut[] {
  return from.flatMap((one) => to.map((other): Cut => [one, other]))
}

/** Returns the pairs that are more than `reach` apart in the ring of names. */
function pairsBeyond(names: readonly string[], reach: number): Cut[] {
  return names.flatMap((one, position) =>
    names.slice(position + 1).flatMap((other, distance): Cut[] => {
      const forward = distance + 1
      return Math.min(forward, names.length - forward) > reach ? [[one, other]] : []
    }),
  )
}

function bothWays(cuts: readonly Cut[]): Cut[] {
  return cuts.flatMap(([from, to]): Cut[] => [
    [from, to],
    [to, from],
  ])
}
