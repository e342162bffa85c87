/** Requests that wait briefly, until the nodes agree on who holds a key and who can be reached. */
import type { ByteBudget } from '../../base/byte-budget.ts'
import type { SunwiseError } from '../../base/errors.ts'
import type { Clock } from '../../env.ts'
import { retryDelayMs, suspectWaitMs, waitsForSuspects } from '../quorum.ts'
import type { Routing } from '../replica/routing.ts'
import type { QuorumLevel } from '../requests.ts'

export type PostponedOptions = {
  readonly clock: Clock
  readonly routing: () => Routing
  readonly budget: ByteBudget
  /** Returns why a request of this size is refused, or undefined if it is accepted. */
  readonly refusal: (bytes: number) => SunwiseError | undefined
  /** Returns whether this node was away, and has yet to learn what changed meanwhile. */
  readonly isCatchingUp?: () => boolean
}

/** The nodes that a request needs for its quorum. `groups` and `fallbacks` return the current nodes. */
export type Needed = {
  readonly groups: () => readonly (readonly string[])[]
  readonly fallbacks: () => readonly string[]
  readonly level: QuorumLevel
  readonly heldBytes: number
  readonly deadlineMs: number
}

type Waiting = { readonly atMs: number; readonly heldBytes: number; readonly begin: () => void }

export class Postponed {
  readonly #options: PostponedOptions
  #waiting: Waiting[] = []

  constructor(options: PostponedOptions) {
    this.#options = options
  }

  /** Calls `begin` after `retryDelayMs`. Returns false if the deadline comes first, or there is no capacity. */
  add(heldBytes: number, deadlineMs: number, begin: () => void): boolean {
    const { clock, refusal, budget } = this.#options
    const atMs = clock.monotonicMs() + retryDelayMs
    if (atMs >= deadlineMs || refusal(heldBytes) !== undefined) return false
    budget.enter(heldBytes)
    this.#waiting.push({ atMs, heldBytes, begin })
    return true
  }

  /**
   * Begins a request. If too few replicas respond and others are only suspected, first waits up to
   * `suspectWaitMs` for them to respond, and for this node to catch up with them.
   */
  whenReachable(needed: Needed, begin: () => void, untilMs?: number): void {
    const { groups, fallbacks, level, heldBytes, deadlineMs } = needed
    const routing = this.#options.routing()
    const areAllThere = groups().every((group) => group.every((node) => routing.isAlive(node)))
    const isReady = areAllThere || !waitsForSuspects(groups(), level, fallbacks(), routing)
    if (isReady && (untilMs === undefined || this.#options.isCatchingUp?.() !== true)) return begin()
    const endMs = untilMs ?? Math.min(deadlineMs, this.#options.clock.monotonicMs() + suspectWaitMs)
    if (!this.add(heldBytes, endMs, () => this.whenReachable(needed, begin, endMs))) begin()
  }

  tick(): void {
    if (this.#waiting.length === 0) return
    const nowMs = this.#options.clock.monotonicMs()
    const due = this.#waiting.filter(({ atMs }) => atMs <= nowMs)
    this.#waiting = this.#waiting.filter(({ atMs }) => atMs > nowMs)
    for (const { heldBytes, begin } of due) {
      this.#options.budget.leave(heldBytes)
      begin()
    }
  }
}
