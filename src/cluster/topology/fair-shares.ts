/**
 * Computes how many replicas each node should hold: in proportion to its weight, as far as zones
 * allow.
 *
 * A partition spreads its replicas over as many zones as possible: one in each, then a second in
 * each. No node holds two replicas of one partition. So the share of a zone or node has a lower and
 * an upper bound. Any excess over a bound is divided among the others by weight.
 *
 * Shares are real numbers. placement.ts turns them into whole replicas.
 */
import { assert } from '../../base/assert.ts'
import { Limits } from '../../config.ts'

/** A member of the ring, as placement sees it. */
export type PlacementMember = {
  readonly nodeId: string
  /** Relative to the weights of the other members; above 0. */
  readonly weight: number
  readonly zone: string
}

/** How the replicas of one partition spread over zones. */
export type ZoneSpread = {
  /** Replicas of each partition: the number wanted, or one per node if there are fewer nodes. */
  readonly replicationFactor: number
  /** Each zone holds `full` or `full + 1` replicas of a partition, or one per node if it has fewer nodes. */
  readonly full: number
}

/** Operators get a warning if the fullest node holds more than this multiple of its share. */
const unevennessMax = 1.1

type Bounded = { readonly weight: number; readonly least: number; readonly most: number }

/** Returns how `replicationFactor` replicas of a partition spread over the zones of `members`. */
export function zoneSpreadOf(members: readonly PlacementMember[], replicationFactor: number): ZoneSpread {
  const nodes = [...countBy(members).values()]
  const placed = Math.min(replicationFactor, members.length)
  let full = 0
  for (let left = placed; ; full++) {
    const zones = nodes.filter((count) => count > full).length
    if (zones === 0 || zones > left) break
    left -= zones
  }
  return { replicationFactor: placed, full }
}

/**
 * Returns the fullest node's load divided by its fair share, if all nodes have the same weight. No
 * placement can do better, because a replica cannot be split.
 */
export function leastUnevenness(
  members: number,
  replicationFactor: number,
  partitions: number = Limits.partitions,
): number {
  const share = (partitions * Math.min(replicationFactor, members)) / members
  return Math.ceil(share) / share
}

/** Returns a warning if the nodes of a cluster can no longer be loaded evenly. */
export function unevennessWarning(members: number, replicationFactor: number): string | undefined {
  const unevenness = leastUnevenness(members, replicationFactor)
  if (unevenness <= unevennessMax) return undefined
  const percent = Math.round(100 * (unevenness - 1))
  return (
    `${members} members share ${Limits.partitions} partitions of ${replicationFactor} replicas: even at best, ` +
    `some hold ${percent}% more than their share`
  )
}

/**
 * Returns the number of replicas that each node should hold, by its id. The sum is that of all
 * replicas of all partitions.
 */
export function fairShares(
  members: readonly PlacementMember[],
  replicationFactor: number,
  partitions: number = Limits.partitions,
): Map<string, number> {
  const spread = zoneSpreadOf(members, replicationFactor)
  const zones = [...countBy(members)]
  const byZone = fill(
    zones.map(([zone, nodes]) => ({
      weight: weightOf(members.filter((member) => member.zone === zone)),
      least: partitions * Math.min(spread.full, nodes),
      most: partitions * Math.min(spread.full + 1, nodes),
    })),
    partitions * spread.replicationFactor,
  )
  const shares = new Map<string, number>()
  for (const [index, [zone]] of zones.entries()) {
    const own = members.filter((member) => member.zone === zone)
    const ofNodes = fill(
      own.map(({ weight }) => ({ weight, least: 0, most: partitions })),
      byZone[index]!,
    )
    for (const [position, { nodeId }] of own.entries()) shares.set(nodeId, ofNodes[position]!)
  }
  return shares
}

/** A node to which its zone gives `share` replicas, where its weight alone would give it `byWeight`. */
export type Overload = { readonly member: PlacementMember; readonly share: number; readonly byWeight: number }

/** Returns the members that hold clearly more than their weights say, because their zones are small. */
export function overloadsOf(
  members: readonly PlacementMember[],
  replicationFactor: number,
  partitions: number,
): Overload[] {
  const shares = fairShares(members, replicationFactor, partitions)
  const unzoned = fairShares(
    members.map((member) => ({ ...member, zone: '' })),
    replicationFactor,
    partitions,
  )
  return members
    .map((member) => ({ member, share: shares.get(member.nodeId)!, byWeight: unzoned.get(member.nodeId)! }))
    .filter(({ share, byWeight }) => share > unevennessMax * byWeight)
}

/** Returns the number of nodes in each zone, in the order in which zones first appear. */
export function countBy(members: readonly PlacementMember[]): Map<string, number> {
  const nodes = new Map<string, number>()
  for (const { zone } of members) nodes.set(zone, (nodes.get(zone) ?? 0) + 1)
  return nodes
}

function weightOf(members: readonly PlacementMember[]): number {
  return members.reduce((sum, { weight }) => sum + weight, 0)
}

/** Divides `total` by weight within bounds: each part gets a common factor times its weight, clamped to its bounds. */
function fill(parts: readonly Bounded[], total: number): number[] {
  const at = (factor: number): number[] =>
    parts.map(({ weight, least, most }) => Math.min(most, Math.max(least, factor * weight)))
  const sumAt = (factor: number): number => at(factor).reduce((sum, share) => sum + share, 0)
  // The factors at which some part reaches a bound. Between two of them the sum is linear.
  const bends = parts.flatMap(({ weight, least, most }) => [least / weight, most / weight]).sort((a, b) => a - b)
  let low = 0
  for (const bend of bends) {
    const sum = sumAt(bend)
    if (sum >= total) {
      const before = sumAt(low)
      return at(sum === before ? bend : low + ((bend - low) * (total - before)) / (sum - before))
    }
    low = bend
  }
  assert(total - sumAt(low) < 1e-6 * total, 'Every replica must be placed')
  return at(low)
}
