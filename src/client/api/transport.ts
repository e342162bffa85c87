/**
 * The interface through which a bucket (bucket.ts) reaches its data. It has two implementations:
 * the coordinator of this thread (node/embedded/local-transport.ts) and HTTP
 * (client/http-transport.ts). back-pressure/queued-transport.ts wraps both.
 *
 * A method may throw instead of returning a rejected promise. `write` needs the bytes of its key
 * and value only until it returns. The methods for one key resolve with `resultOf(response)`, which
 * saves the caller a second promise.
 */
import type { SunwiseError } from '../../base/errors.ts'
import type { Receipt, WriteOperation } from '../../model/requests.ts'
import type { MaybePromise } from './maybe-async.ts'
import type { FoundValues, TransportWriteResponse } from './results.ts'
import type { BatchOptions, GetOptions, Key, KeyRange, ListOptions, PutOptions, TransactionOptions } from './store.ts'

/** The default for `options`. Calls that pass it take a faster path. */
export const noOptions = Object.freeze({})

/** Returns options that stay the same when the application reuses its object. */
export const ownOptionsOf = <Options extends object>(options: Options): Options =>
  options === noOptions ? options : { ...options }

export type WriteKind = WriteOperation['op']

export type WriteRequest = Omit<PutOptions, 'ifMatch' | 'ifNoneMatch' | 'ifUnchanged' | 'idempotencyKey'> & {
  readonly ifMatch?: readonly string[] | '*' | undefined
  readonly ifNoneMatch?: '*' | undefined
  readonly idempotencyKey?: string | undefined
}

export type TransactionRequest = Pick<WriteRequest, keyof TransactionOptions>

/** One operation of a batch or a transaction. A class, for the reason in summary-response.ts. */
export class StoreOperation<Op extends 'get' | 'check' | WriteKind = 'get' | WriteKind> {
  readonly op: Op
  readonly key: string | Uint8Array
  /** The operand, such as the value of a put. */
  readonly value: Uint8Array | undefined
  readonly write: WriteRequest

  constructor(op: Op, key: string | Uint8Array, value: Uint8Array | undefined, write: WriteRequest) {
    this.op = op
    this.key = key
    this.value = value
    this.write = write
  }
}

export type OperationResult =
  | { readonly op: 'get'; readonly response: FoundValues }
  | { readonly op: WriteKind; readonly response: TransportWriteResponse }
  | { readonly error: SunwiseError }

export type OperationOrCheck = StoreOperation<StoreOperation['op'] | 'check'>

export const isReadOnly = (operations: readonly { readonly op: string }[]): boolean =>
  operations.every(({ op }) => op === 'get' || op === 'check')

/** The results of a transaction: one for each operation, in order. */
export type Committed = readonly (
  | Exclude<OperationResult, { readonly error: SunwiseError }>
  | { readonly op: 'check' }
)[]

type RangeBytes = { readonly [Name in keyof KeyRange]?: Uint8Array | undefined }

export type PageRequest = Omit<ListOptions, keyof KeyRange> &
  RangeBytes & {
    readonly limit: number
    readonly values: boolean
    /** Whether the caller accepts more than `limit` keys, so that a page can end with a partition. */
    readonly wholePartitions?: boolean
    /** Asks only for the `count` of the keys. */
    readonly counts?: boolean
    /** From the previous page of the same transport. */
    readonly cursor?: Page['cursor']
  }

export type Page = {
  /** `response` is undefined unless values were requested. */
  readonly keys: readonly { readonly key: Uint8Array; readonly response: FoundValues | undefined }[]
  /** Set if the request `counts`. */
  readonly count?: number | undefined
  /** Undefined on the last page. */
  readonly cursor: string | Uint8Array | undefined
  readonly receipt?: Pick<Receipt, 'degraded'> | undefined
}

export type WatchRequest = Pick<PageRequest, keyof KeyRange> & {
  readonly key: Uint8Array | undefined
  readonly values: boolean
  readonly signal: AbortSignal | undefined
  /** How long to stay with a node whose list was degraded, if there may be others. */
  readonly degradedMsMax: number
}

/** The state of a key. `siblings` is 0 if it has no value. `found` is undefined then, or without `values`. */
export type KeyChange = {
  readonly type: 'change'
  readonly key: Uint8Array
  readonly etag: string | undefined
  readonly siblings: number
  readonly isDegraded: boolean
  readonly found: FoundValues | undefined
  /** When the key will have no value left, if nothing changes. */
  readonly expiresAtMs?: number | undefined
}

/** See `WatcherEvent` in cluster/watch/watcher.ts. */
export type StreamEvent =
  | KeyChange
  | { readonly type: 'reset' }
  | { readonly type: 'ready'; readonly isDegraded: boolean }

export type Presence = { readonly hasValue: boolean; readonly etag: string | undefined; readonly receipt: Receipt }

/** The requests of one bucket. */
export interface Transport {
  /** Finds out whether a key has a value. */
  has(key: Key, request: GetOptions): Promise<Presence>
  /** Returns the result itself if it is known at once, as when an embedded store has the key in memory. */
  get<Result>(key: Key, request: GetOptions, resultOf: (found: FoundValues, key: Key) => Result): MaybePromise<Result>
  /** `value` is the operand, if the kind of write has one. */
  write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: TransportWriteResponse) => Result,
  ): Promise<Result>
  /** Returns one result per operation, in order. Rejects only if the whole batch failed. */
  batch(operations: readonly StoreOperation[], request: BatchOptions): Promise<readonly OperationResult[]>
  /** If an operation fails, the error has its index as `extra.operation`. */
  transaction(operations: readonly OperationOrCheck[], request: TransactionRequest): Promise<Committed>
  list(request: PageRequest): Promise<Page>
  /**
   * Yields the events of one stream. It ends if a new stream may do better. Otherwise it ends only
   * with an error, also when its signal aborts. @throws SunwiseError `CLOSED` at once
   */
  watch(request: WatchRequest): AsyncIterable<StreamEvent>
}

/** The `resultOf` of a caller that wants the response itself. */
export const unchanged = <Response>(response: Response): Response => response
