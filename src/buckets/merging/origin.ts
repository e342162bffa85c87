/**
 * Chooses the **origin** of a bundle of edits (edits.ts): the replica that applies it, and assigns
 * its dot. It chooses by position instead of preferring this node, so that all nodes of a site ask
 * the same replica. For the same reason it passes over a node that has declared itself slow, but not
 * over one that only this node finds slow.
 *
 * With `nonExclusiveNx`, or if a bundle uses a claim, the origin is **sticky**. Say A is the
 * origin, and is only slow or busy. If the bundle went to B too, each could choose another winner.
 * So the bundle waits for A, and moves on only if A fails, falls silent, or reports that it has
 * stalled. But a slow origin looks like one whose response was lost, so the bundle is sent to A
 * again.
 */

import { SunwiseError } from '../../base/errors.ts'
import type { QuorumTracker } from '../../cluster/coordinator/quorum-tracker.ts'
import type { AssignerPolicy } from '../../cluster/coordinator/replicated-write.ts'
import type { Votes } from '../../cluster/coordinator/votes.ts'
import { bitOf, firstPosition } from '../../cluster/masks.ts'
import { slowMinorityOf } from '../../cluster/quorum.ts'
import type { ReplicaPlan } from '../../cluster/replica/replica-plan.ts'
import type { ResponseFrame } from '../../engine/frames/response-frame.ts'

/**
 * A sticky origin that has not responded after this time gets the bundle again. The second copy
 * needs the rest of the default timeout.
 */
const resendMs = 2000

export class OriginPolicy implements AssignerPolicy {
  /**
   * The key must remember a hedged write until the horizon passes it, which can take as long as a
   * network partition lasts. The delay is high, so that a replica that is only busy causes no
   * hedge.
   */
  readonly hedgeMsMin = 600
  #isSticky = false
  /** The replicas whose last response says only that a queue was full. */
  #busy = 0

  /** Begins a new bundle. */
  reset(isSticky: boolean): void {
    this.#isSticky = isSticky
    this.#busy = 0
  }

  /**
   * Excludes replicas that are still being filled. A late hint may have brought them a value that
   * was deleted since, and an edit would copy that value into a new version.
   */
  candidatesOf({ writers, readers }: ReplicaPlan): number {
    return writers & readers
  }

  choose(mask: number, quorum: QuorumTracker, votes: Votes): number {
    if (this.#awaited(quorum, votes) !== 0) return -1
    const nearest = mask & quorum.plan.near || mask
    const { plan, health } = quorum
    const working = nearest & ~health.stalled || nearest
    const slow = this.#isSticky ? 0 : slowMinorityOf(plan.near & plan.readers, health)
    return firstPosition(working & ~slow || working)
  }

  chooseResend(askedMs: number, nowMs: number, quorum: QuorumTracker, votes: Votes): number {
    if (nowMs < askedMs + resendMs) return -1
    return firstPosition(this.#awaited(quorum, votes) & votes.waiting & ~quorum.plan.self)
  }

  onResponse(response: ResponseFrame | SunwiseError, position: number): void {
    // QUORUM_NOT_MET from one replica means that the request did not fit into the send queue.
    const isBusy = response instanceof SunwiseError && ['OVERLOADED', 'QUORUM_NOT_MET'].includes(response.code)
    this.#busy = isBusy ? this.#busy | bitOf(position) : this.#busy & ~bitOf(position)
  }

  /** Returns the replica that the bundle must wait for, as a mask, or 0. */
  #awaited({ health }: QuorumTracker, { waiting, asked }: Votes): number {
    return this.#isSticky ? (waiting || this.#busy & asked) & health.up & ~health.stalled : 0
  }
}
