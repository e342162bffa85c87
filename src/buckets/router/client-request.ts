/**
 * Provides the base class and the pool for clients' requests, on the thread that serves the client.
 * Each kind of bucket extends `ClientRequest` to build a request frame, and to turn the response
 * frame into the client's response.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { checkLevel, levelCodeOf } from '../../cluster/quorum.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { type Durability, DurabilityNumber, Limits, versionSetBytesMax } from '../../config.ts'
import { type Handler, RequestFlag, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { type Random, sharedMsOf } from '../../env.ts'
import type { Callback, ClientSignal, ResolvedBucket, WriteRequestOptions } from '../../model/requests.ts'
import type { Mutation } from '../../model/versions/mutation.ts'
import { mutationBytes, writeMutation } from '../../model/versions/mutation-codec.ts'
import type { Mutations } from './mutations.ts'
import type { ReadMemory } from './read-memory.ts'
import type { ResponseBuilder, ResponseBuilderOptions } from './response-builder.ts'
import type { WriteQueues } from './write-queues.ts'

export type RouterServices = ResponseBuilderOptions & {
  readonly random: Random
  readonly localShards: LocalShards
  /** Runs requests on the local shards (single node), or sends them to the coordinator (cluster). */
  readonly service: Service
  /** Runs loads on a single node, which has no coordinator. */
  readonly bulkLoads?: Service
  /** Durability for buckets that set none. */
  readonly durability: Durability
  /** Called for each degraded response. A page of a list is one read. */
  readonly onDegraded?: (operation: 'read' | 'write') => void
}

export type RouterParts = RouterServices & {
  readonly mutations: Mutations
  readonly responses: ResponseBuilder
  readonly writeQueues: WriteQueues
  readonly readMemory: ReadMemory
}

/** Refuses a level that a single node cannot meet. In a cluster, the coordinator knows the replicas. */
export function checkWriteLevel(
  { member }: RouterParts,
  bucket: ResolvedBucket,
  { w = bucket.w }: WriteRequestOptions,
) {
  return member === undefined ? checkLevel(w, bucket.replicationFactor, 1, 'w') : undefined
}

/** At most this many unused requests of one class are kept. */
const idleMax = 4096

/** Reuses the objects of requests, so that a request makes no garbage. */
export class ClientRequestPool<Type extends { idle: unknown[] }> {
  readonly #idle: Type[] = []
  readonly #create: () => Type

  constructor(create: () => Type) {
    this.#create = create
  }

  /** Returns a request, which the caller must `run`. */
  take(): Type {
    const request = this.#idle.pop() ?? this.#create()
    request.idle = this.#idle
    return request
  }
}

/**
 * A client's request, from the creation of its frame until its callback has run. It waits for one
 * response at a time, and the service that runs it enforces the deadline. So it need not be an
 * `Operation`.
 */
export abstract class ClientRequest<Response> implements Handler {
  /** The free list of its pool, to which it returns once it has ended. */
  idle: unknown[] = []
  protected readonly frame = new RequestFrame()
  protected readonly parts: RouterParts
  protected bucket!: ResolvedBucket
  #done: Callback<Response> | undefined = undefined
  #signal: ClientSignal | undefined = undefined
  #timeoutSignal: ClientSignal | undefined = undefined

  constructor(parts: RouterParts) {
    this.parts = parts
  }

  abstract onResult(result: ResponseFrame | SunwiseError): void

  /** Fills the rest of the request's header, and starts the request. */
  protected run(
    bucket: ResolvedBucket,
    options: Pick<WriteRequestOptions, 'timeoutMs' | 'signal' | 'timeoutSignal' | 'user' | 'beganMs'>,
    done: Callback<Response>,
  ): void {
    const { frame } = this
    const nowMs = this.parts.clock.monotonicMs()
    frame.deadline = Math.ceil(nowMs + (options.timeoutMs ?? Limits.timeoutMsDefault))
    // The operations of a client's batch count from its beginning. The coordinator uses this time
    // to hold back writes that began before a pause of the process (../../cluster/pause-guard.ts).
    frame.began = options.beganMs ?? sharedMsOf(this.parts.clock, nowMs)
    frame.user = hashOfText(options.user)
    if (this.parts.member !== undefined) frame.settingsHash = settingsHashOf(bucket)
    frame.bytesMax = versionSetBytesMax(bucket.valueBytesMax)
    this.bucket = bucket
    this.#done = done
    this.#signal = options.signal
    this.#timeoutSignal = options.timeoutSignal
    this.begin()
  }

  /** Creates the request frame of a write, with the mutation as its body, and the client's level and durability. */
  protected createWrite(
    kind: number,
    bucket: ResolvedBucket,
    key: Uint8Array,
    mutation: Mutation,
    options: WriteRequestOptions,
  ): RequestFrame {
    const frame = this.frame.create(kind, bucket.id, key, mutationBytes(mutation))
    writeMutation(frame.u8, frame.bodyStart, mutation)
    frame.level = levelCodeOf(options.w ?? bucket.w)
    frame.durability = DurabilityNumber[options.durability ?? bucket.durability ?? this.parts.durability]
    // With `replicated`, the shard returns the record for the other replicas, and a delete leaves a
    // tombstone. Even the only member of a cluster replicates: it may have been started from old
    // files, and wrongly believe that it is alone.
    if (this.parts.member !== undefined) frame.flags = RequestFlag.replicated
    return frame
  }

  protected begin(): void {
    this.parts.service.submit(this.frame, this, 0)
  }

  get signal(): ClientSignal | undefined {
    return this.#signal
  }

  isAborted(): boolean {
    return this.#signal?.aborted === true || this.#timeoutSignal?.aborted === true
  }

  /** Ends the request without a response, and passes its callback to `next`. */
  protected handOver(next: (done: Callback<Response>) => void): void {
    const done = this.#done!
    this.#done = () => next(done)
    this.deliverNothing()
  }

  /** Ends the request with neither an error nor a response, because its caller needs none. */
  protected deliverNothing(): void {
    const noResponse = undefined
    this.deliver(undefined, noResponse)
  }

  /** Releases the buffers and references of the subclass. */
  protected clear(): void {}

  /** Ends the request. A borrowed response refers to its buffers, so they are released after the callback. */
  protected deliver(error: SunwiseError | undefined, response: Response | undefined): void {
    const done = this.#done!
    this.#done = this.#signal = this.#timeoutSignal = undefined
    try {
      done(error, response)
    } finally {
      this.frame.release()
      this.clear()
      if (this.idle.length < idleMax) this.idle.push(this)
    }
  }
}

const settingsHashes = new WeakMap<ResolvedBucket, number>()

/**
 * Returns a hash of the bucket's settings that a request depends on. With it, a node that was away
 * detects requests that were built from outdated settings (member/lifecycle/epoch-gate.ts).
 */
export function settingsHashOf(bucket: ResolvedBucket): number {
  const known = settingsHashes.get(bucket)
  if (known !== undefined) return known
  const { ttlMs, r, w, durability, valueBytesMax } = bucket
  const hash = hashOfText([ttlMs, r, w, durability, valueBytesMax].join())
  settingsHashes.set(bucket, hash)
  return hash
}

/**
 * Returns the 32-bit FNV-1a hash of a text, or 0 without one. Users with equal hashes count as one
 * user at a busy shard.
 */
function hashOfText(text: string | undefined): number {
  if (text === undefined || text === '') return 0
  let hash = 0x811c9dc5 | 0
  for (let at = 0; at < text.length; at++) hash = Math.imul(hash ^ text.charCodeAt(at), 0x01000193)
  return hash
}
