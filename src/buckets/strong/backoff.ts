/**
 * Keeps replicas from deposing each other forever. If a network or a machine is so slow that every
 * leader seems silent, each would be deposed before it finishes its first step. So each time that
 * the leader of a partition changes again soon, this node waits twice as long before it treats the
 * next leader as silent.
 */
import { backoffDelay } from '../../base/backoff.ts'
import { hasLeader } from './term.ts'

/** `streak` counts the changes in a row that came soon after the one before. */
type Change = { readonly term: number; readonly atMs: number; readonly streak: number }

const graceMs = { first: 200, max: 3200 } as const
/** After a term that lasted this long, the next leader gets no grace period. */
const calmMs = 10_000

export class Backoff {
  /** The latest term that a request met, by partition. */
  readonly #changes = new Map<number, Change>()

  /** Returns whether the leader of `term`, the highest known, must be given more time. */
  protects(partition: number, term: number, nowMs: number): boolean {
    let change = this.#changes.get(partition)
    if (change?.term !== term) {
      // A term without a leader only marks a new phase of a move, in which nobody was deposed.
      const isSoon = change !== undefined && hasLeader(change.term) && hasLeader(term) && nowMs - change.atMs < calmMs
      change = { term, atMs: nowMs, streak: isSoon ? change!.streak + 1 : 0 }
      this.#changes.set(partition, change)
    }
    return change.streak > 0 && nowMs < change.atMs + backoffDelay(graceMs, change.streak - 1)
  }
}
