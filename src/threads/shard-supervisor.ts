/**
 * The shard workers of a node: one thread each, with ring buffers between every two threads.
 * Restarts workers that crash or hang, however often: a client may have found a bug, and must not
 * be able to end the process with it. The node stops only if a shard cannot recover from its log,
 * or if its storage fails too often within a short time.
 *
 * To restart a shard:
 * 1. Mark it down. Readers and coordinators return 503 from then on.
 * 2. Wait until its thread has ended.
 * 3. Create new memory and new ring buffers, and tell every thread.
 * 4. Start a thread that recovers the shard from its log.
 */

import type { Worker } from 'node:worker_threads'
import { SunwiseError } from '../base/errors.ts'
import { StorageLimits, ThreadLimits } from '../config.ts'
import type { PinnedShard } from '../engine/storage/file-pin.ts'
import type { LogPosition } from '../engine/storage/log/log-group.ts'
import { ControlWord, type ShardMemory, ShardState } from '../engine/storage/shard-memory.ts'
import { pinWords } from '../engine/storage/tables/reads/table-view.ts'
import type { Logger } from '../env.ts'
import { diskTimerWordsOf, isBlockedOnDisk } from '../os/disk/disk-timer.ts'
import { isShortage } from '../os/resource-limits.ts'
import { runDelayFile, runDelayMs, type ThreadTimes, threadTimesOf } from '../os/run-delay.ts'
import { threadPauses } from '../os/ticker.ts'
import type { ServerCertificate } from '../server/tls-acceptor.ts'
import { createBellPorts } from './doorbell.ts'
import { HangDetector } from './hang-detector.ts'
import type {
  FromThread,
  ListenMode,
  NodeHandlers,
  ServingInit,
  ThreadMetadata,
  ToThread,
  WorkerHandlers,
} from './messages.ts'
import { createRing } from './ring/ring-buffer.ts'
import { ThreadCalls } from './thread-calls.ts'
import { errorOf, workerFailure } from './thread-errors.ts'
import { applicationThread, type Link, threadOfShard } from './thread-links.ts'

export type BellPort = ReturnType<typeof createBellPorts>[number]

/** How the node reaches the front end, or the application's thread of a cluster member. */
export type Mailbox = {
  post(message: ToThread, transfer: readonly BellPort[]): void
  /** Resolves when the thread uses the metadata. */
  setMetadata(metadata: ThreadMetadata): Promise<void>
}

export type ShardWorker = {
  readonly shard: number
  /** The thread. Undefined between its crash and the start of its successor. */
  worker: Worker | undefined
  memory: ShardMemory
  isUp: boolean
  /** Whether the worker has closed its shard cleanly. Later errors of its thread are ignored. */
  hasEnded: boolean
  recoveredRecords: number
  /** Calls to the latest thread of the shard. They fail once that thread has crashed. */
  calls: ThreadCalls<WorkerHandlers, NodeHandlers> | undefined
  hangDetector: HangDetector
}

/** What the workers need from the node. */
export type ShardSupervisorOptions = {
  /** Creates the memory of a shard, at its first start and at each restart. */
  readonly createMemory: (shard: number) => ShardMemory
  /** Starts the shard's thread with its current memory and these ring buffers. */
  readonly startThread: (shard: ShardWorker, links: readonly Link[]) => Worker
  /** Returns the functions that the worker of a shard can call. */
  readonly handlersOf: (shard: number) => NodeHandlers
  /** Handles the other messages of a worker. */
  readonly receive: (message: FromThread) => void
  /** Called after a crashed thread has ended, before its successor starts. */
  readonly beforeRestart: (cause: Error) => Promise<void>
  readonly logger: Logger
  /** Called when the node has to stop, possibly more than once. */
  readonly onFatal: (cause: unknown) => void
}

/** Thread 0: the embedder's thread, or the node thread of a cluster member. */
export const frontEndThread = 0
/** If the node thread itself was paused for longer between two checks, old heartbeats prove nothing. */
const ownPauseMs = 2000
/** Delay before another attempt to start a shard when the system has no descriptor or thread left. */
const shortageRetryMs = 2000

export class ShardSupervisor {
  readonly #options: ShardSupervisorOptions
  /** All workers, ordered by shard number. */
  readonly all: ShardWorker[] = []
  #frontEnd: Mailbox | undefined
  #application: Mailbox | undefined
  /** Changes of the metadata that the application has not confirmed yet. */
  #applicationLag = 0
  #listen: ListenMode | undefined
  readonly #failureTimesMs: number[] = []
  readonly #restarting = new Set<ShardWorker>()
  /** The sum of this thread's pauses at the latest check. */
  #pausedMs = 0
  /** Whether the node is stopping. Workers that crash now are not restarted. */
  isStopping = false
  /** Whether a worker has made no progress for `workerStallMs`, and was not restarted yet. */
  isStalled = false
  /** The error of a worker that crashed while the node was stopping. The stop is then not a clean one. */
  stopFailure: SunwiseError | undefined
  /** Worker crashes since the start. */
  crashes = 0

  constructor(options: ShardSupervisorOptions) {
    this.#options = options
  }

  get memories(): readonly ShardMemory[] {
    return this.all.map((shard) => shard.memory)
  }

  /** Starts all workers. Resolves when all shards have recovered, and rejects if one of them fails. */
  async start(count: number): Promise<void> {
    for (let shard = 0; shard < count; shard++) {
      this.all.push({
        shard,
        worker: undefined,
        memory: this.#options.createMemory(shard),
        isUp: false,
        hasEnded: false,
        recoveredRecords: 0,
        calls: undefined,
        hangDetector: new HangDetector(),
      })
    }
    const links = this.all.map(() => [] as Link[])
    for (let a = 0; a < count; a++) {
      for (let b = a; b < count; b++) {
        const [first, second] = connectPair(threadOfShard(a), threadOfShard(b))
        links[a]!.push(first)
        if (a !== b) links[b]!.push(second)
      }
    }
    await Promise.all(this.all.map((shard) => this.#startThread(shard, links[shard.shard]!)))
  }

  /** Connects thread 0 to every shard. `mailbox` gets all later messages. */
  attachFrontEnd(mailbox: Mailbox): readonly Link[] {
    this.#frontEnd = mailbox
    return this.all.map((shard) => {
      const [front, worker] = connectPair(frontEndThread, threadOfShard(shard.shard))
      this.#post(shard, { type: 'connect', link: worker }, [worker.port!])
      return front
    })
  }

  /** Connects an application's thread to thread 0, which handles all its requests. */
  attachApplication(mailbox: Mailbox): Link {
    this.#application = mailbox
    const [application, node] = connectPair(applicationThread, frontEndThread)
    this.#frontEnd!.post({ type: 'connect', link: node }, [node.port!])
    return application
  }

  /** Sends a message to all threads. */
  broadcast(message: ToThread): void {
    for (const shard of this.all) this.#post(shard, message)
    this.#frontEnd?.post(message, [])
    this.#application?.post(message, [])
  }

  /**
   * Sends the metadata to all threads, and resolves when every serving worker uses it. A worker
   * with old buckets would show deleted data, and accept writes that no reader finds. A worker with
   * old users would accept a revoked token. The front end receives its messages in order, so it
   * gets the metadata before the response to its change.
   */
  async setMetadata(metadata: ThreadMetadata): Promise<void> {
    // A call fails only if the worker has ended. Its successor starts with the latest metadata.
    const pending = new Map(
      this.all.map((shard) => [shard, shard.calls?.call('setMetadata', metadata).catch(() => {})]),
    )
    void this.#frontEnd?.setMetadata(metadata)
    if (this.#application !== undefined) {
      this.#applicationLag++
      void this.#application.setMetadata(metadata).then(() => this.#applicationLag--)
    }
    // A recovery may take long, so a worker counts only from the moment at which it is up.
    for (;;) {
      const serving = this.all.find((shard) => shard.isUp && pending.has(shard))
      if (serving === undefined) return
      await pending.get(serving)
      pending.delete(serving)
    }
  }

  /** Whether the application of a member, if there is one, uses the latest metadata. */
  get hasApplicationMetadata(): boolean {
    return this.#applicationLag === 0
  }

  /** Sends a message to all workers that are up. */
  sendToWorkers(message: ToThread): void {
    for (const shard of this.all) if (shard.isUp) this.#post(shard, message)
  }

  /** Makes one worker probe the disk. A probe that hangs occupies a thread of the pool, which logins need too. */
  probeDisk(): void {
    const first = this.all.find(({ isUp }) => isUp)
    if (first !== undefined) this.#post(first, { type: 'probeDisk' })
  }

  /**
   * Makes every shard pin its files. A shard that has pinned files already reports the
   * current ones. Rejects if a shard is down or crashes.
   */
  async pin(): Promise<readonly PinnedShard[]> {
    const down = this.all.find(({ isUp }) => !isUp)
    if (down !== undefined) {
      throw new SunwiseError('SHARD_UNAVAILABLE', `Cannot pin the files: shard ${down.shard} is not running; try again`)
    }
    return await Promise.all(this.all.map(({ calls }) => calls!.call('pin', undefined)))
  }

  /** Makes every worker start its listeners, or only shard 0 if the system cannot share a port. */
  async listen(certificate: ServerCertificate | undefined): Promise<void> {
    const count = this.all.length
    this.#listen = { certificate, reusePort: count > 1 }
    const first = await this.#startListening(this.all[0]!)
    if (count > 1 && !first.reusePort) {
      this.#options.logger.emit('listener.unshared', {})
      this.#listen = { certificate, reusePort: false }
      return
    }
    await Promise.all(this.all.slice(1).map((shard) => this.#startListening(shard)))
  }

  /** Makes shard 0 serve HTTP in the data directory, unless it does so already. Rejects if the shard is down. */
  async serveApi(serving: ServingInit): Promise<void> {
    const first = this.all[0]!
    if (!first.isUp || this.isStopping)
      throw new SunwiseError('NOT_READY', 'The node is recovering or stopping; try again')
    await first.calls!.call('serveApi', serving)
  }

  /** Gives another certificate to the workers that listen, and to those that replace them. */
  setCertificate(certificate: ServerCertificate): void {
    this.#listen = { ...this.#listen!, certificate }
    for (const shard of this.all) this.#post(shard, { type: 'certificate', certificate })
  }

  /** Returns the times of the calling thread, and then those of each shard. */
  threadTimes(): (ThreadTimes | undefined)[] {
    const files = this.all.map(({ worker, memory }) =>
      worker === undefined ? -1 : Atomics.load(new Int32Array(memory.control), ControlWord.runDelayFile),
    )
    return [runDelayFile(), ...files].map(threadTimesOf)
  }

  /** Finds and restarts workers that hang. Call this regularly from a timer. */
  checkHangs(nowMs: number): void {
    const pausedMs = threadPauses.pausedMs(threadPauses.tick()) - this.#pausedMs
    this.#pausedMs += pausedMs
    this.isStalled = false
    for (const shard of this.all) {
      const control = new Int32Array(shard.memory.control)
      const file = Atomics.load(control, ControlWord.runDelayFile)
      // A thread cannot be ended inside a disk call, and its successor would wait for the same disk.
      const waitsForDisk = !this.isStopping && isBlockedOnDisk(diskTimerWordsOf(shard.memory.control))
      if (pausedMs > ownPauseMs || waitsForDisk || shard.worker === undefined || file === 0) {
        shard.hangDetector = new HangDetector()
        continue
      }
      const heartbeat = Atomics.load(control, ControlWord.heartbeat)
      const stuckMs = shard.hangDetector.stuckMs(heartbeat, nowMs, runDelayMs(file))
      this.isStalled ||= stuckMs > ThreadLimits.workerStallMs
      if (stuckMs > ThreadLimits.workerHangMs)
        this.#crashed(shard, shard.worker, new Error(`it was unresponsive for ${Math.round(stuckMs / 1000)} s`))
    }
  }

  /** Turns off restarts of crashed workers. */
  beginStop(): void {
    this.isStopping = true
  }

  /** Refuses new requests. Resolves when the requests in progress have ended, or soon after `graceMs`. */
  async drain(graceMs: number): Promise<void> {
    this.beginStop()
    const drained = this.all.filter(({ isUp }) => isUp).map(({ calls }) => calls!.call('drain', graceMs))
    await Promise.race([
      Promise.allSettled(drained),
      new Promise((resolve) => setTimeout(resolve, graceMs + 1000).unref()),
    ])
  }

  /**
   * Makes all workers write what is left and close their shards. Resolves with the end of each
   * shard's log, or undefined unless all closed cleanly. A worker that crashes or hangs does not
   * block this, as long as `checkHangs` is called.
   */
  async close(): Promise<readonly LogPosition[] | undefined> {
    this.beginStop()
    const closed = this.all.filter(({ isUp }) => isUp).map((shard) => this.#closeShard(shard))
    const ends = (await Promise.allSettled(closed)).flatMap((outcome) =>
      outcome.status === 'fulfilled' ? [outcome.value] : [],
    )
    return ends.length === this.all.length ? ends : undefined
  }

  /** Ends all threads at once. */
  async terminate(): Promise<void> {
    this.beginStop()
    const workers = this.all.flatMap(({ worker }) => (worker === undefined ? [] : [worker]))
    for (const shard of this.all) {
      shard.worker = undefined
      shard.isUp = false
    }
    await Promise.all(workers.map((worker) => worker.terminate()))
  }

  /** Fails all pending calls to the workers after `terminate`, such as a call that starts listeners. */
  failCalls(error: SunwiseError): void {
    for (const { calls } of this.all) calls?.fail(error)
  }

  #post(shard: ShardWorker, message: ToThread, transfer: readonly BellPort[] = []): void {
    shard.worker?.postMessage(message, [...transfer])
  }

  #startListening({ calls }: ShardWorker): Promise<{ readonly reusePort: boolean }> {
    return calls!.call('listen', this.#listen!)
  }

  #closeShard(shard: ShardWorker): Promise<LogPosition> {
    return new Promise((resolve, reject) =>
      // With a callback, `hasEnded` is set before an exit of the thread can be handled.
      shard.calls!.send('close', undefined, (error, end) => {
        if (end === undefined) return reject(error)
        shard.hasEnded = true
        resolve(end)
      }),
    )
  }

  /** Starts a thread for the shard. Resolves when the shard has recovered. */
  async #startThread(shard: ShardWorker, links: readonly Link[]): Promise<void> {
    const worker = this.#options.startThread(shard, links)
    const calls = new ThreadCalls<WorkerHandlers, NodeHandlers>((message) => {
      if (shard.worker === worker) this.#post(shard, message)
    }, this.#options.handlersOf(shard.shard))
    shard.worker = worker
    shard.calls = calls
    shard.hangDetector = new HangDetector()
    worker.on('message', (message: FromThread) => {
      if (shard.worker !== worker) return
      if (message.type === 'call' || message.type === 'response') calls.receive(message)
      else if (message.type === 'failed') this.#crashed(shard, worker, errorOf(message.error))
      else this.#options.receive(message)
    })
    worker.on('error', (error) => this.#crashed(shard, worker, workerFailure(error)))
    worker.on('exit', (code) => this.#crashed(shard, worker, new Error(`it exited with code ${code}`)))
    await new Promise<void>((resolve, reject) =>
      // With a callback, `isUp` is set before a crash of the thread can be handled.
      calls.send('recover', undefined, (error, log) => {
        if (log === undefined) return reject(error)
        this.#ready(shard, log.records, log.droppedBytes)
        resolve()
      }),
    )
  }

  #ready(shard: ShardWorker, records: number, droppedBytes: number): void {
    const { logger } = this.#options
    shard.isUp = true
    shard.recoveredRecords = records
    if (droppedBytes > 0) logger.emit('storage.tornTail', { shard: shard.shard, bytes: droppedBytes })
    if (this.#restarting.delete(shard)) logger.emit('shard.restarted', { shard: shard.shard })
  }

  /** Handles a worker that failed, exited or hangs, once per thread. */
  #crashed(shard: ShardWorker, worker: Worker, cause: Error): void {
    if (shard.worker !== worker) return
    shard.worker = undefined
    const wasUp = shard.isUp
    shard.isUp = false
    shard.calls!.fail(workerFailure(cause))
    if (this.isStopping) return this.#crashedWhileStopping(shard, worker, cause)
    Atomics.store(new Int32Array(shard.memory.control), ControlWord.state, ShardState.down)
    Atomics.add(new Int32Array(shard.memory.control), ControlWord.viewVersion, 1)
    if (!wasUp) {
      // The recovery failed. The caller of `#startThread` decides whether to try again.
      void worker.terminate()
      return
    }
    this.crashes++
    this.#options.logger.emit('shard.crashed', { shard: shard.shard, error: cause.message, isRestarted: true })
    this.#restarting.add(shard)
    this.broadcast({ type: 'shardDown', shard: shard.shard })
    if (isStorageFailure(cause) && this.#countFailure() >= StorageLimits.storageFailuresMax) {
      const message =
        `The storage of the shards failed ${StorageLimits.storageFailuresMax} times within ` +
        `${StorageLimits.storageFailureWindowMs / 1000} s, last: ${cause.message}; check the disk, then restart the node`
      void worker.terminate()
      this.#options.onFatal(new SunwiseError('WORKERS_FAILED', message, { cause }))
      return
    }
    void this.#restart(shard, worker, cause).catch(this.#options.onFatal)
  }

  /** Records a failure of storage, and returns the number of recent ones. */
  #countFailure(): number {
    const nowMs = performance.now()
    const timesMs = this.#failureTimesMs
    timesMs.push(nowMs)
    while (timesMs[0]! < nowMs - StorageLimits.storageFailureWindowMs) timesMs.shift()
    return timesMs.length
  }

  #crashedWhileStopping(shard: ShardWorker, worker: Worker, cause: Error): void {
    void worker.terminate()
    if (shard.hasEnded) return
    this.stopFailure ??= workerFailure(cause)
    this.#options.logger.emit('shard.crashed', { shard: shard.shard, error: cause.message, isRestarted: false })
    this.broadcast({ type: 'shardDown', shard: shard.shard })
  }

  /** Replaces the thread of a shard. Retries while descriptors or threads are short, or the new thread crashes. */
  async #restart(shard: ShardWorker, worker: Worker, cause: Error): Promise<void> {
    await this.#persist(shard, () => this.#replace(shard, worker, cause))
    const { worker: successor } = shard
    if (successor === undefined || this.#listen === undefined) return
    if (!this.#listen.reusePort && shard.shard !== 0) return
    await this.#persist(shard, async () => {
      if (shard.worker !== successor) return
      await this.#startListening(shard).catch((error: unknown) => {
        // If the successor has crashed too, its own restart starts the listeners.
        if (shard.worker === successor) throw error
      })
    })
  }

  async #persist(shard: ShardWorker, act: () => Promise<void>): Promise<void> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await act()
      } catch (error) {
        if (this.isStopping) return
        const hasCrashedAgain = error instanceof SunwiseError && !isStorageFailure(error)
        if (!isShortage(error) && !hasCrashedAgain) throw error
        this.#options.logger.emit('shard.waiting', { shard: shard.shard, attempt, error: workerFailure(error).message })
        await new Promise((resolve) => setTimeout(resolve, shortageRetryMs).unref())
      }
    }
  }

  async #replace(shard: ShardWorker, worker: Worker, cause: Error): Promise<void> {
    await worker.terminate()
    await this.#options.beforeRestart(cause)
    if (this.isStopping) return
    const thread = threadOfShard(shard.shard)
    this.#unpin(thread)
    shard.memory = this.#options.createMemory(shard.shard)
    const replaced: ToThread = { type: 'shardMemory', shard: shard.shard, memory: shard.memory }
    const links: Link[] = []
    for (const other of this.all) {
      const [mine, theirs] = connectPair(thread, threadOfShard(other.shard))
      links.push(mine)
      if (other === shard) continue
      this.#post(other, replaced)
      this.#post(other, { type: 'connect', link: theirs }, [theirs.port!])
    }
    if (this.#frontEnd !== undefined) {
      const [mine, theirs] = connectPair(thread, frontEndThread)
      links.push(mine)
      this.#frontEnd.post(replaced, [])
      this.#frontEnd.post({ type: 'connect', link: theirs }, [theirs.port!])
    }
    this.#application?.post(replaced, [])
    await this.#startThread(shard, links)
  }

  /** Clears the table pins of an ended thread, so that tables can be closed. */
  #unpin(thread: number): void {
    for (const { memory } of this.all) Atomics.store(new Int32Array(memory.tables.pins), thread * pinWords, 0)
  }
}

/** A worker reports a failure of its storage with a code. Anything else is a bug, a hang or a full heap. */
function isStorageFailure(cause: Error): boolean {
  return cause instanceof SunwiseError && cause.code !== 'INTERNAL'
}

/**
 * Creates the ring buffers between two threads and returns both ends. A thread's ring buffer to
 * itself needs no bell.
 */
function connectPair(a: number, b: number): [Link, Link] {
  const toB = createRing(ThreadLimits.ringBytes)
  if (a === b) {
    const link: Link = { peer: a, outgoing: toB, incoming: toB, port: undefined }
    return [link, link]
  }
  const toA = createRing(ThreadLimits.ringBytes)
  const [portA, portB] = createBellPorts()
  return [
    { peer: b, outgoing: toB, incoming: toA, port: portA },
    { peer: a, outgoing: toA, incoming: toB, port: portB },
  ]
}
