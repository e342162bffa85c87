/**
 * Tracks the long-running work of this node for the status and the log: moves, full repairs,
 * resyncs, hand-overs and hints. For each it counts how much is left, estimates the remaining time,
 * and names the nodes that block it. The kind `leftOver` counts the hand-overs: partitions that
 * have moved away, and whose data is still here.
 */
import { durationMsOf, type MoveDriver } from '../../cluster/topology/move-driver.ts'
import { blockedMovesOf, unsettledOf, waitsOf } from '../../cluster/topology/moves.ts'
import { isSameSet } from '../../cluster/topology/replica-sets.ts'
import { memberLabel } from '../../cluster/topology/topology.ts'
import type { Clock, Logger } from '../../env.ts'
import { siteOfTarget } from '../replica/replica-map.ts'
import type { TopologyReplicaMap } from '../replica/topology-replica-map.ts'
import type { RepairBacklog } from '../reports.ts'
import type { HintStore } from './hint-store.ts'
import type { RepairBudget } from './repair-budget.ts'
import { type DirtyPair as Pair, pairName, type RepairStatus, type RepairTracker } from './repair-tracker.ts'
import type { ReplicaManager } from './replica-manager.ts'

export type BacklogsOptions = {
  readonly self: string
  readonly clock: Clock
  readonly logger: Logger
  readonly replicaMap: () => TopologyReplicaMap
  readonly replicaManager: Pick<ReplicaManager, 'held' | 'hasScanned' | 'isTouched' | 'leftOver'>
  readonly tracker: Pick<RepairTracker, 'statusOf' | 'markDirty'>
  readonly hints: Pick<HintStore, 'counts'>
  readonly budget: Pick<RepairBudget, 'used'>
  readonly moves: Pick<MoveDriver, 'reported'>
}

/** Repair state of a partition with one peer. */
export type PartitionRepairStatus = RepairStatus & Pair

type Count = Pick<RepairBacklog, 'kind' | 'target' | 'left' | 'blocked' | 'waitsFor'>
/** `steady`: the last time that the backlog grew, paused or was blocked. The rate counts from there. */
type Tracked = RepairBacklog & { readonly steady: { readonly atMs: number; readonly left: number } }

const countIntervalMs = 1_000
/** Hints are logged only once they have waited this long. Under load, a few hints come and go all the time. */
const loggedHintsMsMin = 5_000
/** An estimate needs steady progress for this time, and over this share of the work. */
const estimateAfter = { ms: 5_000, share: 0.1 }
/** Progress is not steady if it pauses for this time. */
const pauseMsMax = 20_000

export class Backlogs {
  readonly #options: BacklogsOptions
  #tracked: readonly Tracked[] = []
  /** The members whose hints were logged. */
  readonly #loggedHints = new Set<string>()
  #nextCountMs = 0
  #movedBytes = 0
  /**
   * The pairs that `repairAll` still waits for. Each is compared once, so a later join or missed
   * write does not make a finished repair look unfinished.
   */
  #repair: { readonly beganMs: number; pending: readonly Pair[] } = { beganMs: 0, pending: [] }

  constructor(options: BacklogsOptions) {
    this.#options = options
  }

  tick(nowMs: number): void {
    if (nowMs < this.#nextCountMs) return
    this.#nextCountMs = nowMs + countIntervalMs
    this.list()
  }

  /** The result of the latest `list`, at most a second old. */
  get latest(): readonly RepairBacklog[] {
    return this.#tracked
  }

  /** Returns the backlogs that are not empty. */
  list(): readonly RepairBacklog[] {
    const { clock, budget } = this.#options
    const nowMs = clock.epochMs()
    // A large partition takes long to move, so transferred bytes also count as progress.
    const isCopying = budget.used.moves !== this.#movedBytes
    this.#movedBytes = budget.used.moves
    const counts = this.#count().filter(({ left }) => left > 0)
    const before = this.#tracked
    this.#tracked = counts.map((count) => track(sameIn(before, count), count, isCopying, nowMs))
    this.#log(before, nowMs)
    return this.#tracked
  }

  /** Logs the work that has begun or ended since the backlogs were `before`. */
  #log(before: readonly RepairBacklog[], nowMs: number): void {
    const { logger, replicaMap } = this.#options
    const memberOf = (target: string): string => {
      const site = siteOfTarget(target)
      return site === undefined ? memberLabel(replicaMap().topology.members, target) : `the site "${site}"`
    }
    for (const backlog of this.#tracked) {
      const { kind, target = '', left, sinceMs } = backlog
      if (kind === 'hints') {
        if (nowMs - sinceMs < loggedHintsMsMin || this.#loggedHints.has(target)) continue
        this.#loggedHints.add(target)
        logger.emit('hints.started', { member: memberOf(target) })
      } else if (kind !== 'leftOver' && sameIn(before, backlog) === undefined) logger.emit(`${kind}.started`, { left })
    }
    for (const backlog of before) {
      const { kind, target = '', total, sinceMs } = backlog
      if (kind === 'leftOver' || sameIn(this.#tracked, backlog) !== undefined) continue
      if (kind !== 'hints') logger.emit(`${kind}.finished`, { tookMs: Math.round(nowMs - sinceMs) })
      else if (this.#loggedHints.delete(target)) logger.emit('hints.finished', { member: memberOf(target), total })
    }
  }

  /**
   * Marks everything that this node shares with others for comparison. Includes partitions that are
   * empty here, because the others may have data.
   */
  repairAll(): void {
    const { replicaManager, tracker, clock } = this.#options
    const pending = replicaManager.held.flatMap(({ partition, others }) => others.map((peer) => ({ partition, peer })))
    this.#repair = { beganMs: clock.epochMs(), pending }
    // Forget an earlier repair, so that the total and the estimate of this one start from zero.
    this.#tracked = this.#tracked.filter(({ kind }) => kind !== 'repair')
    for (const { partition, peer } of pending) tracker.markDirty(partition, peer)
  }

  /**
   * Returns the repair state of each held partition with each other replica. Leaves out empty
   * partitions. After a start, all partitions are included until they were checked for data.
   */
  repairStatus(): readonly PartitionRepairStatus[] {
    const { replicaManager, tracker } = this.#options
    return replicaManager.held
      .filter(({ partition }) => !replicaManager.hasScanned || replicaManager.isTouched(partition))
      .flatMap(({ partition, others }) =>
        others.map((peer) => ({ partition, peer, ...tracker.statusOf(partition, peer) })),
      )
  }

  #count(): readonly Count[] {
    const { self, replicaMap, replicaManager, hints } = this.#options
    const { members } = replicaMap().topology
    const down = members.flatMap(({ nodeId }) => (replicaMap().isAlive(nodeId) ? [] : [nodeId]))
    const resyncing = replicaManager.held
      .filter(({ isResyncing }) => isResyncing)
      .map((each) => each.others.filter((other) => !each.canResyncWithout(other)))
    const unrepaired = this.#pendingPairs().map(({ peer }) => [peer])
    return [
      this.#countMoves(),
      { kind: 'repair', target: undefined, ...countOf(unrepaired, down) },
      { kind: 'resync', target: self, ...countOf(resyncing, down) },
      { kind: 'leftOver', target: self, left: replicaManager.leftOver.length, blocked: 0, waitsFor: down },
      ...hints.counts().map(([target, left]) => {
        const site = siteOfTarget(target)
        const waitsFor =
          site === undefined ? [target] : members.flatMap((member) => (member.site === site ? member.nodeId : []))
        // A removed site has no nodes left. Its hints will be dropped, so they are not blocked.
        const isBlocked = waitsFor.length > 0 && waitsFor.every((nodeId) => down.includes(nodeId))
        return { kind: 'hints', target, left, blocked: isBlocked ? left : 0, waitsFor } as const
      }),
    ]
  }

  #countMoves(): Count {
    const { replicaMap, moves } = this.#options
    const { topology } = replicaMap()
    const isAlive = (nodeId: string): boolean => replicaMap().isAlive(nodeId)
    const unsettled = unsettledOf(topology)
    // Count the partitions that only reorder their replicas after all others have moved. The total
    // then matches what the change plan and the ring show. `leftBefore` keeps the count from rising
    // when only those are left.
    const moving = unsettled.filter(({ old, new: planned }) => !isSameSet(old, planned)).length
    const leftBefore = this.#tracked.find(({ kind }) => kind === 'moves')?.left ?? unsettled.length
    const left = moving > 0 ? moving : Math.min(unsettled.length, leftBefore)
    const count = { kind: 'moves', target: undefined, left, blocked: 0, waitsFor: [] } as const
    if (left === 0) return count
    // Without a majority of the voters, the members that decide the topology, no transition of a
    // move can be decided.
    const lacking = topology.voters.filter((voter) => !isAlive(voter))
    if (lacking.length * 2 >= topology.voters.length) return { ...count, blocked: left, waitsFor: lacking }
    const blocked = blockedMovesOf(topology, isAlive)
    if (blocked !== undefined) return { ...count, blocked: Math.min(left, blocked.partitions), waitsFor: blocked.nodes }
    // Only the node that drives the moves receives the others' progress.
    return { ...count, waitsFor: moves.reported.size === 0 ? [] : waitsOf(topology, moves.reported, isAlive) }
  }

  #pendingPairs(): readonly Pair[] {
    const repair = this.#repair
    if (repair.pending.length > 0) {
      const keyOf = ({ partition, peer }: Pair): string => pairName(partition, peer)
      const isOpen = ({ state, equalAsOfMs = -1 }: RepairStatus): boolean =>
        state === 'dirty' || equalAsOfMs < repair.beganMs
      const pending = new Set(repair.pending.map(keyOf))
      repair.pending = this.repairStatus().filter((pair) => isOpen(pair) && pending.has(keyOf(pair)))
    }
    return repair.pending
  }
}

function sameIn<Each extends Count>(backlogs: readonly Each[], { kind, target }: Count): Each | undefined {
  return backlogs.find((each) => each.kind === kind && each.target === target)
}

/** Counts items of work. Each item is the list of the nodes that it needs. */
function countOf(items: readonly (readonly string[])[], down: readonly string[]): Omit<Count, 'kind' | 'target'> {
  const missing = items.map((needed) => needed.filter((nodeId) => down.includes(nodeId)))
  const blocked = missing.filter(({ length }) => length > 0).length
  return { left: items.length, blocked, waitsFor: [...new Set(missing.flat())] }
}

/** Returns a backlog after a new count. `isCopying`: data has moved since the last count. */
function track(before: Tracked | undefined, count: Count, isCopying: boolean, nowMs: number): Tracked {
  const { kind, left, blocked } = count
  const growth = left - (before?.left ?? 0)
  const hasPaused = before === undefined || before.blocked > 0 || nowMs - before.progressMs >= pauseMsMax
  const steady = hasPaused || growth > 0 ? { atMs: nowMs, left } : before.steady
  const [done, elapsedMs] = [steady.left - left, nowMs - steady.atMs]
  const isKnown = elapsedMs >= estimateAfter.ms && done >= steady.left * estimateAfter.share
  // Moves do not advance linearly: their waves grow while they are fast, and each wave has a
  // fixed cost. So their estimate subtracts that cost, and simulates the remaining waves.
  const etaMs = (): number =>
    kind === 'moves'
      ? durationMsOf(left, Math.max(0, elapsedMs - durationMsOf(done, 0)) / done)
      : (elapsedMs / done) * left
  // The end of a block counts as progress, so that the time spent waiting for a node does not count
  // as a pause of the work.
  const isUnblocked = before !== undefined && before.blocked > 0 && blocked === 0
  return {
    ...count,
    total: (before?.total ?? 0) + Math.max(0, growth),
    sinceMs: before?.sinceMs ?? nowMs,
    progressMs: before === undefined || growth < 0 || isCopying || isUnblocked ? nowMs : before.progressMs,
    etaMs: isKnown ? Math.round(etaMs()) : undefined,
    steady,
  }
}
