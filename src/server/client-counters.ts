/**
 * Counts the connections and requests of clients, in the same terms for every protocol. Each thread
 * has one block of shared memory per protocol, and is its only writer. Counting allocates nothing.
 * A request for a bucket also goes to the block's `LoadRecorder`.
 *
 * A block holds 64-bit floats:
 *
 *     `Counter`      one value each
 *     requests       by operation and result
 *     in batches     by operation and result
 *     durations      by operation: the count of each bucket (not cumulative), then the sum in ms
 *     refusals       by reason
 *     errors         by the number of their code
 *
 * A reader may see a count that is slightly old. On 64-bit machines it never sees a half-written
 * one.
 */

import { assert } from '../base/assert.ts'
import { type ErrorCode, ErrorTable, errorNumberOf, type SunwiseError } from '../base/errors.ts'
import { type RefusalKind, type RefusalReason, refusalReasons } from '../cluster/refusals.ts'
import { ConfigDefaults } from '../config.ts'
import type { DataOperationResult } from '../model/requests.ts'
import { writeKindNames } from '../model/write-kinds.ts'
import { performance } from '../os/real-time.ts'
import { BucketColumn, type CountedResult, durationBoundsMs, results } from './load/bucket-counters.ts'
import { loadRecorderBytes, type RecordedRequest } from './load/load-format.ts'
import { LoadRecorder } from './load/load-recorder.ts'

/** The protocol name under which the calls of an application that embeds the store are counted. */
export const embeddedProtocol = 'embedded'

/** The blocks of a node: one for each protocol, for each thread. */
export type CounterMemory = {
  readonly buffer: SharedArrayBuffer
  /** The memory of each block's `LoadRecorder`. */
  readonly loadBuffer: SharedArrayBuffer
  /** A request that takes at least this long is slow. */
  readonly slowRequestMs: number
  readonly protocols: readonly string[]
  readonly threads: number
  /** Degraded reads and writes of all protocols. The routers of all threads add to them. */
  readonly degraded: BigUint64Array
}

export const degradedOperations = ['read', 'write'] as const
export type DegradedOperation = (typeof degradedOperations)[number]

/** What a request does. `other` is every request that is not for keys, such as a health check. */
export const operationNames = ['get', ...writeKindNames, 'list', 'batch', 'transaction', 'other'] as const
export type CountedOperation = (typeof operationNames)[number]
export const Operation = Object.fromEntries(operationNames.map((name, index) => [name, index])) as Readonly<
  Record<CountedOperation, number>
>

export const Counter = {
  connections: 0,
  connectionsAccepted: 1,
  connectionsDropped: 2,
  malformed: 3,
  requestBytes: 4,
  responseBytes: 5,
  abandoned: 6,
  authFailures: 7,
  handedOver: 8,
  /** Threads that serve the protocol. */
  threads: 9,
  watchers: 10,
  slow: 11,
} as const

const boundsMs = Float64Array.from(durationBoundsMs)

const resultCount = results.length
const requestsAt = Object.keys(Counter).length
const inBatchesAt = requestsAt + operationNames.length * resultCount
const durationsAt = inBatchesAt + operationNames.length * resultCount
const sumOffset = boundsMs.length + 1
const durationStride = sumOffset + 1
const refusalsAt = durationsAt + operationNames.length * durationStride
const errorsAt = refusalsAt + refusalReasons.length
/** A block fills whole cache lines of 128 bytes, which avoids false sharing between threads. */
const blockLength = 16 * Math.ceil((errorsAt + Object.keys(ErrorTable).length + 1) / 16)

/**
 * Only one in this many calls is timed. With an even number, an application that alternates `get`
 * and `put` would have only one of the two timed. So the number is prime.
 */
const callsPerTimedCall = 17

/** Returns the index in `results`. Every error has a status, whatever the protocol. */
function resultOf(status: number): number {
  if (status < 400) return 0
  return status < 500 ? 1 : 2
}

/**
 * Returns whether the error of a write counts as the refusal `dropped`: the store has aborted the
 * write, or asks a client that has gone to send it again.
 */
export const isDropError = ({ code, outcome }: Pick<SunwiseError, 'code' | 'outcome'>, isGone: boolean): boolean =>
  code === 'ABORTED' || (isGone && outcome === 'none' && ErrorTable[code].retryable)

export function createCounterMemory(
  protocols: readonly string[],
  threads: number,
  slowRequestMs: number = ConfigDefaults.slowRequestMs,
): CounterMemory {
  const degraded = new BigUint64Array(new SharedArrayBuffer(8 * degradedOperations.length))
  const blocks = threads * protocols.length
  const buffer = new SharedArrayBuffer(blocks * blockLength * 8)
  // The system provides only the pages that are used: those of the served protocols and the active
  // buckets.
  const loadBuffer = new SharedArrayBuffer(blocks * loadRecorderBytes)
  return { buffer, loadBuffer, slowRequestMs, protocols, threads, degraded }
}

export function countDegraded({ degraded }: CounterMemory, operation: DegradedOperation): void {
  Atomics.add(degraded, degradedOperations.indexOf(operation), 1n)
}

export function degradedCountOf({ degraded }: CounterMemory, operation: DegradedOperation): number {
  return Number(Atomics.load(degraded, degradedOperations.indexOf(operation)))
}

function blockOf({ buffer, protocols }: CounterMemory, protocol: string, thread: number): Float64Array {
  assert(protocols.includes(protocol), 'The protocol must have counters')
  const block = thread * protocols.length + protocols.indexOf(protocol)
  return new Float64Array(buffer, block * blockLength * 8, blockLength)
}

function recorderOf({ loadBuffer, protocols }: CounterMemory, protocol: string, thread: number): LoadRecorder {
  return new LoadRecorder(loadBuffer, (thread * protocols.length + protocols.indexOf(protocol)) * loadRecorderBytes)
}

/** The node thread's view of what all threads have recorded. */
export type LoadRecorders = {
  inUse(): LoadRecorder[]
  /** Returns the number of slow requests so far, including those that were not recorded. */
  slowCount(): number
}

export function loadRecordersOf(memory: CounterMemory): LoadRecorders {
  const blocks = memory.protocols.flatMap((protocol) =>
    Array.from({ length: memory.threads }, (_, thread) => ({
      values: blockOf(memory, protocol, thread),
      recorder: recorderOf(memory, protocol, thread),
    })),
  )
  return {
    inUse: () => blocks.flatMap(({ values, recorder }) => (values[Counter.threads] === 0 ? [] : recorder)),
    slowCount: () => blocks.reduce((sum, { values }) => sum + values[Counter.slow]!, 0),
  }
}

/** Writes the counters of one protocol in one thread. */
export class ClientCounters {
  readonly #values: Float64Array
  readonly #load: LoadRecorder
  readonly #slowRequestMs: number
  #untimedCalls = 0
  /** Returns the counts of the protocol in all threads. */
  readonly totals: () => ClientTotals

  /** Continues the counts of a crashed thread with the same number. */
  constructor(memory: CounterMemory, protocol: string, thread = 0) {
    this.#values = blockOf(memory, protocol, thread)
    this.#load = recorderOf(memory, protocol, thread)
    this.#slowRequestMs = memory.slowRequestMs
    this.#values[Counter.threads] = 1
    // These two count what is open now. The connections and watchers of a crashed thread are gone.
    this.#values[Counter.connections] = this.#values[Counter.watchers] = 0
    this.totals = () => new ClientTotals(memory, protocol)
  }

  /** Changes a `Counter`. */
  add(counter: number, amount = 1): void {
    this.#values[counter]! += amount
  }

  /**
   * Counts a completed request. `durationMs` is the time from its arrival until the whole response
   * was handed to the socket, or -1 if it was not timed. `bytes` is the size of the request and its
   * response, which the caller adds to the `Counter`s itself.
   */
  request(operation: number, status: number, durationMs: number, bytes: number, request: RecordedRequest): void {
    const result = resultOf(status)
    this.#values[requestsAt + operation * resultCount + result]! += 1
    const durationIndex = durationMs < 0 ? -1 : this.#time(operation, durationMs)
    const { bucket } = request
    if (bucket === undefined) return
    this.#load.buckets.count(bucket.id, BucketColumn.requests + result, durationIndex, durationMs)
    if (request.isRefused !== true) this.#load.sample(request, bytes)
    if (durationMs < 0 || durationMs + request.extraMs < this.#slowRequestMs) return
    this.add(Counter.slow)
    this.#load.recordSlow(request, operationNames[operation]!, bytes, durationMs + request.extraMs)
  }

  /** Counts an error response with this code. All codes of the table have a number, and any other counts under 0. */
  error(code: ErrorCode): void {
    this.add(errorsAt + (errorNumberOf.get(code) ?? 0))
  }

  /** Counts requests that the operator must learn of. Call it only for a client that has logged in. */
  refusal(kind: RefusalKind, count = 1): void {
    this.add(refusalsAt + refusalReasons.indexOf(kind.reason), count)
    this.#load.refusals.add(kind, count)
  }

  /** Counts the operations within a batch. */
  batch(bucketId: number, outcomes: readonly DataOperationResult[]): void {
    for (const outcome of outcomes) {
      const operation = Operation[outcome.op]
      const result = 'error' in outcome ? resultOf(outcome.error.status) : 0
      this.add(inBatchesAt + operation * resultCount + result)
      this.#load.buckets.count(bucketId, BucketColumn.inBatches + result)
    }
  }

  /**
   * Returns the `startedAtMs` for `call`. It is 0 for most calls, which are then not timed: reading
   * the clock twice would be a large part of an embedded read.
   */
  beginCall(): number {
    if (this.#untimedCalls-- > 0) return 0
    this.#untimedCalls = callsPerTimedCall - 1
    return performance.now()
  }

  /** Makes `beginCall` time the next call. Called regularly, so that rare calls have durations too. */
  timeNextCall(): void {
    this.#untimedCalls = 0
  }

  /** Counts a completed call of an application. */
  call(
    operation: number,
    error: SunwiseError | undefined,
    startedAtMs: number,
    bytes: number,
    request: RecordedRequest,
  ): void {
    if (error !== undefined) this.error(error.code)
    const durationMs = startedAtMs === 0 ? -1 : performance.now() - startedAtMs
    this.request(operation, error === undefined ? 200 : error.status, durationMs, bytes, request)
  }

  /** Returns the index of the duration's bucket. */
  #time(operation: number, durationMs: number): number {
    const values = this.#values
    const at = durationsAt + operation * durationStride
    let bucket = 0
    while (bucket < boundsMs.length && durationMs > boundsMs[bucket]!) bucket++
    values[at + bucket]! += 1
    values[at + sumOffset]! += durationMs
    return bucket
  }
}

/** The counts of one protocol at one moment, summed over all threads. */
export class ClientTotals {
  readonly protocol: string
  readonly #values = new Float64Array(blockLength)

  /** Returns the totals of the protocols that the node serves. */
  static ofServed(memory: CounterMemory): ClientTotals[] {
    const all = memory.protocols.map((protocol) => new ClientTotals(memory, protocol))
    return all.filter((totals) => totals.of(Counter.threads) > 0)
  }

  constructor(memory: CounterMemory, protocol: string) {
    this.protocol = protocol
    for (let thread = 0; thread < memory.threads; thread++) {
      const block = blockOf(memory, protocol, thread)
      for (let index = 0; index < blockLength; index++) this.#values[index]! += block[index]!
    }
  }

  /** Returns the value of a `Counter`. */
  of(counter: number): number {
    return this.#values[counter]!
  }

  requests(operation: CountedOperation, result: CountedResult): number {
    return this.of(requestsAt + Operation[operation] * resultCount + results.indexOf(result))
  }

  inBatches(operation: CountedOperation, result: CountedResult): number {
    return this.of(inBatchesAt + Operation[operation] * resultCount + results.indexOf(result))
  }

  refusals(reason: RefusalReason): number {
    return this.of(refusalsAt + refusalReasons.indexOf(reason))
  }

  errors(code: ErrorCode): number {
    return this.of(errorsAt + errorNumberOf.get(code)!)
  }

  /** `counts` has one number per bucket of `durationBoundsMs`, and one for longer times. */
  durations(operation: CountedOperation): { readonly counts: Float64Array; readonly sumMs: number } {
    const at = durationsAt + Operation[operation] * durationStride
    return { counts: this.#values.subarray(at, at + sumOffset), sumMs: this.of(at + sumOffset) }
  }
}
