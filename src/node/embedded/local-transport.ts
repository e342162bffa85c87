/** Passes the requests of a bucket to the router of this thread. */

import { type Outcome, refusalReasonOf, SunwiseError } from '../../base/errors.ts'
import { addAbortListener, removeAbortListener } from '../../client/api/abort-listeners.ts'
import type { RequestLimits } from '../../client/api/back-pressure/time-limit.ts'
import type { MaybePromise } from '../../client/api/maybe-async.ts'
import { isTimeout } from '../../client/api/option-checks.ts'
import type { FoundValues, TransportWriteResponse } from '../../client/api/results.ts'
import type { BatchOptions, GetOptions, Key } from '../../client/api/store.ts'
import { keyToOwnBytes } from '../../client/api/to-bytes.ts'
import { type CallTrace, recordAttempts } from '../../client/api/tracing.ts'
import {
  type Committed,
  isReadOnly,
  noOptions,
  type OperationOrCheck,
  type OperationResult,
  type Page,
  type PageRequest,
  type Presence,
  type StoreOperation,
  type StreamEvent,
  type TransactionRequest,
  type Transport,
  type WatchRequest,
  type WriteKind,
  type WriteRequest,
} from '../../client/api/transport.ts'
import { checkQuorum } from '../../cluster/quorum.ts'
import { isBucketName } from '../../model/names.ts'
import type { CallOption, WithAll } from '../../model/request-options.ts'
import type {
  BatchRequestOptions,
  Callback,
  DataOperation,
  DataOperationResult,
  ListPage,
  ReadOptions,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
  WriteRequestOptions,
} from '../../model/requests.ts'
import { clearTimeout, setImmediate, setTimeout } from '../../os/real-time.ts'
import { Operation as Counted, operationNames } from '../../server/client-counters.ts'
import { parseContext } from '../../server/http/parsing/request-fields.ts'
import { borrowedKeyBytes } from './borrowed-key.ts'
import type { EmbeddedStore } from './embedded-store.ts'
import { GetCall } from './get-call.ts'
import { libraryErrorOf } from './library-errors.ts'
import { LocalWatch } from './local-watch.ts'
import type { CallOperation } from './recorded-call.ts'

/**
 * The router often responds at once to a transaction that only reads. So one response in this many
 * waits for the event loop, or an application that polls would never run its timers.
 */
const transactionsPerYield = 64
let transactions = 0

export class LocalTransport implements Transport {
  readonly embedded: EmbeddedStore
  readonly #name: string
  readonly #trace: CallTrace | undefined
  /** The bucket's row in version `#foundVersion` of the bucket table. */
  #found: ResolvedBucket | undefined
  #foundVersion = -1
  /** A read that has ended within `get`, and that the next one reuses. */
  #idleGet: GetCall | undefined

  constructor(embedded: EmbeddedStore, name: string, trace?: CallTrace) {
    this.embedded = embedded
    this.#name = name
    this.#trace = trace
  }

  get<Result>(
    key: Key,
    request: GetOptions & RequestLimits,
    resultOf: (found: FoundValues, key: Key) => Result,
  ): MaybePromise<Result> {
    const options =
      request === noOptions ? noOptions : ({ r: request.r, timeoutMs: timeoutOf(request) } satisfies ReadCopy)
    const bucket = this.#beginRequest()
    const { embedded } = this
    const read = this.#idleGet ?? new GetCall(embedded)
    this.#idleGet = undefined
    const bytes = borrowedKeyBytes(key)
    read.begin(bucket, bytes)
    const done = request === noOptions ? read.done : this.#limited(request, 'none', read.done)
    embedded.parts.router.get(bucket, bytes, options, done)
    const found = read.takeFound()
    if (found === undefined) return read.promise(key, resultOf)
    this.#idleGet = read
    return resultOf(found, key)
  }

  has(key: Key, request: GetOptions): Promise<Presence> {
    return Promise.resolve(this.get(key, request, presenceIn))
  }

  write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: TransportWriteResponse) => Result,
  ): Promise<Result> {
    return new Promise((resolve, reject) => {
      const timeoutSignal = timeoutSignalOf(request)
      const options = writeOptionsOf(request, timeoutSignal)
      const bucket = this.#beginRequest()
      const write = { op, key: keyToOwnBytes(key), value, options }
      const done = this.#settling(Counted[op], bucket, write, request, timeoutSignal, resultOf, resolve, reject)
      this.embedded.parts.router.mutate(bucket, write, done)
    })
  }

  batch(operations: readonly StoreOperation[], request: BatchOptions): Promise<readonly OperationResult[]> {
    return new Promise((resolve, reject) => {
      const { r, w, durability, signal } = request
      const converted = operations.map((operation) => new RouterOperation(operation) as DataOperation)
      const timeoutSignal = timeoutSignalOf(request)
      const options: BatchCopy = { r, w, durability, timeoutMs: timeoutOf(request), signal, timeoutSignal }
      const bucket = this.#beginRequest()
      checkQuorum('r', r, bucket)
      checkQuorum('w', w, bucket)
      const counted = (results: readonly DataOperationResult[]): readonly OperationResult[] => {
        this.embedded.counters.batch(bucket.id, results)
        for (const result of results) if ('error' in result) this.#countRefusal(Counted.batch, bucket, result.error)
        return results.map((result) => ('error' in result ? { error: libraryErrorOf(result.error) } : result))
      }
      const done = this.#settling(Counted.batch, bucket, converted, request, timeoutSignal, counted, resolve, reject)
      this.embedded.parts.router.batch(bucket, converted, options, done)
    })
  }

  transaction(operations: readonly OperationOrCheck[], request: TransactionRequest): Promise<Committed> {
    return new Promise((resolve, reject) => {
      const { signal, idempotencyKey } = request
      const timeoutSignal = timeoutSignalOf(request)
      const bucket = this.#beginRequest()
      const sent = operations.map((operation) => new RouterOperation(operation) as TransactOperation)
      const yields = isReadOnly(operations) && ++transactions % transactionsPerYield === 0
      const respond = yields ? (results: Committed) => void setImmediate(() => resolve(results)) : resolve
      const options: TransactionCopy = { timeoutMs: timeoutOf(request), signal, timeoutSignal, idempotencyKey }
      const done = this.#settling(Counted.transaction, bucket, sent, request, timeoutSignal, resultsOf, respond, reject)
      this.embedded.parts.router.transact(bucket, sent, options, done)
    })
  }

  list(request: PageRequest): Promise<Page> {
    return new Promise((resolve, reject) => {
      const { cursor, signal: _signal, defaultMs: _defaultMs, ...others } = request as PageRequest & RequestLimits
      const position = typeof cursor === 'string' ? Buffer.from(cursor, 'base64url') : cursor
      const options = { ...others, cursor: position, timeoutMs: timeoutOf(request) }
      const bucket = this.#beginRequest()
      const { counters, recordedCall, parts } = this.embedded
      const startedAtMs = counters.beginCall()
      const done: Callback<ListPage> = (error, page) => {
        recordedCall.ofList(bucket, { prefix: request.prefix, skippedKeys: page?.skippedKeys ?? 0 })
        counters.call(Counted.list, error, startedAtMs, 0, recordedCall)
        return page === undefined ? reject(libraryErrorOf(error)) : resolve(page)
      }
      parts.router.list(bucket, options, this.#limited(request, 'none', done))
    })
  }

  watch(request: WatchRequest): AsyncIterable<StreamEvent> {
    const bucket = this.#beginRequest()
    const { embedded } = this
    embedded.keepAlive()
    return new LocalWatch(request, (consumer) => embedded.runtime.watchers.watch(bucket, request, consumer))
  }

  /** Records a request in the trace, and returns its bucket. */
  #beginRequest(): ResolvedBucket {
    recordAttempts(this.#trace, this.embedded.info.nodeId)
    return this.bucket()
  }

  /** Returns the bucket's row. @throws SunwiseError if it has none, or the store is closed */
  bucket(): ResolvedBucket {
    const { failure, runtime } = this.embedded
    if (failure !== undefined) throw failure
    const { buckets } = runtime
    if (this.#found !== undefined && this.#foundVersion === buckets.version) return this.#found
    const bucket = buckets.find(this.#name)
    this.#found = bucket
    this.#foundVersion = buckets.version
    if (!isBucketName(this.#name)) throw new SunwiseError('BAD_BUCKET', `"${this.#name}" is not a valid bucket name`)
    if (bucket === undefined) throw buckets.missing(this.#name)
    return bucket
  }

  /** Returns a callback that counts the call and settles its promise. @throws ABORTED */
  #settling<Response, Result>(
    operation: number,
    bucket: ResolvedBucket,
    operations: CallOperation | readonly CallOperation[],
    limits: RequestLimits,
    timeoutSignal: TimeoutSignal | undefined,
    resultOf: (response: Response) => Result,
    resolve: (result: Result) => void,
    reject: (error: SunwiseError) => void,
  ): Callback<Response> {
    const { counters, recordedCall } = this.embedded
    const startedAtMs = counters.beginCall()
    const done: Callback<Response> = (error, response) => {
      if ('key' in operations) recordedCall.ofWrite(bucket, operations.key)
      else recordedCall.ofOperations(bucket, operations)
      const bytes = 'key' in operations ? addValueBytes(0, operations) : operations.reduce(addValueBytes, 0)
      counters.call(operation, error, startedAtMs, bytes, recordedCall)
      if (error === undefined) return resolve(resultOf(response!))
      this.#countRefusal(operation, bucket, error)
      reject(libraryErrorOf(error))
    }
    const outcome = !('key' in operations) && isReadOnly(operations) ? 'none' : 'unknown'
    return this.#limited(limits, outcome, done, timeoutSignal)
  }

  #countRefusal(operation: number, { name }: ResolvedBucket, error: SunwiseError): void {
    const reason = refusalReasonOf(error)
    if (reason === undefined) return
    this.embedded.counters.refusal({ reason, command: operationNames[operation]!, user: '', bucket: name })
  }

  /**
   * Wraps `done` so that it is also called when the signal aborts, or an explicit `timeoutMs` ends.
   *
   * For example, an application calls `put` with `timeoutMs: 100` and then blocks its thread for a
   * second. The router normally reports timeouts, with a more precise cause, but its clock does not
   * count that second. So a timer here fails the call with `outcome`, and sets `timeoutSignal` so
   * that the router starts no further write for it.
   *
   * @throws ABORTED
   */
  #limited<Response>(
    { timeoutMs, signal }: RequestLimits,
    outcome: Outcome,
    done: Callback<Response>,
    timeoutSignal?: TimeoutSignal,
  ): Callback<Response> {
    if (timeoutMs === undefined) return signal === undefined ? done : abortable(signal, outcome, done)
    const clock = this.embedded.runtime.applicationClock!
    const pausedMs = clock.pausedMsNow()
    let hasEnded = false
    const end: Callback<Response> = (error, response) => {
      hasEnded = true
      clearTimeout(timer)
      done(error, response)
    }
    const limited = signal === undefined ? end : abortable(signal, outcome, end)
    const check = (): void => {
      if (hasEnded || clock.pausedMsNow() === pausedMs) return
      const message = `The call did not finish within ${timeoutMs} ms, because the application has blocked its thread`
      if (timeoutSignal !== undefined) timeoutSignal.aborted = true
      limited(new SunwiseError('TIMEOUT', message, { outcome }), undefined)
    }
    const timer = setTimeout(() => setImmediate(check), isTimeout(timeoutMs) ? timeoutMs : 1).unref()
    return limited
  }
}

/** The ETag is computed only on demand. */
class FoundPresence implements Presence {
  readonly hasValue: boolean
  readonly receipt: Presence['receipt']
  readonly #found: FoundValues

  constructor(found: FoundValues) {
    this.hasValue = found.values.length > 0
    this.receipt = found.receipt
    this.#found = found
  }

  get etag(): string | undefined {
    return this.#found.etag
  }
}

const presenceIn = (found: FoundValues): Presence => new FoundPresence(found)

const timeoutOf = ({ timeoutMs, defaultMs }: RequestLimits): number | undefined => timeoutMs ?? defaultMs

type TimeoutSignal = { aborted: boolean }

const timeoutSignalOf = ({ timeoutMs }: RequestLimits): TimeoutSignal | undefined =>
  timeoutMs === undefined ? undefined : { aborted: false }

const addValueBytes = (sum: number, { value }: CallOperation): number => sum + (value?.length ?? 0)

const resultsOf = ({ results }: TransactionResponse): Committed => results

type ReadCopy = WithAll<ReadOptions, CallOption<'get'>, 'signal'>
type BatchCopy = WithAll<BatchRequestOptions, CallOption<'batch'>>
type TransactionCopy = WithAll<TransactRequestOptions, CallOption<'transaction'>>

function writeOptionsOf(request: WriteRequest, timeoutSignal?: TimeoutSignal): WriteRequestOptions {
  if (request === noOptions) return noOptions
  return {
    w: request.w,
    timeoutMs: timeoutOf(request),
    context: request.context === undefined ? undefined : parseContext(request.context),
    ifMatch: request.ifMatch,
    ifNoneMatch: request.ifNoneMatch,
    ttlMs: request.ttlMs,
    expiresAtMs: request.expiresAtMs,
    contentType: request.contentType,
    durability: request.durability,
    idempotencyKey: request.idempotencyKey,
    signal: request.signal,
    timeoutSignal,
  } satisfies WithAll<WriteRequestOptions, keyof WriteRequest>
}

/** A class instead of an object literal, for the reason given in summary-response.ts. */
class RouterOperation {
  readonly op: OperationOrCheck['op']
  readonly key: Uint8Array
  readonly value: Uint8Array | undefined
  readonly options: WriteRequestOptions | undefined

  constructor({ op, key, value, write }: OperationOrCheck) {
    this.op = op
    this.key = keyToOwnBytes(key)
    this.value = value
    this.options = op === 'get' ? undefined : writeOptionsOf(write)
  }
}

/** Also calls `done` when `signal` aborts, with `lateOutcome`. @throws ABORTED if it has aborted already */
function abortable<Response>(signal: AbortSignal, lateOutcome: Outcome, done: Callback<Response>): Callback<Response> {
  const aborted = (outcome: Outcome): SunwiseError =>
    new SunwiseError('ABORTED', 'The caller aborted the request', { outcome, cause: signal.reason })
  if (signal.aborted) throw aborted('none')
  const onAbort = (): void => done(aborted(lateOutcome), undefined)
  addAbortListener(signal, onAbort)
  return (error, response) => {
    removeAbortListener(signal, onAbort)
    done(error, response)
  }
}
