/**
 * Combines the writes of a hot key, on a single node as in a cluster. Say 200 increments of one key
 * arrive. The first leaves at once, and the others wait for its response. They then leave as one
 * **combined write**, which applies them in their order, stores one record and takes one sync. Each
 * still gets its own response. The kind of bucket says how to combine them (`Combiner`).
 *
 * The writes of a queue apply in the order of their calls. So a pipeline may start them together
 * (`DataRequests.sharedKindOf`).
 *
 * On a single node, a key has one queue. In a cluster, it has one for each connection and level, so
 * that no write waits for replicas that it does not need, or fails because another client has gone.
 * The key's leader or coordinator serves these queues together, as it does those of other threads.
 */

import { isSameBytes } from '../../base/bytes.ts'
import { IntMap } from '../../base/collections/int-map.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { clientGone, lacksCapacity, tooLate } from '../../cluster/request-errors.ts'
import { BucketLimits, ThreadLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { type Handler, RequestFlag, RequestFrame, type Service } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { Clock } from '../../env.ts'
import type { ClientSignal } from '../../model/requests.ts'

/** How a kind of bucket makes one request of several writes of a key. */
export type Combiner = {
  /** Returns whether a write can be a part of a combined one. */
  takes(write: RequestFrame): boolean
  /** Returns whether such a write can be a part of one that begins with `first`. Default: it can. */
  mayJoin?(first: RequestFrame, write: RequestFrame): boolean
  /** Returns a request that owns its buffer. */
  combine(writes: readonly RequestFrame[]): RequestFrame
  /** Returns the body of each write's response. */
  split(response: ResponseFrame, writes: readonly RequestFrame[]): readonly Uint8Array[]
  /** Returns the flags of the response to the part that follows `previous`. Default: those of `response`. */
  flagsOf?(response: ResponseFrame, write: RequestFrame, previous: RequestFrame | undefined): number
}

/** The receiver of a write's response. All requests of a connection have the same signal. */
export type WriteHandler = Handler & { readonly signal: ClientSignal | undefined }

export type WriteQueuesOptions = {
  readonly clock: Clock
  readonly service: Service
  readonly localShards: Pick<LocalShards, 'hashOf'>
  /** Undefined on a single node. */
  readonly member: string | undefined
}

type Waiting = {
  readonly frame: RequestFrame
  readonly handler: WriteHandler
  readonly deadlineMs: number
  /** Undefined if the write must leave alone. */
  combiner: Combiner | undefined
}

/** Exists while it has a request in flight. Keys with the same hash share one, and merely wait for each other. */
class Queue {
  readonly id: number
  waiting: Waiting[] = []
  inFlight = 0
  /** The parts of the latest request, if it is a combined one. */
  latest: readonly Waiting[] | undefined = undefined
  /** Prevents recursion when a request ends synchronously. */
  isSending = false

  constructor(id: number) {
    this.id = id
  }
}

/** Receives the response to a write that left alone. */
class SingleWrite implements Handler {
  readonly #handler: Handler
  readonly #queue: Queue
  readonly #ended: (queue: Queue) => void

  constructor(handler: Handler, queue: Queue, ended: (queue: Queue) => void) {
    this.#handler = handler
    this.#queue = queue
    this.#ended = ended
  }

  isAborted(): boolean {
    return this.#handler.isAborted?.(0) === true
  }

  onResult(result: ResponseFrame | SunwiseError): void {
    try {
      this.#handler.onResult(result, 0)
    } finally {
      this.#ended(this.#queue)
    }
  }
}

const combinedBytesMax = 512 * 1024
/**
 * A combined write has the earliest deadline of its parts, because none may start after its own. A
 * part loses at most this share of its remaining time by that.
 */
const lostTimeShare = 1 / 8

export class WriteQueues {
  readonly #options: WriteQueuesOptions
  readonly #isMember: boolean
  readonly #queues = new IntMap<Queue>()
  /** The queues in which a write has had to wait. */
  readonly #contended = new Set<Queue>()
  /** The memory of those writes. Beyond it, a further one gets OVERLOADED. */
  readonly #budget = new ByteBudget(ThreadLimits.pendingBytesMax)
  readonly #connections = new WeakMap<ClientSignal, number>()
  #lastConnection = 0

  constructor(options: WriteQueuesOptions) {
    this.#options = options
    this.#isMember = options.member !== undefined
  }

  /** Sends a write after the earlier ones of its queue. The caller may reuse `frame` afterwards. */
  submit(frame: RequestFrame, handler: WriteHandler, combiner: Combiner): void {
    const id = this.#idOf(frame, handler.signal)
    let queue = this.#queues.get(id)
    if (queue === undefined) {
      queue = new Queue(id)
      this.#queues.set(id, queue)
      return this.#sendAlone(queue, frame, handler)
    }
    if (!this.#budget.admits(frame.bytes)) {
      const message = `Cannot accept the write: ${this.#budget.bytes} bytes already wait for earlier writes; try again`
      return handler.onResult(new SunwiseError('OVERLOADED', message), 0)
    }
    const copy = new RequestFrame().copy(frame)
    const deadlineMs = frame.deadlineMs(this.#options.clock.monotonicMs())
    this.#budget.reserve(copy.capacity)
    this.#contended.add(queue)
    queue.waiting.push({ frame: copy, handler, deadlineMs, combiner: combiner.takes(frame) ? combiner : undefined })
  }

  /** On a single node: whether the key of a write has a queue, which the write must not overtake. */
  has(frame: RequestFrame): boolean {
    return this.#queues.size > 0 && this.#queues.has(this.#idOf(frame, undefined))
  }

  /** On a single node: sends the waiting writes of a key now, so that the shard gets them before a read. */
  flush(bucketId: number, key: Uint8Array): void {
    if (this.#contended.size === 0) return
    const frame = new RequestFrame().create(FrameKind.read, bucketId, key, 0)
    const queue = this.#queues.get(this.#idOf(frame, undefined))
    frame.release()
    while (queue !== undefined && queue.waiting.length > 0) {
      // The parts of a combined write may be sent again, and would then follow the read.
      queue.waiting[0]!.combiner = undefined
      this.#sendNext(queue)
    }
  }

  /** Fails the waiting writes whose clients have stopped waiting. */
  tick(): void {
    if (this.#contended.size === 0) return
    const nowMs = this.#options.clock.monotonicMs()
    for (const queue of [...this.#contended]) {
      const abandoned = queue.waiting.filter((write) => isAbandoned(write, nowMs))
      if (abandoned.length > 0) queue.waiting = queue.waiting.filter((write) => !isAbandoned(write, nowMs))
      for (const write of abandoned) this.#drop(write)
    }
  }

  /** Fails all waiting writes, because the store is closing. */
  close(): void {
    const error = new SunwiseError('CLOSED', 'The store closed before the write started', { outcome: 'none' })
    for (const { waiting } of this.#contended) for (const write of waiting.splice(0)) this.#respond(write, error)
  }

  #idOf(frame: RequestFrame, signal: ClientSignal | undefined): number {
    const hash = this.#options.localShards.hashOf(frame)
    if (!this.#isMember) return hash
    let connection = signal === undefined ? 0 : this.#connections.get(signal)
    if (connection === undefined) {
      connection = ++this.#lastConnection
      this.#connections.set(signal!, connection)
    }
    // A strong delete must not fail together with a put for which the replicas have no space.
    const needs = frame.level | (frame.durability << 4) | (frame.has(RequestFlag.mayGrow) ? 64 : 0)
    return hash ^ connection ^ (needs << 24)
  }

  readonly #ended = (queue: Queue): void => {
    if (--queue.inFlight > 0 || queue.isSending) return
    queue.isSending = true
    // A shard keeps the order of its requests. So on a single node, a write that leaves alone need
    // not delay the next. A combined one must, because its parts may have to be sent again.
    for (let mayFollow = false; queue.waiting.length > 0 && (queue.inFlight === 0 || mayFollow); )
      mayFollow = this.#sendNext(queue) <= 1 && !this.#isMember
    queue.isSending = false
    if (queue.inFlight > 0) return
    this.#queues.delete(queue.id)
    if (this.#contended.size > 0) this.#contended.delete(queue)
  }

  /** Sends the first waiting writes as one request, and returns their number. */
  #sendNext(queue: Queue): number {
    const nowMs = this.#options.clock.monotonicMs()
    const first = queue.waiting[0]!
    if (isAbandoned(first, nowMs)) {
      this.#drop(queue.waiting.shift()!)
      return 0
    }
    const writes = queue.waiting.splice(0, this.#countCombinable(queue.waiting, nowMs))
    if (writes.length > 1) this.#sendCombined(queue, writes)
    else {
      this.#sendAlone(queue, first.frame, first.handler)
      this.#release(first)
    }
    return writes.length
  }

  #countCombinable(waiting: readonly Waiting[], nowMs: number): number {
    const first = waiting[0]!
    if (first.combiner === undefined) return 1
    let { bytes } = first.frame
    let earliestMs = first.deadlineMs
    let latestMs = earliestMs
    let count = 1
    for (; count < Math.min(waiting.length, BucketLimits.combinedWritesMax); count++) {
      const write = waiting[count]!
      bytes += write.frame.bytes
      earliestMs = Math.min(earliestMs, write.deadlineMs)
      latestMs = Math.max(latestMs, write.deadlineMs)
      if (bytes > combinedBytesMax || latestMs - earliestMs > lostTimeShare * (latestMs - nowMs)) break
      if (write.combiner !== first.combiner || !areAlike(first.frame, write.frame) || isAbandoned(write, nowMs)) break
      if (this.#isMember && write.handler.signal !== first.handler.signal) break
      if (first.combiner.mayJoin?.(first.frame, write.frame) === false) break
    }
    return count
  }

  #sendAlone(queue: Queue, frame: RequestFrame, handler: Handler): void {
    queue.inFlight++
    queue.latest = undefined
    this.#options.service.submit(frame, new SingleWrite(handler, queue, this.#ended), 0)
  }

  #sendCombined(queue: Queue, writes: readonly Waiting[]): void {
    const { combiner, handler } = writes[0]!
    const frame = combiner!.combine(writes.map(({ frame }) => frame))
    frame.deadline = Math.min(...writes.map(({ deadlineMs }) => deadlineMs))
    const onResult = (result: ResponseFrame | SunwiseError): void => {
      try {
        if (result instanceof ResponseFrame) this.#respondToEach(writes, result)
        else this.#onFailure(queue, writes, result)
      } finally {
        this.#ended(queue)
      }
    }
    queue.inFlight++
    queue.latest = writes
    this.#options.service.submit(frame, { onResult, isAborted: () => handler.signal?.aborted === true }, 0)
    frame.release()
  }

  #respondToEach(writes: readonly Waiting[], result: ResponseFrame): void {
    // A handler may start a request that reuses the memory of `result`.
    const whole = new ResponseFrame().copy(result)
    const frames = writes.map(({ frame }) => frame)
    const combiner = writes[0]!.combiner!
    const bodies = combiner.split(whole, frames)
    const flags = frames.map((frame, index) => combiner.flagsOf?.(whole, frame, frames[index - 1]) ?? whole.flags)
    const part = new ResponseFrame()
    for (const [index, write] of writes.entries()) {
      part.createLike(whole, bodies[index]!).flags = flags[index]!
      this.#respond(write, part)
    }
    part.release()
    whole.release()
  }

  #onFailure(queue: Queue, writes: readonly Waiting[], error: SunwiseError): void {
    const { code, outcome } = error
    const isTooLarge = lacksCapacity(code) || code === 'VERSION_SET_TOO_LARGE' || code === 'VALUE_TOO_LARGE'
    // Some parts may fit, such as deletes. So each tries alone, unless later writes have left already.
    if (isTooLarge && outcome === 'none' && queue.latest === writes) {
      for (const write of writes) write.combiner = undefined
      queue.waiting.unshift(...writes)
      return
    }
    // `partial` would say that each part has taken effect, but some may have been refused or replaced.
    const shared = outcome === 'partial' ? withOutcome(error, 'unknown') : error
    for (const write of writes) this.#respond(write, shared)
  }

  #drop(write: Waiting): void {
    const { signal } = write.handler
    this.#respond(write, signal?.aborted === true || signal?.lateStamps?.isClosed === true ? clientGone() : tooLate())
  }

  #respond(write: Waiting, result: ResponseFrame | SunwiseError): void {
    this.#release(write)
    write.handler.onResult(result, 0)
  }

  #release({ frame }: Waiting): void {
    this.#budget.release(frame.capacity)
    frame.release()
  }
}

/** Such a write must not start, because its client may have written the key again. */
const isAbandoned = ({ deadlineMs, handler }: Waiting, nowMs: number): boolean =>
  deadlineMs <= nowMs || handler.signal?.aborted === true || handler.isAborted?.(0) === true

/** Whether one header serves both writes. */
function areAlike(a: RequestFrame, b: RequestFrame): boolean {
  return (
    a.bucketId === b.bucketId &&
    a.level === b.level &&
    a.durability === b.durability &&
    a.user === b.user &&
    a.settingsHash === b.settingsHash &&
    isSameBytes(a.key, b.key)
  )
}
