/**
 * Sunwise as a library. `open` opens a store in a directory. `getSync` and `getInto` read on the
 * calling thread. All other calls return a promise that settles by its deadline.
 *
 * ```ts
 * import { open } from 'sunwise'
 * await using store = await open({ dir: './data' })
 * await store.put('user:42', { name: 'Ada' })
 * ```
 *
 * @module sunwise
 */

import { hostname } from 'node:os'
import { memoryWarningOf } from './node/memory-limit.ts'
import { EventLog, type LoggedEvent } from './node/monitoring/event-log.ts'
import { settled } from './os/settled.ts'
import './os/require-node.ts'
import { roundMs } from './base/duration.ts'
import { SunwiseError } from './base/errors.ts'
import { StoreQueues } from './client/api/back-pressure/store-queues.ts'
import type { StoreState } from './client/api/bucket.ts'
import { runCompaction } from './client/api/compaction.ts'
import { checkPutBucket } from './client/api/option-checks.ts'
import { Updates } from './client/api/read-modify-write/updates.ts'
import type {
  Bucket,
  BucketInfo,
  BucketOptions,
  BucketProperties,
  CallOptions,
  CompactOptions,
  CompactResult,
  InputOf,
  Store,
} from './client/api/store.ts'
import { type CallTrace, newTrace, recordAttempts, tracePromise } from './client/api/tracing.ts'
import { ConfigDefaults } from './config.ts'
import type { ResolvedBucket } from './model/requests.ts'
import type { CheckpointOptions, CheckpointSummary } from './node/data-directory/checkpoint.ts'
import { checkDirectoryName } from './node/data-directory/directory-name.ts'
import { createTemporaryDirectory, removeTemporaryDirectory } from './node/data-directory/temporary-directory.ts'
import { withinLimits } from './node/embedded/call-limits.ts'
import { httpOf } from './node/embedded/embedded-http.ts'
import { memberOf } from './node/embedded/embedded-member.ts'
import { EmbeddedStore } from './node/embedded/embedded-store.ts'
import { libraryErrorOf, withOptionNames } from './node/embedded/library-errors.ts'
import { LocalBucket } from './node/embedded/local-bucket.ts'
import { LocalTransport } from './node/embedded/local-transport.ts'
import {
  directoryOf,
  eventWriterOf,
  type OpenOptions,
  optionsOfCheckpoint,
  optionsOfOpen,
  timeLimitOf,
} from './node/embedded/open-options.ts'
import { configOf } from './node/node-config.ts'
import { checkPinned, realPathOf } from './os/disk/pinned-directory.ts'
import { checkPlatform } from './os/platform.ts'

/** Time that `open` waits for a cluster to admit the store. Then it rejects with TIMEOUT. */
const joinTimeoutMsDefault = 60_000

export type { ErrorCode, Outcome } from './base/errors.ts'
export type * from './client/api/store.ts'
export type { CallTrace } from './client/api/tracing.ts'
export type { CertificateFiles, Compression, Durability, KeyPairFiles } from './config.ts'
export type { QuorumLevel, Receipt, ReceiptNode } from './model/requests.ts'
export type { CheckpointOptions, CheckpointSummary } from './node/data-directory/checkpoint.ts'
export type { FileProgress } from './node/data-directory/pinned-files.ts'
export type { HttpOptions } from './node/embedded/embedded-http.ts'
export type { MemberOptions } from './node/embedded/embedded-member.ts'
export type { ApplicationLogger, OpenOptions } from './node/embedded/open-options.ts'
export { SunwiseError }

/**
 * Opens the store in a directory, or a temporary one. Rejects with DIRECTORY_LOCKED if another
 * process uses the directory, and with LOG_CORRUPT, BAD_CONFIG or ABORTED.
 *
 * With `peer` or `join`, the store is a member of a cluster. The promise then resolves when the
 * member serves requests. To join, it waits until one of the given nodes responds. After
 * `joinTimeoutMs` it rejects with TIMEOUT, and says what it waited for.
 */
export function open(options: OpenOptions): Promise<LocalStore>
/** The short form: `open('./data')`. */
export function open(dir: string, options?: Omit<OpenOptions, 'dir'>): Promise<LocalStore>
export function open(first: OpenOptions | string, others?: OpenOptions): Promise<LocalStore> {
  return tracePromise(newTrace('open'), async (trace) => {
    try {
      const store = await openStore(typeof first === 'string' ? { ...others, dir: first } : first)
      recordAttempts(trace, store.nodeId)
      return store
    } catch (error) {
      throw libraryErrorOf(error)
    }
  })
}

async function openStore(options: OpenOptions): Promise<LocalStore> {
  checkPlatform()
  optionsOfOpen.check(options)
  const directory = directoryOf(options)
  if (directory !== undefined) return await openIn(directory, options, { isTemporary: false })
  const temporary = createTemporaryDirectory()
  try {
    return await openIn(temporary, options, { isTemporary: true })
  } catch (error) {
    removeTemporaryDirectory(temporary)
    throw error
  }
}

/** A test suite may have many temporary stores open at once. */
const temporaryDefaults = { ...ConfigDefaults, shards: 1, memoryBytes: 128 * 2 ** 20 }

const warnProcess = ({ message }: LoggedEvent): void => process.emitWarning(message, 'SunwiseWarning')

async function openIn(
  directory: string,
  options: OpenOptions,
  { isTemporary }: { readonly isTemporary: boolean },
): Promise<LocalStore> {
  const defaults = isTemporary ? temporaryDefaults : ConfigDefaults
  const member = memberOf(options)
  const settings = {
    directory,
    shards: options.shards ?? defaults.shards,
    // Callers often pass a fraction of the machine's memory.
    memoryBytes: options.memoryBytes === undefined ? undefined : Math.floor(options.memoryBytes),
    durability: options.durability ?? ConfigDefaults.durability,
    syncIntervalMs: options.syncIntervalMs ?? ConfigDefaults.syncIntervalMs,
    valueBytesMax: options.valueBytesMax ?? ConfigDefaults.valueBytesMax,
    compression: options.compression,
    slowRequestMs: options.slowRequestMs,
    scrubBytesPerSecond: options.scrubBytesPerSecond,
    repairBytesPerSecond: options.repairBytesPerSecond,
  }
  const use = { isMember: member !== undefined, isEmbedded: true, memoryBytesDefault: defaults.memoryBytes }
  const config = configOf(settings, use)
  const writeEvent = eventWriterOf(options.logger)
  const warning = memoryWarningOf(config, use)
  if (warning !== undefined) {
    const fields = { problem: withOptionNames(warning.problem), advice: withOptionNames(warning.advice) }
    new EventLog(writeEvent ?? warnProcess, hostname()).emit('memory.overcommitted', fields)
  }
  const start = {
    isTemporary,
    signal: options.signal,
    http: httpOf(options),
    lockTimeoutMs: timeLimitOf('lockTimeoutMs', options.lockTimeoutMs ?? 0),
    joinTimeoutMs: timeLimitOf('joinTimeoutMs', options.joinTimeoutMs ?? joinTimeoutMsDefault),
  }
  return new InProcessStore(await EmbeddedStore.open(config, writeEvent, member, start))
}

/** A node of the cluster, as seen by this node. */
export type Member = {
  readonly nodeId: string
  /** The node's `name` option. */
  readonly name?: string
  readonly address: string
  readonly site: string
  readonly zone: string
  readonly weight: number
  readonly isAlive: boolean
  /** Number of partitions of which the node holds a replica. */
  readonly partitions: number
}

/** The methods that the buckets of a store in this process have in addition. @interface */
export type SyncReads = Pick<LocalBucket, 'getSync' | 'getInto'>

/** A store in this process. It can also read on the calling thread, make checkpoints, and be a member of a cluster. */
export interface LocalStore extends Store<SyncReads>, Omit<InProcessStore, keyof Store | keyof Bucket> {}

class InProcessStore extends LocalBucket implements Store<SyncReads> {
  readonly #embedded: EmbeddedStore
  readonly #state: StoreState<LocalTransport>

  /** @internal Use `open` instead. */
  constructor(embedded: EmbeddedStore) {
    const transportOf = (name: string, trace?: CallTrace) => new LocalTransport(embedded, name, trace)
    const state = { transportOf, timeoutMs: undefined, updates: new Updates(), queues: new StoreQueues() }
    super(state, 'default')
    this.#embedded = embedded
    this.#state = state
  }

  get nodeId(): string {
    return this.#embedded.info.nodeId
  }

  /** Number of records recovered from the log at the start. */
  get recoveredRecords(): number {
    return this.#embedded.info.recoveredRecords
  }

  bucket<Content = unknown, Input = InputOf<Content>>(
    name: string,
    options?: BucketOptions<Content, Input>,
  ): LocalBucket<Content, Input> {
    return new LocalBucket(this.#state, name, options)
  }

  putBucket<Content, Input>(
    name: string,
    properties: BucketProperties = {},
    options: BucketOptions<Content, Input> & CallOptions = {},
  ): Promise<LocalBucket<Content, Input>> {
    return tracePromise(newTrace('putBucket', name), async (trace) => {
      checkPutBucket(properties, options)
      const { schema, ...limits } = options
      const bucket = this.bucket(name, { schema })
      const { ttlMs, name: _, ...others } = properties as Partial<BucketInfo>
      const whole = ttlMs === undefined ? others : { ...others, ttlMs: ttlMs === null ? null : roundMs(ttlMs) }
      await this.#attempt(trace, limits, () =>
        settled<unknown>((done) => this.#embedded.runtime.buckets.put(name, whole, undefined, done)),
      )
      return bucket
    })
  }

  deleteBucket(name: string, options: CallOptions = {}): Promise<void> {
    return this.#call(newTrace('deleteBucket', name), options, () =>
      settled((done) => this.#embedded.runtime.buckets.delete(name, undefined, done)),
    )
  }

  buckets(options: CallOptions = {}): Promise<readonly BucketInfo[]> {
    return this.#call(newTrace('buckets'), options, async () => this.#embedded.runtime.buckets.all().map(infoOf))
  }

  compact(options: CompactOptions = {}): Promise<CompactResult> {
    return this.#call(newTrace('compact', options?.bucket), {}, () =>
      runCompaction(
        (call) => settled((done) => this.#embedded.runtime.adminCalls.send({ op: 'compaction', call }, done)),
        options,
      ).catch((error: unknown) => {
        // If `close` has ended the compaction, the call fails like any other.
        this.#state.queues.checkOpen()
        throw error
      }),
    )
  }

  /**
   * Copies the store's files into `directory`, which must not exist yet. The copy is a data
   * directory that `open` accepts. It contains every write that was acknowledged before the call,
   * and it appears only when it is complete.
   *
   * Rejects with DIRECTORY_UNUSABLE if `directory` exists or the store is in a cluster, with
   * OVERLOADED if another checkpoint is running, with TABLE_CORRUPT if a table is damaged, and with
   * DISK_FULL or DISK_FAILED.
   */
  checkpoint(directory: string, options: CheckpointOptions = {}): Promise<CheckpointSummary> {
    return this.#call(newTrace('checkpoint'), {}, () => this.#checkpoint(directory, options))
  }

  async #checkpoint(directory: string, options: CheckpointOptions): Promise<CheckpointSummary> {
    if (typeof directory !== 'string')
      throw new SunwiseError('BAD_CONFIG', 'Cannot make a checkpoint: give the path of a new directory')
    checkDirectoryName(directory)
    optionsOfCheckpoint.check(options)
    // Before the first `await`, during which the caller may change its working directory.
    const target = realPathOf(directory)
    const { createCheckpoint } = await import('./node/data-directory/checkpoint.ts')
    const moved = checkPinned(this.#embedded.info.directory)
    if (moved !== undefined) throw moved
    return await createCheckpoint(this.#embedded.info.directory.path, target, options)
  }

  /** Address at which other nodes reach this one. Undefined if the store is not in a cluster. */
  get peerAddress(): string | undefined {
    return this.#embedded.info.peerAddress
  }

  /** Address of the console and the HTTP API. Undefined without the option `http`. */
  get url(): string | undefined {
    return this.#embedded.info.url
  }

  /** Returns the members of the cluster. Rejects with CONFLICT if the store is not in a cluster. */
  async members(options: CallOptions = {}): Promise<readonly Member[]> {
    const cluster = await this.#call(newTrace('members'), options, () => this.#embedded.members())
    return (cluster as { readonly members: readonly Member[] }).members
  }

  /**
   * Removes this node from the cluster. Resolves when the other nodes have taken over its data. It
   * then forwards requests until it is closed. A member that is closed without leaving stays a
   * member, and the others keep the writes that it misses.
   */
  leave(options: CallOptions = {}): Promise<void> {
    return this.#call(newTrace('leave'), options, () => this.#embedded.leave())
  }

  /**
   * Switches the store, or its whole cluster, to the formats of the newest cluster version that all
   * nodes support. Earlier releases cannot open the directories after that. Resolves to the version
   * before and now, which are equal if there is no newer one.
   *
   * Rejects with CONFLICT if a node still runs an earlier release, and with NOT_READY if one is
   * down.
   */
  upgrade(options: CallOptions = {}): Promise<{ readonly previous: number; readonly clusterVersion: number }> {
    return this.#call(newTrace('upgrade'), options, () =>
      settled((done) => this.#embedded.runtime.adminCalls.send({ op: 'upgrade' }, done)),
    )
  }

  /**
   * Closes the store, after the calls that wait and all writes have ended. Everything acknowledged is
   * then on stable storage, or removed if the store is temporary.
   */
  close(): Promise<void> {
    return tracePromise(newTrace('close'), (trace) => {
      recordAttempts(trace, this.nodeId)
      return this.#state.queues.close(() => this.#embedded.close(), { servesReads: true })
    })
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /** Runs a call that is not about keys. */
  #call<Result>(trace: CallTrace, limits: CallOptions, run: () => Promise<Result>): Promise<Result> {
    return tracePromise(trace, () => this.#attempt(trace, limits, run))
  }

  #attempt<Result>(trace: CallTrace, limits: CallOptions, run: () => Promise<Result>): Promise<Result> {
    return withinLimits(limits, () => {
      if (this.#embedded.failure !== undefined) throw this.#embedded.failure
      recordAttempts(trace, this.nodeId)
      return run()
    })
  }
}

function infoOf({ id, replicationFactor, ownValueBytesMax, durability, ttlMs, ...others }: ResolvedBucket): BucketInfo {
  return { ...others, durability: durability ?? null, ttlMs: ttlMs ?? null }
}
