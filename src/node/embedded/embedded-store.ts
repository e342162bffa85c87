/**
 * The application's side of an embedded store. The application's thread is a front end: it reads
 * shared memory itself and sends other requests through ring buffers. It keeps its event loop alive
 * only while requests are pending. In a cluster member, the requests go to the node thread, which
 * knows the other nodes and has the ring buffers to the shards.
 */

import { Worker } from 'node:worker_threads'
import { SunwiseError } from '../../base/errors.ts'
import { BytePool } from '../../base/memory/byte-pool.ts'
import type { ClusterRequests } from '../../cluster/admin-requests.ts'
import { SharedReplicaMap } from '../../cluster/replica/shared-replica-map.ts'
import type { Config } from '../../config.ts'
import type { ShardReader } from '../../engine/storage/shard-reader.ts'
import type { Callback, DataRequests } from '../../model/requests.ts'
import { requestCollection } from '../../os/free-memory.ts'
import { clearTimeout, performance, queueMicrotask, setInterval, sleep, type Timer } from '../../os/real-time.ts'
import { settled } from '../../os/settled.ts'
import { moduleUrl, workerOptions } from '../../os/worker-options.ts'
import { ClientCounters, embeddedProtocol } from '../../server/client-counters.ts'
import { withJsonCollections } from '../../server/json-collections.ts'
import { nodeWorkerLimits } from '../../threads/heap-limits.ts'
import type { ErrorMessage, MetadataHandlers } from '../../threads/messages.ts'
import { ThreadCalls } from '../../threads/thread-calls.ts'
import { iterationMsMax, ThreadLoop } from '../../threads/thread-loop.ts'
import { ThreadRuntime } from '../../threads/thread-runtime.ts'
import { removeTemporaryDirectory } from '../data-directory/temporary-directory.ts'
import { SharedStatus } from '../member/shared-status.ts'
import { type LoggedEvent, loggedEvent } from '../monitoring/event-log.ts'
import type { EmbeddedData, EmbeddedHandlers, EmbeddedMember, FromNode, Started } from './embedded-messages.ts'
import { libraryErrorOf, withOptionNames } from './library-errors.ts'
import { LocalReads } from './local-reads.ts'
import { MemberReads } from './member-reads.ts'
import { RecordedCall } from './recorded-call.ts'

const tickMs = 20
/** Polling interval of a store that leaves its cluster. */
const leavingMs = 50
const lockPollMs = 50

const closedError = new SunwiseError('CLOSED', 'The store is closed')

const errorOf = (message: ErrorMessage): SunwiseError =>
  new SunwiseError(message.code, message.message, message.code === 'TIMEOUT' ? { outcome: 'none' } : {})

type Log = (event: LoggedEvent) => void

type StartOptions = Omit<EmbeddedData, 'config' | 'cluster'> & {
  readonly signal: AbortSignal | undefined
  readonly lockTimeoutMs: number
}

type SynchronousReads = Pick<LocalReads, 'get' | 'getInto'>

/** Never notified, so `Atomics.wait` on it sleeps for the whole timeout. */
const pauseWord = new Int32Array(new SharedArrayBuffer(4))
const pauseMs = 1

/** Everything that refers to the store's shared memory. */
type Attached = {
  readonly runtime: ThreadRuntime
  /** Handles asynchronous requests. */
  readonly router: DataRequests
  /** Reads on this thread. They block it while the disk is read. */
  readonly reads: SynchronousReads
  readonly loop: ThreadLoop
}

export class EmbeddedStore {
  /** Undefined after `close`, so that an application that keeps the store does not keep its memory. */
  #attached: Attached | undefined
  readonly #memoryBytes: number
  readonly #isTemporary: boolean
  readonly info: Omit<Started, 'init'>
  readonly counters: ClientCounters
  readonly recordedCall = new RecordedCall()
  readonly #worker: Worker
  readonly #sharedStatus: SharedStatus | undefined
  readonly #timer: Timer
  #isTimerRefed = false
  #isPublishDue = false
  #failure: SunwiseError | undefined
  /** Set once the node thread has ended. */
  #hasEnded = false
  #closing: Promise<void> | undefined
  readonly #calls = new ThreadCalls<EmbeddedHandlers, MetadataHandlers>(
    (message) => {
      if (message.type === 'call') this.keepAlive()
      this.#worker.postMessage(message)
    },
    { setMetadata: (metadata) => this.runtime.setMetadata(metadata) },
  )
  readonly #log: Log
  readonly #name: string | undefined

  /**
   * Starts the node thread and connects to it. Rejects with a coded error. A cluster member opens
   * only when it can serve. `signal` aborts the start.
   */
  static async open(
    config: Config,
    log: Log | undefined,
    cluster: EmbeddedMember | undefined,
    { signal, lockTimeoutMs, ...options }: StartOptions,
  ): Promise<EmbeddedStore> {
    const deadlineMs = performance.now() + lockTimeoutMs
    for (;;) {
      try {
        return await EmbeddedStore.#start({ config, cluster, ...options }, log, signal)
      } catch (error) {
        if ((error as SunwiseError).code !== 'DIRECTORY_LOCKED' || performance.now() >= deadlineMs) throw error
        const reason = `waiting for the lock of "${config.directory}", which is in use`
        log?.(loggedEvent(cluster?.name, 'node.waiting', { reason }))
        await untilUnlocked(config.directory, deadlineMs, signal)
      }
    }
  }

  static #start(data: EmbeddedData, log: Log | undefined, signal: AbortSignal | undefined): Promise<EmbeddedStore> {
    const worker = new Worker(moduleUrl('embedded-node', import.meta.url), {
      workerData: data,
      ...workerOptions(),
      name: 'sunwise-node',
      resourceLimits: nodeWorkerLimits(data.config.memoryBytes),
    })
    return new Promise((resolve, reject) => {
      const calls = new ThreadCalls<EmbeddedHandlers>((message) => worker.postMessage(message), {})
      const onAbort = (): void =>
        calls.send('stop', undefined, () =>
          failed(new SunwiseError('ABORTED', 'The caller aborted the start', { cause: signal?.reason })),
        )
      const failed = (error: Error): void => {
        signal?.removeEventListener('abort', onAbort)
        worker.off('exit', ended)
        const coded =
          error instanceof SunwiseError
            ? error
            : new SunwiseError('INTERNAL', `The node thread failed: ${error.message}`, { cause: error })
        // The caller may open the directory again at once, so the thread must have ended.
        void worker.terminate().finally(() => reject(coded))
      }
      const ended = (code: number): void => failed(new Error(`it exited with code ${code}`))
      worker.once('error', failed)
      worker.once('exit', ended)
      const waiting = (message: FromNode): void => {
        if (message.type === 'logged') return log?.(message.event)
        if (message.type === 'waiting' && log === undefined)
          return console.error(`sunwise: ${withOptionNames(message.line)}`)
        if (message.type === 'startFailed') return failed(errorOf(message.error))
        if (message.type === 'response') return calls.receive(message)
        // The node may have started just before it received `stop`.
        if (message.type !== 'started' || signal?.aborted === true) return
        signal?.removeEventListener('abort', onAbort)
        worker.off('message', waiting)
        worker.off('error', failed)
        worker.off('exit', ended)
        resolve(new EmbeddedStore(worker, message, data, log ?? (() => {})))
      }
      worker.on('message', waiting)
      signal?.addEventListener('abort', onAbort)
      if (signal?.aborted === true) onAbort()
    })
  }

  private constructor(
    worker: Worker,
    { init, ...info }: Started,
    { config, cluster, isTemporary }: EmbeddedData,
    log: Log,
  ) {
    this.#worker = worker
    this.#memoryBytes = config.memoryBytes
    this.#isTemporary = isTemporary
    this.#name = cluster?.name
    this.#log = log
    this.info = info
    this.counters = new ClientCounters(init.counterMemory, embeddedProtocol)
    const pool = new BytePool()
    const runtime = new ThreadRuntime(init, this.#calls, (bytes) => pool.allocate(bytes))
    const { links, bell, buckets, readers, clock } = runtime
    const { shards, hashSeed, member } = init
    const readerOf = (shard: number): ShardReader => readers[shard]!
    let reads: SynchronousReads = new LocalReads({
      shards,
      hashSeed,
      epochMs: () => clock.epochMs(),
      readerOf: (shard) => runtime.blockingReaderOf(shard),
      pause: () => Atomics.wait(pauseWord, 0, 0, pauseMs),
    })
    if (member !== undefined) {
      const sharedReplicaMap = new SharedReplicaMap(member.replicas)
      reads = new MemberReads({ reads, sharedReplicaMap, shards, readerOf })
      const sharedStatus = new SharedStatus(member.status)
      this.#sharedStatus = sharedStatus
      buckets.attachMember(sharedStatus, clock)
    }
    const loop = new ThreadLoop(links, bell, () => (links.drain(() => true, iterationMsMax) > 0 ? 'worked' : 'idle'))
    this.#attached = { runtime, router: withJsonCollections(runtime.router), reads, loop }
    links.handle(
      () => {},
      this.runtime.receiveResponse,
      () => this.#onSend(),
    )
    this.runtime.connect(init)
    bell.unref()
    this.#timer = setInterval(() => this.#tick(), tickMs)
    this.#timer.unref()
    this.#watch(worker)
    loop.schedule()
  }

  /**
   * Listens to the node thread. This is not done in the constructor, because an error keeps the
   * scope of the function that created it in memory.
   */
  #watch(worker: Worker): void {
    worker.on('message', (message: FromNode) => this.#receive(message))
    worker.on('error', (error) =>
      this.#fail(new SunwiseError('INTERNAL', `The node thread failed: ${String(error)}`, { cause: error })),
    )
    worker.on('exit', () => this.#fail(new SunwiseError('CLOSED', 'The node thread has ended')))
    // Adding the first message listener makes the worker hold the event loop again, so unref it
    // afterwards.
    worker.unref()
  }

  /** @throws CLOSED after `close` has ended, like `parts` */
  get runtime(): ThreadRuntime {
    return this.parts.runtime
  }

  get parts(): Attached {
    if (this.#attached === undefined) throw this.#failure
    return this.#attached
  }

  /** The reason why the store can no longer serve. Undefined while it can. */
  get failure(): SunwiseError | undefined {
    return this.#failure
  }

  /**
   * Returns what this node knows about the members of its cluster, as `/v1/cluster` does. Rejects
   * with CONFLICT if the store runs alone.
   */
  members(): Promise<unknown> {
    return this.#ofMember((member, done) => member.query({ about: 'cluster' }, done))
  }

  /** Moves this node's data to the other nodes. Resolves when the node is no longer a member. */
  async leave(): Promise<void> {
    const intent = { type: 'leave', nodeIds: [this.info.nodeId] } as const
    await this.#ofMember((member, done) => member.change({ type: 'member', intent, mode: 'now' }, undefined, done))
    while (this.#sharedStatus!.memberStatus !== 'removed') {
      if (this.#failure !== undefined) throw this.#failure
      await sleep(leavingMs)
    }
  }

  #ofMember(sendRequest: (member: ClusterRequests, done: Callback<unknown>) => void): Promise<unknown> {
    return settled((done) => {
      if (this.#failure !== undefined) throw this.#failure
      if (this.runtime.cluster === undefined)
        throw new SunwiseError('CONFLICT', 'The store is not part of a cluster; open it with `peer` or `join`')
      sendRequest(this.runtime.cluster, done)
    })
  }

  /** Closes the store. Pending requests get responses first, or fail with CLOSED. A second call waits for the first. */
  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    const wasFailed = this.#failure !== undefined
    this.#failure ??= closedError
    this.#worker.ref()
    try {
      if (wasFailed) return
      await this.#drain()
      await this.#calls.call('stop', undefined)
    } finally {
      this.#release(closedError)
      await this.#worker.terminate()
      this.#worker.removeAllListeners()
      this.#attached = undefined
      if (this.#isTemporary) removeTemporaryDirectory(this.info.directory.path)
      requestCollection(this.#memoryBytes)
    }
  }

  /** Waits for the responses of all pending requests. Every request has a deadline, so this ends. */
  async #drain(): Promise<void> {
    this.#timer.ref()
    this.runtime.watchers.failAll(closedError)
    while (this.runtime.isWaiting) await sleep(1)
  }

  /** Fails the remaining requests and releases everything that could keep the event loop alive. */
  #release(error: SunwiseError): void {
    clearTimeout(this.#timer)
    this.runtime.close(error)
    this.parts.loop.stop()
    this.runtime.bell[Symbol.dispose]()
  }

  /** Keeps the application's event loop alive until all requests have responses, and all watchers have ended. */
  keepAlive(): void {
    if (this.#isTimerRefed) return
    this.#isTimerRefed = true
    this.#timer.ref()
  }

  /** Publishes written frames once the running code has finished, so that one wake-up covers all of them. */
  #onSend(): void {
    this.keepAlive()
    if (this.#isPublishDue) return
    this.#isPublishDue = true
    queueMicrotask(() => {
      this.#isPublishDue = false
      this.#attached?.runtime.links.publish()
    })
  }

  #tick(): void {
    // If the application was blocked, responses that arrived in time may still be in the ring
    // buffers. Handle them before checking deadlines.
    this.runtime.links.drain(() => true)
    this.runtime.tick()
    this.runtime.links.publish()
    this.counters.timeNextCall()
    const isBusy = this.runtime.isWaiting || this.runtime.watchers.count > 0
    if (!isBusy && this.#isTimerRefed && this.#failure === undefined) {
      this.#isTimerRefed = false
      this.#timer.unref()
    }
  }

  #receive(message: FromNode): void {
    switch (message.type) {
      case 'logged':
        this.#log(message.event)
        return
      case 'fatal':
        this.#fail(libraryErrorOf(errorOf(message.error)))
        return
      case 'call':
      case 'response':
        this.#calls.receive(message)
        return
      case 'waiting':
      case 'started':
      case 'startFailed':
        return
      default:
        if (this.runtime.receive(message)) this.parts.loop.schedule()
    }
  }

  /** Called when the node thread has failed or ended. */
  #fail(error: SunwiseError): void {
    if (this.#hasEnded) return
    this.#hasEnded = true
    for (let shard = 0; shard < this.runtime.readers.length; shard++) this.runtime.localShards.shardDown(shard)
    this.#release(error)
    // Otherwise a member that has failed would go on serving HTTP and other nodes, and keep its directory locked.
    void this.#worker.terminate()
    if (this.#failure === undefined)
      this.#log(loggedEvent(this.#name ?? this.info.nodeId, 'node.failed', { error: error.message, code: error.code }))
    this.#failure ??= error
  }
}

/** Resolves when no process holds the directory, or at the deadline. Rejects with ABORTED. */
async function untilUnlocked(directory: string, deadlineMs: number, signal: AbortSignal | undefined): Promise<void> {
  const { holderOf } = await import('../data-directory/directory-lock.ts')
  do {
    if (signal?.aborted) throw new SunwiseError('ABORTED', 'The caller aborted the start', { cause: signal.reason })
    await sleep(lockPollMs)
  } while (performance.now() < deadlineMs && (await holderOf(directory)) !== undefined)
}
