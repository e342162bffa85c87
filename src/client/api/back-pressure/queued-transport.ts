/**
 * Adds back-pressure to the transport of a bucket, in the library and the client alike. A request
 * is sent at once if its window has space, and otherwise waits in a queue (call-queue.ts). A
 * waiting request has copies of its key, value and options, because the application may reuse them.
 */

import type { SunwiseError } from '../../../base/errors.ts'
import { pooledCopyOf } from '../../../base/memory/byte-pool.ts'
import type { MaybePromise } from '../maybe-async.ts'
import type { FoundValues, TransportWriteResponse } from '../results.ts'
import type { BatchOptions, CallOptions, GetOptions, Key } from '../store.ts'
import { ownKeyOf } from '../to-bytes.ts'
import {
  type Committed,
  isReadOnly,
  type OperationOrCheck,
  type OperationResult,
  type Page,
  type PageRequest,
  type Presence,
  StoreOperation,
  type StreamEvent,
  type TransactionRequest,
  type Transport,
  type WatchRequest,
  type WriteKind,
  type WriteRequest,
} from '../transport.ts'
import type { CallQueue } from './call-queue.ts'
import type { LevelQueues, Levels, StoreQueues } from './store-queues.ts'
import type { RequestLimits } from './time-limit.ts'
import type { Subject } from './waiting-call.ts'

/** A value of this size costs a store about as much as one more operation. */
const bytesPerOperation = 4096
/** A page of a list costs at least as much as this many operations. */
const pageCost = 4

/** The requests of a call that reads, runs the application's function, and writes. They use the window of writes. */
export type CallSteps = {
  /**
   * If the request for `operations` has to wait, as when the functions of many calls return
   * together, calls `send` in its turn. Otherwise returns undefined, and the caller may send at once.
   */
  defer<Result>(
    limits: CallOptions,
    operations: readonly OperationOrCheck[],
    send: () => Promise<Result>,
  ): Promise<Result> | undefined
  read<Result>(subject: Subject, send: (transport: Transport) => Promise<Result>): Promise<Result>
  write<Result>(
    operations: readonly OperationOrCheck[],
    send: (transport: Transport) => Promise<Result>,
  ): Promise<Result>
}

export class QueuedTransport implements Transport {
  readonly #transport: Transport
  readonly #store: StoreQueues
  readonly #name: string
  /** The time limit of calls that have none. If it is undefined too, they may wait longer: see time-limit.ts. */
  readonly timeoutMs: number | undefined
  /** See own-queues.ts. */
  readonly isUrgent: boolean
  /** Whether this transport serves one call of `keepOpen`, which has begun before any `close`. */
  #isAdmitted = false

  /** Transports with the same `name` share their queues. */
  constructor(
    transport: Transport,
    store: StoreQueues,
    name: string,
    timeoutMs: number | undefined,
    isUrgent: boolean,
  ) {
    this.isUrgent = isUrgent
    this.#transport = transport
    this.#store = store
    this.#name = name
    this.timeoutMs = timeoutMs
  }

  get<Result>(key: Key, request: GetOptions, resultOf: (found: FoundValues, key: Key) => Result): Promise<Result> {
    const { gets } = this.#queuesFor(request)
    if (gets.isBlocked) return this.#getInTurn(gets, key, request, resultOf)
    const result = this.#transport.get(key, request, resultOf)
    // An embedded store reads its memory before `get` returns, so most of its reads are never in flight.
    // Unlike `isPromise`, a test in this place tells V8 the class of the entry, which it then resolves faster.
    if (result === undefined) return Promise.resolve(result)
    if ((result as Promise<Result>).then === undefined) return Promise.resolve(result)
    return gets.track(result as Promise<Result>, key, 1, this.#limitOf(request))
  }

  /** Not part of `get`, because the closure would make every call allocate its variables. */
  #getInTurn<Result>(
    gets: CallQueue,
    key: Key,
    request: GetOptions,
    resultOf: (found: FoundValues, key: Key) => Result,
  ): Promise<Result> {
    return this.#wait(gets, request, key, 1, sizeOf(key), (own) =>
      Promise.resolve(this.#transport.get(key, own, resultOf)),
    )
  }

  has(key: Key, request: GetOptions): Promise<Presence> {
    const { gets } = this.#queuesFor(request)
    if (gets.isBlocked) return this.#wait(gets, request, key, 1, sizeOf(key), (own) => this.#transport.has(key, own))
    return gets.track(this.#transport.has(key, request), key, 1, this.#limitOf(request))
  }

  write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: TransportWriteResponse) => Result,
  ): Promise<Result> {
    const { writes } = this.#queuesFor(request)
    const valueBytes = value?.length ?? 0
    const cost = costOf(1, valueBytes)
    if (!writes.isBlocked) {
      return writes.track(this.#transport.write(op, key, value, request, resultOf), key, cost, this.#limitOf(request))
    }
    // A write that is shed needs no copies.
    const shed = writes.shed(this.#limitOf(request), request.signal)
    if (shed !== undefined) return shed
    const ownKey = ownKeyOf(key)
    const ownValue = value && pooledCopyOf(value)
    return this.#wait(writes, request, ownKey, cost, ownKey.length + valueBytes, (own) =>
      this.#transport.write(op, ownKey, ownValue, own, resultOf),
    )
  }

  batch(operations: readonly StoreOperation[], request: BatchOptions): Promise<readonly OperationResult[]> {
    return this.#sendMany(operations, request, (sent, own) => this.#transport.batch(sent, own), failureOfBatch)
  }

  transaction(operations: readonly OperationOrCheck[], request: TransactionRequest): Promise<Committed> {
    return this.#sendMany(operations, request, (sent, own) => this.#transport.transaction(sent, own))
  }

  list(request: PageRequest): Promise<Page> {
    const { scans } = this.#queuesFor(request)
    if (!scans.isBlocked) return scans.track(this.#transport.list(request), undefined, pageCost, this.#limitOf(request))
    return this.#wait(scans, request, undefined, pageCost, request.prefix?.length ?? 0, (own) =>
      this.#transport.list(own),
    )
  }

  /**
   * Returns `list` for a call whose requests share a time limit. Only its first request waits. Each
   * further one takes the place in the window that the one before it has left.
   */
  listInOneTurn(): Transport['list'] {
    let first: PageRequest | undefined
    return (request) => {
      const { scans } = this.#queuesFor(request)
      if (first !== undefined)
        return scans.track(this.#transport.list(request), undefined, pageCost, this.#limitOf(first))
      first = request
      return this.list(request)
    }
  }

  /** A watch never waits. */
  watch(request: WatchRequest): AsyncIterable<StreamEvent> {
    return this.#transport.watch(request)
  }

  /** Runs a call of several steps, with a transport that still takes its requests while the store closes. */
  keepOpen<Result>(run: (transport: QueuedTransport) => MaybePromise<Result>): Promise<Result> {
    const own = new QueuedTransport(this.#transport, this.#store, this.#name, this.timeoutMs, this.isUrgent)
    own.#isAdmitted = true
    return this.#store.keepOpen(() => run(own))
  }

  /** Runs a call of `update` or `resolve` in its turn among the writes. */
  update<Result>(key: Key, limits: CallOptions & Levels, run: (steps: CallSteps) => Promise<Result>): Promise<Result> {
    const { writes } = this.#queuesFor(limits)
    const start = (): Promise<Result> => this.#runSteps(writes, key, limits, run)
    if (!writes.isBlocked) return start()
    return writes.wait({ timeoutMs: this.#limitOf(limits), signal: limits.signal }, key, sizeOf(key), start)
  }

  /** Runs a call whose keys are not known yet. It starts at once, and its first request waits for its turn. */
  inSteps<Result>(limits: CallOptions, run: (steps: CallSteps) => Promise<Result>): Promise<Result> {
    return this.#runSteps(this.#queuesFor(limits).writes, undefined, limits, run)
  }

  /**
   * Only the requests of such a call use the window. Its function does not, because that may wait
   * for other calls of this queue. A call with a `key` has had its turn already.
   */
  async #runSteps<Result>(
    writes: CallQueue,
    key: Key | undefined,
    limits: CallOptions,
    run: (steps: CallSteps) => Promise<Result>,
  ): Promise<Result> {
    const timeoutMs = this.#limitOf(limits)
    const bytes = key === undefined ? 0 : sizeOf(key)
    let hasHadTurn = key !== undefined
    // It may now wait for other calls that change its keys.
    this.#store.reserve(bytes)
    this.#store.longCalls++
    try {
      return await run({
        defer: (left, operations, send) => {
          const hasBegun = hasHadTurn
          hasHadTurn = true
          if (!(hasBegun ? writes.isOverfull : writes.isBlocked)) return undefined
          return writes.wait(left, hasBegun ? undefined : operations, sizeOfOperations(operations), send, hasBegun)
        },
        read: (subject, send) => writes.trackUntimed(send(this.#transport), subject),
        write: (sent, send) =>
          writes.track(send(this.#transport), sent, costOf(sent.length, sizeOfOperations(sent)), timeoutMs),
      })
    } finally {
      this.#store.release(bytes)
      this.#store.longCalls--
    }
  }

  #queuesFor(request: CallOptions & Levels): LevelQueues {
    if (!this.#isAdmitted) this.#store.checkOpen()
    return this.#store.of(this.#name, this.isUrgent, request, this.#limitOf(request))
  }

  #limitOf(request: CallOptions): number | undefined {
    return request.timeoutMs ?? this.timeoutMs
  }

  #sendMany<Op extends OperationOrCheck['op'], Request extends CallOptions, Result>(
    operations: readonly StoreOperation<Op>[],
    request: Request,
    send: (operations: readonly StoreOperation<Op>[], request: Request) => Promise<Result>,
    failureOf?: (result: Result) => SunwiseError | undefined,
  ): Promise<Result> {
    const { scans, writes } = this.#queuesFor(request)
    const queue = isReadOnly(operations) ? scans : writes
    const bytes = sizeOfOperations(operations)
    const cost = costOf(Math.max(1, operations.length), bytes)
    if (!queue.isBlocked)
      return queue.track(send(operations, request), operations, cost, this.#limitOf(request), failureOf)
    const copies = operations.map(
      ({ op, key, value, write }) => new StoreOperation(op, key, value && pooledCopyOf(value), write),
    )
    return this.#wait(queue, request, copies, cost, bytes, (own) => send(copies, own), failureOf)
  }

  /** Sends a request in its turn, with the time that it has left. */
  #wait<Request extends RequestLimits, Result>(
    queue: CallQueue,
    request: Request,
    subject: Subject,
    cost: number,
    bytes: number,
    send: (request: Request) => Promise<Result>,
    failureOf?: (result: Result) => SunwiseError | undefined,
  ): Promise<Result> {
    const limitMs = this.#limitOf(request)
    const own = { ...request, timeoutMs: limitMs, defaultMs: request.defaultMs }
    return queue.wait(own, subject, bytes, (left) => {
      own.timeoutMs = left.timeoutMs
      own.defaultMs = left.defaultMs && Math.min(left.defaultMs, own.defaultMs ?? left.defaultMs)
      return queue.track(send(own), subject, cost, limitMs, failureOf)
    })
  }
}

const costOf = (operations: number, bytes: number): number => operations + Math.floor(bytes / bytesPerOperation)

const sizeOf = (key: Key): number => (typeof key === 'string' ? key.length : key.byteLength)

/** The memory of an operation of a batch, without its key and value. */
const operationBytes = 256

function sizeOfOperations(operations: readonly OperationOrCheck[]): number {
  let bytes = 0
  for (const { key, value } of operations) bytes += operationBytes + key.length + (value?.length ?? 0)
  return bytes
}

/** Returns an error if the store has served none of the operations. */
function failureOfBatch(results: readonly OperationResult[]): SunwiseError | undefined {
  let failure: SunwiseError | undefined
  for (const result of results) {
    if (!('error' in result) || result.error.status < 500) return undefined
    failure = result.error
  }
  return failure
}
