/**
 * Describes the work in progress in a cluster as plain data for documents. It combines the reports
 * of all members that respond (replication/repair/node-report.ts). `silent` lists the other
 * members, whose work is missing.
 */
import { durationMsOf } from '../../cluster/topology/move-driver.ts'
import { type MoveMonitor, type MoveWait, stageOfMoves, type WaitReason } from '../../cluster/topology/moves.ts'
import { memberLabel, type Topology } from '../../cluster/topology/topology.ts'
import type {
  NodeProblem,
  NodeReport,
  RepairPair,
  RepairRun,
  TaskProgress,
} from '../../replication/repair/node-report.ts'
import { repairStates } from '../../replication/repair/repair-tracker.ts'
import type { GatheredReports } from '../../replication/repair/reports.ts'
import { worstOf } from '../../replication/repair/work-report.ts'

export type ClusterWork = {
  readonly topology: Topology
  readonly reports: GatheredReports
  readonly moves: MoveMonitor
  readonly isAlive: (nodeId: string) => boolean
  /** The current wall clock time, and the current time of the clock that `moves` uses. */
  readonly epochMs: number
  readonly nowMs: number
}

/**
 * A long-running task. `done` and `total` count units. The rate and the remaining time are null
 * while unknown.
 */
type Task = {
  readonly task: 'moves' | 'repair' | 'resync' | 'hints' | 'leftOver'
  readonly about: string
  readonly unit: string
  readonly done: number
  readonly total: number
  readonly left: number
  readonly beganMs: number
  readonly ratePerSecond: number | null
  readonly etaMs: number | null
  readonly waitsOn: readonly { readonly nodeId: string; readonly why: string }[]
  /** The nodes that must store the task's data. Default: any member. */
  readonly receivers?: ReadonlySet<string>
}

const whys: Readonly<Record<WaitReason, string>> = {
  silent: 'does not respond',
  epoch: 'is finishing the previous step',
  data: 'is copying data',
}

/** Describes each problem after the name of its node. */
export const problemTexts: Readonly<Record<NodeProblem, string>> = {
  diskFull: 'has a full disk: free some space',
  memoryFull: 'has used up its memory: restart it with more --memory',
  keyTooLarge: 'cannot store a key that other nodes hold: restart it with a --value-max as high as theirs',
  starting: 'has not yet registered its name or its vote',
}

type Problem = {
  readonly nodeId: string
  readonly name: string | undefined
  readonly problem: NodeProblem | 'resyncWaits'
  readonly why: string
}

function problemsOf({ topology, reports }: ClusterWork): readonly Problem[] {
  return topology.members.flatMap(({ nodeId, name }) =>
    (reports.get(nodeId)?.problems ?? []).map((problem) => ({ nodeId, name, problem, why: problemTexts[problem] })),
  )
}

/** Returns the nodes that cannot finish a resync, because it needs every other replica. */
function waitingResyncs({ topology: { members }, reports, isAlive }: ClusterWork): readonly Problem[] {
  const down = members.filter(({ nodeId }) => !isAlive(nodeId)).map(({ nodeId }) => memberLabel(members, nodeId))
  if (down.length === 0) return []
  const why =
    `serves no reads of the partitions that it must still compare with ${down.join(', ')}: ` +
    'start each, or remove a lost node with "sunwise cluster remove NODE --force"'
  return members
    .filter(({ nodeId }) => (reports.get(nodeId)?.resync.left ?? 0) > 0)
    .map(({ nodeId, name }) => ({ nodeId, name, problem: 'resyncWaits', why }))
}

/** Makes a task wait for those of its receivers that refuse data. It then has no estimated end. */
function stalled({ receivers, ...task }: Task, problems: readonly Problem[]): Omit<Task, 'receivers'> {
  const stalls = problems.filter(({ nodeId, problem }) => problem !== 'starting' && (receivers?.has(nodeId) ?? true))
  if (stalls.length === 0) return task
  const others = task.waitsOn.filter((wait) => !stalls.some(({ nodeId }) => nodeId === wait.nodeId))
  const waitsOn = [...stalls.map(({ nodeId, why }) => ({ nodeId, why })), ...others]
  return { ...task, ratePerSecond: null, etaMs: null, waitsOn }
}

/**
 * Returns the document of `/v1/tasks`: all long-running tasks, what they wait for, and the problems
 * of nodes. `isAtRest`: there are none of these, and all members respond and use the same epoch.
 */
export function tasksDocument(work: ClusterWork): Record<string, unknown> {
  const tasks = [movesTask(work), repairTask(work), ...resyncTasks(work), ...hintTasks(work), ...leftOverTasks(work)]
  const nameOf = (nodeId: string): string | undefined =>
    work.topology.members.find((member) => member.nodeId === nodeId)?.name
  const problems = problemsOf(work)
  const named = tasks
    .filter((task) => task !== undefined)
    .map((task) => stalled(task, problems))
    .map((task) => ({ ...task, waitsOn: task.waitsOn.map((wait) => ({ ...wait, name: nameOf(wait.nodeId) })) }))
  const { members, epoch } = work.topology
  const isAgreed = members.every(({ nodeId }) => work.reports.get(nodeId)?.epoch === epoch)
  const isAtRest = isAgreed && named.length + problems.length === 0
  return { ...headOf(work), isAtRest, tasks: named, problems: [...problems, ...waitingResyncs(work)] }
}

/**
 * Returns the document of `/v1/transfers`: partitions being transferred, and hints waiting for
 * their target.
 */
export function transfersDocument(work: ClusterWork): Record<string, unknown> {
  const { topology } = work
  const reports = [...work.reports]
  return {
    ...headOf(work),
    stage: stageOfMoves(topology),
    transfers: reports.flatMap(([nodeId, { transfers }]) => transfers.map((transfer) => ({ nodeId, ...transfer }))),
    hints: reports.flatMap(([nodeId, { hints }]) => hints.map(({ target, left }) => ({ nodeId, target, count: left }))),
    leftOver: reports.flatMap(
      ([
        nodeId,
        {
          leftOver: { left },
        },
      ]) => (left === 0 ? [] : [{ nodeId, partitions: left }]),
    ),
  }
}

/** Maximum number of replica pairs listed. */
const worstMax = 50

/**
 * Returns the document of `/v1/repair`: how much replicas differ, worst first. Each pair appears
 * once for each side.
 */
export function repairDocument(work: ClusterWork): Record<string, unknown> {
  const repairs = [...work.reports].map(([nodeId, { repair }]) => ({ nodeId, repair }))
  const pairs = Object.fromEntries(
    repairStates.map((state) => [state, repairs.reduce((sum, { repair }) => sum + repair.pairs[state], 0)]),
  )
  const equalMs = repairs.flatMap(({ repair }) => repair.oldestEqualMs ?? [])
  const worst = repairs.flatMap(({ nodeId, repair }) =>
    repair.worst.map((pair): RepairPair & { readonly nodeId: string } => ({ nodeId, ...pair })),
  )
  return {
    ...headOf(work),
    pairs,
    resyncing: [...work.reports.values()].reduce((sum, { resync }) => sum + resync.left, 0),
    oldestEqualMs: equalMs.length === 0 ? null : Math.min(...equalMs),
    run: runOf(work) ?? null,
    worst: worstOf(worst, worstMax),
    problems: problemsOf(work).filter(({ problem }) => problem !== 'starting'),
  }
}

/** Returns the members that were queried and did not respond. */
export function silentOf({ topology, reports }: Pick<ClusterWork, 'topology' | 'reports'>): readonly string[] {
  return topology.members.map(({ nodeId }) => nodeId).filter((nodeId) => !reports.has(nodeId))
}

function headOf(work: ClusterWork): { readonly epoch: number; readonly silent: readonly string[] } {
  return { epoch: work.topology.epoch, silent: silentOf(work) }
}

function movesTask({ topology, reports, moves, isAlive, nowMs, epochMs }: ClusterWork): Task | undefined {
  const { total, left, beganMs } = moves
  const { members } = topology
  if (left === 0) return undefined
  const movers = members
    .filter(({ state }) => state !== 'normal')
    .map(({ nodeId, state }) => `${memberLabel(members, nodeId)} is ${state}`)
  const done = total - left + partitionsThere(topology, reports)
  // Only one node drives moves, and only that node reports what they wait for.
  const waits =
    [...reports.values()].find((report) => report.waits.length > 0)?.waits ?? silentVoters(topology, isAlive)
  return {
    task: 'moves',
    about: movers.length === 0 ? 'partitions are moving to other nodes' : movers.join(', '),
    unit: 'partitions',
    ...taskRateOf(done, total, nowMs - beganMs),
    etaMs: done === 0 ? null : Math.round(movesEtaMs(done, total - done, nowMs - beganMs)),
    beganMs: Math.round(epochMs - (nowMs - beganMs)),
    waitsOn: waits.map(({ nodeId, reason }) => ({ nodeId, why: whys[reason] })),
    receivers: new Set(topology.partitions.flatMap(({ old, new: added }) => added.filter((id) => !old.includes(id)))),
  }
}

/**
 * Estimates the remaining time of moves. Batches grow while they are fast, so the first ones are
 * small. Their duration says more about the cost of a batch than about the cost of a partition.
 */
function movesEtaMs(done: number, left: number, elapsedMs: number): number {
  return durationMsOf(left, Math.max(0, elapsedMs - durationMsOf(done, 0)) / done)
}

/** Returns the silent voters if there is no majority without them. No epoch can then be decided. */
function silentVoters({ voters }: Topology, isAlive: (nodeId: string) => boolean): readonly MoveWait[] {
  const silent = voters.filter((voter) => !isAlive(voter))
  return silent.length * 2 < voters.length ? [] : silent.map((nodeId) => ({ nodeId, reason: 'silent' }))
}

/** Counts the moving partitions whose data has arrived. */
function partitionsThere(topology: Topology, reports: GatheredReports): number {
  const stage = stageOfMoves(topology)
  const moving = topology.partitions.filter((partition) => partition.stage !== 'stable').length
  if (stage === 'writeBothReadNew' || stage === 'cleanUp') return moving
  if (stage !== 'streaming') return 0
  const lacking = new Set<number>()
  const reported = new Set<number>()
  for (const { transfers } of reports.values()) {
    for (const { partition, compared, needed } of transfers) {
      reported.add(partition)
      if (compared < needed) lacking.add(partition)
    }
  }
  return reported.size - lacking.size
}

/** Returns the latest repair run, summed over all nodes that take part. */
function runOf({ reports }: ClusterWork): RepairRun | undefined {
  const runs = [...reports.values()].flatMap(({ repair }) => repair.run ?? [])
  if (runs.length === 0) return undefined
  const sumOf = (read: (run: RepairRun) => number): number => runs.reduce((sum, run) => sum + read(run), 0)
  return {
    beganMs: Math.min(...runs.map(({ beganMs }) => beganMs)),
    pairs: sumOf(({ pairs }) => pairs),
    done: sumOf(({ done }) => done),
    blocked: sumOf(({ blocked }) => blocked),
  }
}

function repairTask(work: ClusterWork): Task | undefined {
  const run = runOf(work)
  if (run === undefined || run.done >= run.pairs) return undefined
  const silent = run.blocked === 0 ? [] : work.topology.members.filter(({ nodeId }) => !work.isAlive(nodeId))
  return {
    task: 'repair',
    about: 'the nodes are comparing all replicas',
    unit: 'pairs of replicas',
    ...taskRateOf(run.done, run.pairs, work.epochMs - run.beganMs),
    beganMs: run.beganMs,
    waitsOn: silent.map(({ nodeId }) => ({ nodeId, why: whys.silent })),
  }
}

/**
 * Returns tasks for data lost with a disk, by damage, or by restoring an old copy of a directory.
 */
function resyncTasks({ reports, isAlive, epochMs, topology }: ClusterWork): readonly Task[] {
  const silent = topology.members.filter(({ nodeId }) => !isAlive(nodeId))
  return [...reports]
    .filter(([, { resync }]) => resync.left > 0)
    .map(([nodeId, { resync }]) => ({
      ...progressOf([resync], epochMs),
      task: 'resync',
      about: `${memberLabel(topology.members, nodeId)} may lack data and is comparing its partitions with the other replicas`,
      unit: 'partitions',
      waitsOn: silent.map((other) => ({ nodeId: other.nodeId, why: whys.silent })),
      receivers: new Set([nodeId]),
    }))
}

function hintTasks({ reports, isAlive, epochMs, topology }: ClusterWork): readonly Task[] {
  const byTarget = Map.groupBy(
    [...reports.values()].flatMap(({ hints }) => hints),
    ({ target }) => target,
  )
  return [...byTarget].map(([nodeId, hints]) => ({
    ...progressOf(hints, epochMs),
    task: 'hints',
    about: `${memberLabel(topology.members, nodeId)} is receiving the writes that it missed`,
    unit: 'writes',
    waitsOn: isAlive(nodeId) ? [] : [{ nodeId, why: whys.silent }],
    receivers: new Set([nodeId]),
  }))
}

function leftOverTasks({ reports, epochMs, topology }: ClusterWork): readonly Task[] {
  const isBusy = ([, { leftOver }]: readonly [string, NodeReport]): boolean => leftOver.left > 0
  return [...reports].filter(isBusy).map(([nodeId, { leftOver }]) => ({
    ...progressOf([leftOver], epochMs),
    task: 'leftOver',
    about: `${memberLabel(topology.members, nodeId)} is sending partitions that it no longer owns to their new replicas`,
    unit: 'partitions',
    waitsOn: [],
  }))
}

/** Returns the progress of work that several nodes share. */
function progressOf(parts: readonly TaskProgress[], nowMs: number): TaskRate & { readonly beganMs: number } {
  const sumOf = (read: (part: TaskProgress) => number): number => parts.reduce((sum, part) => sum + read(part), 0)
  const beganMs = Math.min(...parts.map(({ sinceMs }) => sinceMs))
  const total = sumOf((part) => part.total)
  return { ...taskRateOf(total - sumOf(({ left }) => left), total, nowMs - beganMs), beganMs }
}

type TaskRate = Pick<Task, 'done' | 'total' | 'left' | 'ratePerSecond' | 'etaMs'>

function taskRateOf(done: number, total: number, elapsedMs: number): TaskRate {
  const left = total - done
  const isKnown = done > 0 && elapsedMs > 0
  return {
    done,
    total,
    left,
    ratePerSecond: isKnown ? Number(((done / elapsedMs) * 1000).toPrecision(3)) : null,
    etaMs: isKnown ? Math.round((elapsedMs / done) * left) : null,
  }
}
