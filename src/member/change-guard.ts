/**
 * Makes a change of the topology fail early if the voters cannot decide it. For example, with two
 * of three voters down, `PUT /v1/buckets/carts` fails after a second and names the two, instead of
 * waiting until the client times out.
 */
import { type BarredVoters, barredError, barredVotersOf } from '../cluster/topology/barred-voters.ts'
import type { AbortReason, ChangeDone, TopologyChange } from '../cluster/topology/proposals.ts'
import { whyNoMajority } from '../cluster/topology/silent-voters.ts'
import type { Topology } from '../cluster/topology/topology.ts'
import type { TopologyLog } from '../cluster/topology/topology-log.ts'
import type { Clock } from '../env.ts'

export type ChangeGuardOptions = {
  readonly clock: Pick<Clock, 'monotonicMs'>
  readonly topologyLog: Pick<TopologyLog, 'topology' | 'barred' | 'change'>
  /** Returns the topology that the member uses. */
  readonly topology: () => Topology
  readonly isAlive: (nodeId: string) => boolean
}

/**
 * Barred voters (cluster/topology/barred-voters.ts) regain their votes within this time if all
 * members are up. So a change waits this long for them before it fails.
 */
const barredWaitMs = 10_000
/**
 * Time that a client's change waits for voters that seem down, because they may have just returned.
 */
const majorityWaitMs = 1_000

export class ChangeGuard {
  readonly #options: ChangeGuardOptions
  /** Since when barred voters block changes. Undefined while they do not. */
  #barredSinceMs: number | undefined

  constructor(options: ChangeGuardOptions) {
    this.#options = options
  }

  /** The barred voters, if they keep the cluster from changing. */
  get barredVoters(): BarredVoters | undefined {
    const { topologyLog, isAlive } = this.#options
    const { topology, barred } = topologyLog
    return topology && barredVotersOf(topology, barred, isAlive)
  }

  /** Proposes a change, unless barred voters block it and will not regain their votes soon. */
  propose(apply: TopologyChange, done: ChangeDone, abortReason?: AbortReason): void {
    const { clock, topologyLog } = this.#options
    const barred = this.barredVoters
    const nowMs = clock.monotonicMs()
    const mayWait = barred?.down.length === 0 && nowMs < (this.#barredSinceMs ?? nowMs) + barredWaitMs
    if (barred === undefined || mayWait) topologyLog.change(apply, done, abortReason)
    else done({ type: 'failed', error: barredError(barred) })
  }

  /**
   * Returns a check that aborts a change if most voters are down, from `majorityWaitMs` after now.
   */
  abortWithoutMajority(): AbortReason {
    const { clock, topology, isAlive } = this.#options
    const untilMs = clock.monotonicMs() + majorityWaitMs
    return () => (clock.monotonicMs() < untilMs ? undefined : whyNoMajority(topology(), isAlive))
  }

  tick(nowMs: number): void {
    this.#barredSinceMs = this.barredVoters && (this.#barredSinceMs ?? nowMs)
  }
}
