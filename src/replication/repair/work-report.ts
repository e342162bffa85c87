/** Builds the report of this node's repair work. node-report.ts explains the fields. */
import type { MoveDriver } from '../../cluster/topology/move-driver.ts'
import { waitsOf, workOf } from '../../cluster/topology/moves.ts'
import { replicaCountsOf, type Topology } from '../../cluster/topology/topology.ts'
import type { Clock } from '../../env.ts'
import type { TopologyRouting } from '../replica/topology-routing.ts'
import type { AntiEntropy } from './anti-entropy.ts'
import type { HintStore } from './hint-store.ts'
import {
  type NodeReport,
  type RepairPair,
  type RepairReport,
  reportEntriesMax,
  type TaskProgress,
  type Transfer,
} from './node-report.ts'
import type { RepairState, RepairStatus, RepairTracker } from './repair-tracker.ts'
import type { ReplicaManager } from './replica-manager.ts'

export type WorkReporterOptions = {
  readonly self: string
  readonly clock: Clock
  readonly routing: () => TopologyRouting
  readonly replicaManager: ReplicaManager
  readonly tracker: RepairTracker
  readonly hints: Pick<HintStore, 'counts'>
  readonly exchanges: Pick<AntiEntropy, 'comparedWith'>
  readonly moves: MoveDriver
  readonly storage?: () => Pick<NodeReport, 'dataBytes' | 'diskFreeBytes'>
  readonly problems?: () => NodeReport['problems']
}

/** Repair state of a partition with one peer. `isUnderWay`: they are being compared. */
export type PartitionRepairStatus = RepairStatus & {
  readonly partition: number
  readonly peer: string
  readonly isUnderWay: boolean
}

/** Interval at which the backlog is measured. */
const backlogMs = 1_000

export class WorkReporter {
  readonly #options: WorkReporterOptions
  readonly #backlog = new RepairProgress()
  #nextBacklogMs = 0
  #repairRun: RepairRun | undefined

  constructor(options: WorkReporterOptions) {
    this.#options = options
  }

  tick(nowMs: number): void {
    if (nowMs < this.#nextBacklogMs) return
    this.#nextBacklogMs = nowMs + backlogMs
    this.#noteBacklog()
  }

  #noteBacklog(): void {
    const { replicaManager, hints } = this.#options
    const counts = { leftOver: replicaManager.leftOver.length, resync: replicaManager.resyncing, hints: hints.counts() }
    this.#backlog.note(counts, this.#options.clock.epochMs())
  }

  /**
   * Returns the repair state of each held partition with each other replica. Leaves out empty
   * partitions. After a start, all partitions are included until they were checked for data.
   */
  repairStatus(): readonly PartitionRepairStatus[] {
    const { replicaManager, tracker, exchanges } = this.#options
    const statuses: PartitionRepairStatus[] = []
    for (const { partition, others } of replicaManager.held) {
      if (replicaManager.hasScanned && !replicaManager.isTouched(partition)) continue
      const comparedWith = exchanges.comparedWith(partition)
      for (const peer of others) {
        const isUnderWay = peer === comparedWith
        statuses.push({ partition, peer, ...tracker.statusOf(partition, peer), isUnderWay })
      }
    }
    return statuses
  }

  /**
   * Marks everything that this node shares with others for comparison. Includes partitions that are
   * empty here, because the others may have data.
   */
  repairAll(): void {
    const { replicaManager, tracker } = this.#options
    const pairs = replicaManager.held.flatMap(({ partition, others }) => others.map((peer) => ({ partition, peer })))
    this.#repairRun = new RepairRun(this.#options.clock.epochMs(), pairs)
    for (const { partition, peer } of pairs) tracker.markDirty(partition, peer)
  }

  report(): NodeReport {
    this.#noteBacklog()
    const { self, storage, routing, moves, tracker } = this.#options
    const { topology } = routing()
    const { reported } = moves
    const isAlive = (other: string): boolean => routing().isAlive(other)
    const { dataBytes, diskFreeBytes } = storage?.() ?? { dataBytes: 0, diskFreeBytes: 0 }
    return {
      epoch: topology.epoch,
      dataBytes,
      diskFreeBytes,
      problems: this.#options.problems?.() ?? [],
      leftOver: this.#backlog.leftOver,
      resync: this.#backlog.resync,
      // Only the node that drives the moves receives the others' progress.
      waits: reported.size === 0 ? [] : waitsOf(topology, reported, isAlive),
      transfers: transfersOf(topology, self, (partition, peer) => tracker.statusOf(partition, peer)),
      hints: [...this.#backlog.hints].map(([target, progress]) => ({ target, ...progress })),
      repair: repairReportOf(this.repairStatus(), this.#repairRun, isAlive),
    }
  }
}

export const nothingLeft: TaskProgress = { total: 0, left: 0, sinceMs: 0 }

/** Returns the updated progress, given that `left` items remain. */
export function progressed(before: TaskProgress, left: number, nowMs: number): TaskProgress {
  if (left === 0) return nothingLeft
  return left > before.left ? { total: left, left, sinceMs: nowMs } : { ...before, left }
}

/** Number of undelivered hints, by target node. */
type HintCounts = readonly (readonly [target: string, count: number])[]

/**
 * Tracks the repair work that is left. Progress counts from the last increase, because before that
 * the work may have waited for a node that was down.
 */
export class RepairProgress {
  /** Partitions that this node no longer owns but still has data of. */
  leftOver: TaskProgress = nothingLeft
  /** Partitions that lost data here and have not been compared with all other replicas since. */
  resync: TaskProgress = nothingLeft
  #hints: ReadonlyMap<string, TaskProgress> = new Map()

  /** Undelivered hints, by target node. */
  get hints(): ReadonlyMap<string, TaskProgress> {
    return this.#hints
  }

  note(
    { leftOver, resync, hints }: { readonly leftOver: number; readonly resync: number; readonly hints: HintCounts },
    nowMs: number,
  ): void {
    this.leftOver = progressed(this.leftOver, leftOver, nowMs)
    this.resync = progressed(this.resync, resync, nowMs)
    const known = this.#hints
    this.#hints = new Map(
      hints.flatMap(([target, count]) =>
        count === 0 ? [] : [[target, progressed(known.get(target) ?? nothingLeft, count, nowMs)]],
      ),
    )
  }
}

/** Order of pairs in a report, worst first. */
const badness: Readonly<Record<RepairState, number>> = { dirty: 0, unknown: 1, behind: 2, equal: 3 }

type PairId = Pick<RepairPair, 'partition' | 'peer'>
const keyOf = ({ partition, peer }: PairId): string => `${partition} ${peer}`

/**
 * One request to compare everything. It covers the pairs that existed when it began, each once. So
 * a later join or missed write does not make a finished run look unfinished.
 */
export class RepairRun {
  /** Wall-clock time. */
  readonly beganMs: number
  readonly #pending: Set<string>

  constructor(beganMs: number, pairs: readonly PairId[]) {
    this.beganMs = beganMs
    this.#pending = new Set(pairs.map(keyOf))
  }

  /** Takes the current state of a pair, and returns whether the run still waits for it. */
  update(pair: RepairPair): boolean {
    const { state, equalAsOfMs = -1 } = pair
    if (equalAsOfMs >= this.beganMs && state !== 'dirty') this.#pending.delete(keyOf(pair))
    return this.#pending.has(keyOf(pair))
  }
}

/** `latestRun` is undefined if this node was never asked to compare everything. */
export function repairReportOf(
  statuses: Iterable<RepairPair>,
  latestRun: RepairRun | undefined,
  isAlive: (nodeId: string) => boolean,
): RepairReport {
  const pairs = { unknown: 0, equal: 0, behind: 0, dirty: 0 }
  const worst: RepairPair[] = []
  let oldestEqualMs: number | undefined
  let count = 0
  let done = 0
  let blocked = 0
  for (const status of statuses) {
    const { state, equalAsOfMs, peer } = status
    count++
    pairs[state]++
    if (equalAsOfMs !== undefined) oldestEqualMs = Math.min(oldestEqualMs ?? equalAsOfMs, equalAsOfMs)
    if (latestRun?.update(status) === false) done++
    else if (!isAlive(peer)) blocked++
    if (state !== 'equal') worst.push(status)
  }
  const run = latestRun && { beganMs: latestRun.beganMs, pairs: count, done, blocked }
  return { pairs, oldestEqualMs, run, worst: worstOf(worst) }
}

/** Returns the worst of these pairs, worst first. Default: as many as a report can hold. */
export function worstOf<Pair extends RepairPair>(
  pairs: readonly Pair[],
  count: number = reportEntriesMax,
): readonly Pair[] {
  const rank = ({ state, equalAsOfMs = 0 }: Pair): number => badness[state] * 2 ** 48 + equalAsOfMs
  return pairs.toSorted((a, b) => rank(a) - rank(b)).slice(0, count)
}

/** Returns this node's part of the moves that are in progress. */
function transfersOf(
  topology: Topology,
  self: string,
  statusOf: (partition: number, peer: string) => RepairStatus,
): readonly Transfer[] {
  const counts = replicaCountsOf(topology)
  return topology.partitions.flatMap((state, partition) => {
    const work = state.stage === 'stable' ? undefined : workOf(state, self, counts)
    if (work === undefined) return []
    const others = [...new Set(work.flatMap((each) => each.others))]
    const needed = Math.max(...work.map((each) => each.needed))
    const compared = others.map((other) => statusOf(partition, other)).filter(({ epoch }) => epoch >= state.since)
    return {
      partition,
      isHandingOver: state.stage === 'cleanUp',
      compared: Math.min(compared.length, needed),
      needed,
      keys: compared.reduce((sum, { keysRepaired }) => sum + keysRepaired, 0),
    }
  })
}
