/**
 * Entry point of a shard worker: one shard, a coordinator and, in a server, listeners for clients.
 * Every event of the thread ends in an iteration of its loop. An iteration drains the ring buffers,
 * flushes the shard and publishes the responses.
 */

import { once } from 'node:events'
import { parentPort, workerData } from 'node:worker_threads'
import { assert } from '../base/assert.ts'
import { SunwiseError } from '../base/errors.ts'
import { stackOf } from '../base/events.ts'
import { appliersOf } from '../buckets/appliers.ts'
import { PartitionSizeCheck } from '../engine/shard/oversized-partition.ts'
import { Shard } from '../engine/shard/shard.ts'
import { publishStatistics } from '../engine/shard/shard-statistics.ts'
import type { PinnedShard } from '../engine/storage/file-pin.ts'
import { isRetired, retiresMore } from '../engine/storage/known-buckets.ts'
import type { LogPosition } from '../engine/storage/log/log-group.ts'
import { ControlWord, ShardState, shardMetricsOf } from '../engine/storage/shard-memory.ts'
import { TableManifest } from '../engine/storage/tables/table-manifest.ts'
import { UsageEstimator } from '../engine/storage/usage-estimator.ts'
import type { CatalogEdit, Logger } from '../env.ts'
import { partitionOfSlot } from '../model/slots.ts'
import type { ActorId } from '../model/versions/version-set.ts'
import { DiskProbe } from '../os/disk/disk-probe.ts'
import { DiskTimeline } from '../os/disk/disk-timeline.ts'
import { DiskTimer, diskTimerWordsOf } from '../os/disk/disk-timer.ts'
import { countCopied } from '../os/garbage.ts'
import { GroupCommit } from '../os/group-commit.ts'
import { nativeCrc32, zstd } from '../os/native-codecs.ts'
import { HostRandom } from '../os/random.ts'
import { allocateTracked } from '../os/response-buffers.ts'
import { runDelayFile } from '../os/run-delay.ts'
import { settled } from '../os/settled.ts'
import { idleTickMs, Ticker } from '../os/ticker.ts'
import { protocols } from '../server/protocols.ts'
import type {
  ErrorMessage,
  FromThread,
  ListenMode,
  NodeHandlers,
  ServingInit,
  ThreadMetadata,
  ToThread,
  WorkerData,
  WorkerHandlers,
  WorkerStart,
} from '../threads/messages.ts'
import { ThreadCalls } from '../threads/thread-calls.ts'
import { iterationMsMax, ThreadLoop } from '../threads/thread-loop.ts'
import { ThreadRuntime } from '../threads/thread-runtime.ts'
import { ShardDisk } from './data-directory/log-files.ts'
import { partitionsOf, tablesDirectory } from './data-directory/reshard.ts'
import { DirectoryApi } from './directory-api.ts'
import { publishShardMetrics } from './monitoring/metrics/metric-table.ts'
import type { ThreadListeners, ThreadListenersOptions } from './thread-listeners.ts'

const tickMs = 20
/** After this many ticks without writes or background work, a shard sleeps until its next event. */
const quietTicksMin = 20
/** A sleeping shard still ticks, for its heartbeat and for work that time alone makes due. */
const asleepTickMs = 500

assert(parentPort !== null, 'A shard worker must run in a worker thread')
const port = parentPort
// See shard-starter.ts.
const [{ init, shard: own }] = (await once((workerData as WorkerStart).data, 'message')) as [WorkerData]
const post = (message: FromThread): void => port.postMessage(message)
const describe = (error: unknown): ErrorMessage =>
  error instanceof SunwiseError
    ? { code: error.code, message: error.message }
    : { code: 'INTERNAL', message: error instanceof Error ? (error.stack ?? error.message) : String(error) }
const fail = (error: unknown): void => post({ type: 'failed', error: describe(error) })

/** The code of listeners and protocols loads while the log is read. A worker that does not listen loads none of it. */
const listenerCode = own.serving && import('./thread-listeners.ts')
for (const { protocol } of own.serving?.listeners ?? []) void protocols[protocol]()

const calls = new ThreadCalls<NodeHandlers, WorkerHandlers>(post, {
  recover,
  setMetadata,
  listen,
  serveApi,
  pin,
  startCompaction,
  pollCompaction,
  drain,
  close,
})
const memory = init.memories[own.shard]!
const control = new Int32Array(memory.control)
Atomics.store(control, ControlWord.runDelayFile, runDelayFile())
// Responses to clients need Buffers. Small ones come from Node's pool.
const runtime = new ThreadRuntime(init, calls, allocateTracked)
let buckets = init.storedBuckets
const controls = init.memories.map((shared) => new Int32Array(shared.control))
let listeners: ThreadListeners | undefined
/** Settles when the attempt to listen has ended. */
let listening: Promise<unknown> | undefined
const directoryApi = new DirectoryApi()
/** How the latest manual compaction has ended. Undefined while it runs. */
let compacted: { readonly error: SunwiseError | undefined } | undefined
let closing: (() => void) | undefined
/** A new actor that arrived during recovery. */
let nextActor: ActorId | undefined

const logger: Logger = { emit: (name, fields) => post({ type: 'event', name, fields }) }
const diskTimer = new DiskTimer(diskTimerWordsOf(memory.control), new DiskTimeline(init.diskTimeline))
const diskProbe = new DiskProbe(own.directory, diskTimer)
const shard = new Shard(
  {
    disk: new ShardDisk(own.directory, own.logFiles, (edits, done) => commitTables(edits, [], done), {
      timer: diskTimer,
      // A thread that listens must serve reads, `/readyz` and the status while a sync hangs.
      maySyncInline: own.serving === undefined,
    }),
    directory: own.logDirectory,
    memory,
    budgetBytes: own.budgetBytes,
    memoryBytes: own.memoryBytes,
    crc32: nativeCrc32,
    logSecret: own.logSecret,
    hashSeed: init.hashSeed,
    shard: own.shard,
    shards: init.shards,
    actor: own.actor,
    preallocate: init.durability === 'sync',
    syncIntervalMs: own.syncIntervalMs,
    syncedEnd: own.syncedEnd,
    partitionOfSlot,
    appliersOf,
    isRetiredBucket: (bucketId) => isRetired(buckets, bucketId),
    resyncList: own.resyncList,
    tables: {
      directory: tablesDirectory,
      jobs: { run: (kind, input, done) => calls.send('runJob', { kind, input }, done) },
      idleThreads: () =>
        own.compactionThreads - controls.reduce((sum, each) => sum + each[ControlWord.runningCompactions]!, 0),
      random: new HostRandom(),
      codec: zstd,
      manifest: TableManifest.from(partitionsOf(own.shard, init.shards), own.tables.rows),
      stats: new Map(own.tables.stats.map((stats) => [stats.tableId, stats])),
      flushedThrough: own.tables.flushedThrough,
      damaged: own.tables.damaged,
      scrubBytesPerSecond: own.scrubBytesPerSecond,
      commit: commitTables,
      reader: init.thread,
      readPolicy: runtime.readPolicy,
      compresses: own.compression === 'zstd',
      buckets: () => buckets,
      report: ({ code, message: error }) =>
        code === 'TABLE_CORRUPT'
          ? logger.emit('storage.damaged', { shard: own.shard, error })
          : logger.emit('storage.error', { shard: own.shard, code, error }),
    },
  },
  runtime.clock,
  runtime.links,
  {
    unsyncedWanted: () => post({ type: 'unsyncedWanted' }),
    actorIsStale: () => {
      const { actor, actors } = shard.store
      post({ type: 'actorIsStale', low: actors.lowOf(actor), high: actors.highOf(actor) })
    },
    resumed: () => loop.schedule(),
    failed: fail,
    copied: countCopied,
    commandFailed: (thrown) => logger.emit('node.error', { what: 'A Redis command failed', error: stackOf(thrown) }),
  },
)
shard.unsyncedRecorded = init.unsyncedRecorded

/** Takes frames from the ring buffers for about `durationMs` at most, and returns their number. */
function receive(durationMs: number): number {
  return shard.receiveBursts((beginBurst) => runtime.links.drain(beginBurst, durationMs))
}

const groupCommit = new GroupCommit()
/** Whether recovery has ended. Before that the shard takes no commands. */
let isServing = false
const loop = new ThreadLoop(runtime.links, runtime.bell, () => {
  if (!isServing) return 'idle'
  if (dueMs === asleepTickMs) wake()
  const messages = receive(iterationMsMax)
  const { openRecords, mustSync } = shard.store
  const mayStayOpen = shard.canAccept && closing === undefined
  if (mayStayOpen && groupCommit.staysOpen(messages, openRecords, mustSync, performance.now())) return 'unfinished'
  shard.commit()
  // Writers wait for a free segment, so recycle now instead of at the next tick.
  if (!shard.canAccept && !shard.waitsForOthers) shard.tick()
  Atomics.add(control, ControlWord.heartbeat, 1)
  if (closing !== undefined && shard.isIdle) closing()
  // While the shard accepts nothing, its commands stay in the ring buffers. Keep looping, unless
  // the shard waits for a job, a read or a delay.
  if (!shard.canAccept) return shard.waitsForOthers ? 'blocked' : 'unfinished'
  return messages > 0 ? 'worked' : 'idle'
})
runtime.links.handle(
  (thread, u8, i32, start, bytes) => shard.receive(thread, u8, i32, start, bytes),
  (u8, i32, start, thread) => {
    control[ControlWord.heartbeat]!++
    runtime.receiveResponse(u8, i32, start, thread)
  },
  loop.publishSoon,
)
runtime.connect(init)

const usage = new UsageEstimator(shard.store)
const partitionSizes = new PartitionSizeCheck(shard.store)
const metrics = shardMetricsOf(memory.control)
/** At most the sync interval, so that the first write after an idle period is synced in time too. */
const idleMs = Math.max(tickMs, Math.min(idleTickMs, own.syncIntervalMs))
let lastTickMs = 0
let dueMs = tickMs
let lastWrites = 0
let quietTicks = 0
const ticker = new Ticker(() => {
  const nowMs = performance.now()
  // After a pause of the process, responses that came in time may still be in the ring buffers.
  // Take them all before requests are checked for timeouts.
  const isLate = nowMs - lastTickMs > dueMs + 4 * tickMs
  control[ControlWord.lateUs] = Math.max(0, Math.round((nowMs - lastTickMs - dueMs) * 1000))
  lastTickMs = nowMs
  const messages = receive(isLate ? Number.POSITIVE_INFINITY : iterationMsMax)
  shard.tick()
  usage.tick(nowMs, runtime.clock.epochMs())
  partitionSizes.tick(nowMs)
  publishShardMetrics(shard, metrics)
  runtime.tick()
  Atomics.add(control, ControlWord.heartbeat, 1)
  const isIdle = messages === 0 && !runtime.isWaiting && shard.isIdle && shard.store.isDurableOncePublished
  // Frames that a tick sends schedule an iteration themselves. A stop needs an iteration that
  // finds the shard idle.
  if (!isIdle || closing !== undefined) loop.schedule()
  quietTicks = shard.counts.writes === lastWrites && shard.store.maintenance.isAtRest ? quietTicks + 1 : 0
  lastWrites = shard.counts.writes
  dueMs = isIdle && !shard.store.manualCompaction.isWorking ? idleIntervalMs() : tickMs
  return dueMs
})

/** Returns the time until the next tick of an idle shard. It sleeps only if it has no watchers. */
function idleIntervalMs(): number {
  return quietTicks < quietTicksMin || runtime.watchers.count > 0 ? idleMs : asleepTickMs
}

function wake(): void {
  lastTickMs = performance.now()
  dueMs = idleMs
  ticker.wake(dueMs)
}

function beginService(): void {
  isServing = true
  usage.tick(performance.now(), runtime.clock.epochMs())
  publishShardMetrics(shard, metrics)
  lastTickMs = performance.now()
  ticker.wake(dueMs)
  loop.schedule()
}

function commitTables(
  edits: readonly CatalogEdit[],
  unnamed: readonly string[],
  done: (error: SunwiseError | undefined, orphans: readonly string[]) => void,
): void {
  calls.send('commitTables', { edits, unnamed }, (error, orphans = []) => done(error, orphans))
}

function recover(): ReturnType<WorkerHandlers['recover']> {
  // Not in the executor of a promise: an exception must end the thread.
  const { promise, resolve } = Promise.withResolvers<{ records: number; droppedBytes: number }>()
  Atomics.store(control, ControlWord.state, ShardState.recovering)
  shard.store.recover(
    (records) => {
      Atomics.store(control, ControlWord.recovered, records)
      Atomics.add(control, ControlWord.heartbeat, 1)
    },
    (error, log) => {
      if (error !== undefined || log === undefined) return fail(error)
      if (nextActor !== undefined) shard.store.changeActor(nextActor)
      publishStatistics(control, shard.store)
      Atomics.store(control, ControlWord.state, ShardState.up)
      beginService()
      resolve({ records: log.records, droppedBytes: log.droppedBytes })
    },
  )
  return promise
}

function setMetadata(metadata: ThreadMetadata): void {
  const before = buckets
  buckets = metadata.storedBuckets
  // Only a deleted bucket leaves data to reclaim.
  if (retiresMore(before, buckets)) shard.store.reclaimRetired()
  runtime.setMetadata(metadata)
}

function listen(mode: ListenMode): Promise<{ reusePort: boolean }> {
  const { serving } = own
  assert(serving !== undefined, 'The workers of this node must serve clients')
  const started = listenerCode!.then(async ({ startListeners }) => {
    listeners = await startListeners({ ...listenerOptionsOf(serving), thread: own.shard }, mode)
    return { reusePort: listeners.reusePort }
  })
  listening = started.catch(() => {})
  return started
}

async function serveApi(serving: ServingInit): Promise<void> {
  await directoryApi.serve(listenerOptionsOf(serving), own.directory.path)
}

function pin(): Promise<PinnedShard> {
  return settled((done) => shard.store.pin.begin(done))
}

function startCompaction({ bucketId }: Parameters<WorkerHandlers['startCompaction']>[0]): void {
  shard.store.manualCompaction.start(bucketId, (error) => {
    compacted = { error }
  })
  compacted = undefined
}

async function pollCompaction(): ReturnType<WorkerHandlers['pollCompaction']> {
  if (compacted?.error !== undefined) throw compacted.error
  return { ...shard.store.manualCompaction.progress, isDone: compacted !== undefined }
}

async function drain(graceMs: number): Promise<void> {
  await Promise.all([listeners?.drain(graceMs), directoryApi.drain(graceMs)]).catch(fail)
}

function close(): Promise<LogPosition> {
  void directoryApi.drain(0)
  shard.store.pin.end()
  shard.store.manualCompaction.cancel()
  return new Promise((resolve) => {
    closing = () => {
      closing = undefined
      loop.stop()
      shard.store.close((error, end) => (error === undefined ? resolve(end) : fail(error)))
    }
  })
}

function listenerOptionsOf(serving: ServingInit): Omit<ThreadListenersOptions, 'thread'> {
  return {
    serving,
    runtime,
    statusMemory: init.member?.status,
    logger,
  }
}

port.on('message', (message: ToThread) => {
  if (message.type === 'unsyncedRecorded') shard.unsyncedRecorded = true
  if (message.type === 'shardMemory') controls[message.shard] = new Int32Array(message.memory.control)
  if (runtime.receive(message)) {
    loop.schedule()
    return
  }
  switch (message.type) {
    case 'call':
    case 'response':
      calls.receive(message)
      loop.schedule()
      return
    case 'actor':
      nextActor = { low: message.low, high: message.high }
      if (Atomics.load(control, ControlWord.state) === ShardState.up) shard.store.changeActor(nextActor)
      return
    case 'certificate':
      void listening?.then(() => listeners?.setCertificate(message.certificate))
      return
    case 'probeDisk':
      void diskProbe.run()
      return
    case 'cancelCompaction':
      shard.store.manualCompaction.cancel()
      return
    case 'release':
      if (message.what === 'log') shard.store.pin.releaseLog()
      else shard.store.pin.end()
      loop.schedule()
  }
})
