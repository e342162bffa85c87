/**
 * How long a member is suspected before it is declared dead: Lifeguard's dynamic suspicion (Dadgar,
 * Phillips, Currey, "Lifeguard: Local Health Awareness for More Accurate Failure Detection", 2018),
 * with the formulas of hashicorp/memberlist.
 *
 *   least   multiplier x max(1, log10 n) x probe interval, but at most `leastMsMax`. This applies
 *           once enough others have confirmed the suspicion
 *   most    `maxMultiplier` x least. This applies while no member has confirmed it
 *   wanted  multiplier - 2 confirmations shorten the time from `most` to `least`, by the logarithm
 *           of their number
 *
 * A very small cluster has too few other members to confirm. There the time is `least` from the
 * start, but never below `smallClusterMs`, so that one lost ping cannot get a member declared dead.
 *
 * In a large cluster updates need more hops, so `least` grows with log n. Each hop takes only a
 * fraction of a second, so beyond `leastMsMax` a stalled member needs no more time to refute.
 */

export type SuspicionOptions = {
  readonly multiplier: number
  readonly maxMultiplier: number
  readonly probeIntervalMs: number
  readonly smallClusterMs: number
  readonly leastMsMax: number
}

/** Returns how many confirmations by others make a suspicion as short as possible. */
export function confirmationsWanted(members: number, { multiplier }: SuspicionOptions): number {
  const wanted = Math.max(0, multiplier - 2)
  // Neither the suspect nor the member that suspects it can confirm.
  return members - 2 < wanted ? 0 : wanted
}

/**
 * Returns the milliseconds from the start of a suspicion to its end, with `confirmations` by others
 * so far.
 */
export function suspicionMs(members: number, confirmations: number, options: SuspicionOptions): number {
  const { multiplier, maxMultiplier, probeIntervalMs, smallClusterMs, leastMsMax } = options
  const grown = multiplier * Math.max(1, Math.log10(Math.max(1, members))) * probeIntervalMs
  const least = Math.min(grown, leastMsMax)
  const wanted = confirmationsWanted(members, options)
  if (wanted === 0) return Math.max(least, smallClusterMs)
  const most = maxMultiplier * least
  const share = Math.log(confirmations + 1) / Math.log(wanted + 1)
  return Math.max(least, most - (most - least) * share)
}
