/**
 * Makes a change of the topology fail early if the voters cannot decide it. For example, with two
 * of three voters down, `PUT /v1/buckets/carts` fails after a second and names the two, instead of
 * waiting until the client times out. A change also fails early at a node whose disk hangs, because
 * a proposer must store its ballot first.
 */
import type { SlowNodes } from '../cluster/membership/slow-nodes.ts'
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
  /** The store of the topology log. */
  readonly store: { readonly stuckMs: number }
  readonly slowNodes: Pick<SlowNodes, 'hasHealthyPeer'>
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

/** Time that a client's change waits for this node's disk. It leaves the client time to use another node. */
const diskWaitMs = 1_500
const diskHangs = {
  code: 'NOT_READY',
  message: 'Cannot make the change: the disk of this node hangs. Use another node',
} as const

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
   * Returns a check that aborts a client's change if another node should take it, or if most voters
   * are down after `majorityWaitMs`.
   */
  newAbortReason(): AbortReason {
    const { clock, topology, isAlive, store, slowNodes } = this.#options
    const untilMs = clock.monotonicMs() + majorityWaitMs
    return () => {
      if (store.stuckMs >= diskWaitMs && slowNodes.hasHealthyPeer) return diskHangs
      const message = clock.monotonicMs() < untilMs ? undefined : whyNoMajority(topology(), isAlive)
      return message === undefined ? undefined : { code: 'QUORUM_NOT_MET', message }
    }
  }

  tick(nowMs: number): void {
    this.#barredSinceMs = this.barredVoters && (this.#barredSinceMs ?? nowMs)
  }
}
