/**
 * Composes the parts of a member (member/member.ts) that make replicas equal in the background:
 * hints, exchanges of hash trees, transfers and moves of partitions, and stability rounds.
 */

import { wallClockOf } from '../../cluster/time/store-clock.ts'
import { MoveDriver } from '../../cluster/topology/move-driver.ts'
import { isMovingIn } from '../../cluster/topology/moves.ts'
import type { TopologyLog } from '../../cluster/topology/topology-log.ts'
import type { Logger } from '../../env.ts'
import type { ClusterPeers } from '../cluster-peers.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import { Channel } from '../replica/peer-network.ts'
import type { TopologyReplicaMap } from '../replica/topology-replica-map.ts'
import { AntiEntropy } from './anti-entropy.ts'
import { Backlogs } from './backlogs.ts'
import { HintStore, type HintStoreOptions } from './hint-store.ts'
import { LocalHints } from './local-hints.ts'
import { MoveSpace, type MoveSpaceOptions } from './move-space.ts'
import { OversizedKeys } from './oversized-keys.ts'
import { RepairTracker } from './repair-tracker.ts'
import { ReplicaManager } from './replica-manager.ts'
import type { ResyncList } from './resync-list.ts'
import { SiteLags, type SiteLagsOptions } from './site-lags.ts'
import { StabilityRounds, type StabilityRoundsOptions } from './stability-rounds.ts'
import { Transfers, type TransfersOptions } from './transfers.ts'

/** The options that the member passes on from its caller. */
export type RepairSettings = {
  /** Pause after the routine exchanges with a peer, in milliseconds for each partition compared. */
  readonly exchangePauseMs: number
  /**
   * The pause lasts at least as long as after this many exchanges, so that a node with few
   * partitions sleeps too. Default: 1.
   */
  readonly exchangesPerPauseMin?: number
  readonly stabilityPauseMs: StabilityRoundsOptions['pauseMs']
  /** Maximum size of all hints. Default: `RepairLimits.hintBytesMax`. */
  readonly hintBytesMax?: number
  /** Returns how much data may still move to this node. */
  readonly spareSpace: MoveSpaceOptions['spareSpace']
}

/** The pauses of a production node. */
export const repairPauses = {
  // Three nodes compare everything in under two minutes.
  exchangePauseMs: 50,
  exchangesPerPauseMin: 16,
  // A busy node covers all partitions in about ten seconds. A tombstone stays for a minute anyway.
  stabilityPauseMs: { busy: 600, idle: 6400 },
} as const satisfies Partial<RepairSettings>

export type RepairOptions = RepairSettings &
  Omit<TransfersOptions, 'replicaMap' | 'isOnResyncList' | 'space'> &
  Pick<HintStoreOptions, 'replicaPlans' | 'isRetiredBucket' | 'givesUpOn'> &
  Pick<StabilityRoundsOptions, 'chosenRecords'> &
  Pick<SiteLagsOptions, 'links'> & {
    readonly logger: Logger
    readonly replicaMap: () => TopologyReplicaMap
    readonly localShards: LocalShards
    readonly resyncList: ResyncList
    readonly peers: Pick<ClusterPeers, 'network' | 'isAlive'>
    readonly topologyLog: Pick<TopologyLog, 'topology' | 'change'>
  }

export class Repair {
  readonly tracker: RepairTracker
  readonly oversized: OversizedKeys
  readonly hints: HintStore
  readonly replicaManager: ReplicaManager
  readonly exchanges: AntiEntropy
  readonly space: MoveSpace
  readonly transfers: Transfers
  readonly moves: MoveDriver
  readonly backlogs: Backlogs
  readonly siteLags: SiteLags
  readonly #stability: StabilityRounds
  readonly #options: RepairOptions

  constructor(options: RepairOptions) {
    const { self, clock, replicaMap, replicaPlans, links, localShards, resyncList, topologyLog } = options
    const { network, isAlive } = options.peers
    this.#options = options
    // The tracker and the backlogs report their times to operators, so they use the wall time
    // instead of the store time.
    const wallClock = wallClockOf(clock)
    const tracker = new RepairTracker(wallClock)
    this.tracker = tracker
    const localHints = new LocalHints(localShards, clock)
    const hints = new HintStore({ ...options, tracker, localHints, bytesMax: options.hintBytesMax })
    this.hints = hints
    const replicaManager = new ReplicaManager({
      self,
      localShards,
      resyncList,
      isAlive,
      repairFirst: (partition) => this.exchanges.repairFirst(partition),
      exchangedIn: (partition, peer, isSent) => tracker.exchangedIn(partition, peer, isSent),
      isCompared: (partition) => this.exchanges.comparedWith(partition) !== undefined,
      isCopying: (partition) => this.transfers.isCopying(partition),
      forget: (partition) => tracker.forget(partition),
    })
    this.replicaManager = replicaManager
    this.oversized = new OversizedKeys({ clock, tracker, othersOf: (each) => replicaManager.othersOf(each) })
    this.exchanges = new AntiEntropy({
      ...options,
      tracker,
      oversized: this.oversized,
      pauseMsAfter: (exchanges) => options.exchangePauseMs * Math.max(exchanges, options.exchangesPerPauseMin ?? 1),
      isMovingIn: (partition, peer) => isMovingIn(replicaMap().topology.partitions[partition]!, [self, peer]),
      partitions: replicaManager,
      leaveToTransfer: (partition, peer) =>
        this.transfers.takeOver(partition, replicaMap().topology.partitions[partition]!, peer),
    })
    this.#stability = new StabilityRounds({
      ...options,
      isAlive,
      holdersOf: (partition) => replicaManager.holdersOf(partition),
      topology: () => replicaMap().topology,
      changedAt: (partition) => replicaMap().changedAt(partition),
      pauseMs: options.stabilityPauseMs,
      onGap: (partition, peer) => this.exchanges.closeGap(partition, peer),
    })
    const space = new MoveSpace(options)
    this.space = space
    this.transfers = new Transfers({ ...options, space, isOnResyncList: (partition) => resyncList.has(partition) })
    const moves = new MoveDriver({
      nodeId: self,
      topology: () => topologyLog.topology,
      progress: () => ({
        ...replicaManager.progress,
        hasCopiedMuch: this.transfers.hasCopiedMuch,
        lacksSpace: space.lacking !== undefined,
      }),
      isAlive,
      change: (apply, done) => topologyLog.change(apply, done),
      send: (to, bytes) => network.send(to, Channel.moves, bytes),
    })
    this.moves = moves
    this.backlogs = new Backlogs({ ...options, clock: wallClock, replicaManager, tracker, hints, moves })
    const hasRestarted = topologyLog.topology !== undefined
    this.siteLags = new SiteLags({
      self,
      clock,
      replicaMap,
      replicaPlans,
      links,
      hints,
      tracker,
      replicaManager,
      hasRestarted,
    })
  }

  /** Whether any work is left that advances on ticks. */
  get hasWork(): boolean {
    const waiting = this.hints.count + this.tracker.dirtyCount + this.#options.budget.waiting
    return waiting > 0 || this.hints.isLoading || !this.replicaManager.isAtRest
  }

  /** Requires a topology. */
  tick(nowMs: number): void {
    this.#options.budget.tick()
    this.hints.tick()
    this.replicaManager.tick()
    // Transfers begin only once the shards have the dot sets of the current epoch.
    this.transfers.tick(this.replicaManager.epoch === this.#options.replicaMap().epoch)
    this.exchanges.tick()
    this.#stability.tick(nowMs)
    this.moves.tick(nowMs)
    this.backlogs.tick(nowMs)
    this.siteLags.tick()
  }
}
