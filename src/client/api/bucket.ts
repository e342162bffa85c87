/**
 * The calls of a bucket, for the embedded store and the client alike. This class checks options,
 * encodes values and builds results. A `Transport` does the rest.
 *
 * While the tracing channel has a subscriber, each call runs on its own copy of the bucket, whose
 * transport records the attempts. So the queues, batches and pages between the two need not pass a
 * trace along.
 */
import { AsyncResource } from 'node:async_hooks'
import { copyOf } from '../../base/bytes.ts'
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { checkIdempotencyKey } from '../../model/idempotency-key.ts'
import type { CallOption, WithAll } from '../../model/request-options.ts'
import { writeKinds } from '../../model/write-kinds.ts'
import { type InternalBucketOptions, ownQueues } from './back-pressure/own-queues.ts'
import { QueuedTransport } from './back-pressure/queued-transport.ts'
import type { StoreQueues } from './back-pressure/store-queues.ts'
import { nowFor } from './back-pressure/time-limit.ts'
import { errorOfBatch } from './batch-failure.ts'
import { type BatchSource, LongBatch } from './batches.ts'
import { requireSelection } from './conditions.ts'
import { quotedKey, textOfBytes } from './key-bytes.ts'
import { ListPages, TimeLimit } from './list-pages.ts'
import { andThen, isPromise, type MaybePromise, mapInOrder } from './maybe-async.ts'
import type { StoredDigits } from './numbers/stored-digits.ts'
import { jsonOf, operandOf, operationOf, writeRequestOf } from './operations.ts'
import {
  checkFunction,
  checkFunctionOptions,
  checkOperation,
  checkTimeout,
  checkTouchTtl,
  checkTransaction,
  degradedReporterOf,
  keysMaxOf,
  optionsOf,
  refuseGenerator,
} from './option-checks.ts'
import type { CallLimits } from './read-modify-write/retried-call.ts'
import {
  type BucketOfStore,
  isLeftOut,
  type ReadTest,
  type SeparateCall,
  SeparateCalls,
} from './read-modify-write/separate-calls.ts'
import { runTransaction } from './read-modify-write/transactions.ts'
import { KeyTurn } from './read-modify-write/turns.ts'
import type { UpdateRequest, Updates } from './read-modify-write/updates.ts'
import {
  entryOf,
  type FoundValues,
  KeyResult,
  listedEntryOf,
  type TransportWriteResponse,
  textOfContext,
  WatchResult,
  writtenOf,
} from './results.ts'
import type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  BatchResults,
  Bucket,
  CallOptions,
  Changes,
  Check,
  ClearOptions,
  CountOptions,
  DeleteOptions,
  DeleteResult,
  EditOptions,
  EditResult,
  Entries,
  Entry,
  EntryPage,
  GetOptions,
  IncrementOptions,
  IncrementResult,
  InputOf,
  Key,
  KeyEvent,
  ListedEntry,
  ListedKey,
  ListOptions,
  ListPageOptions,
  NextValue,
  OperationKinds,
  OperationsOf,
  PresentValue,
  PutOptions,
  PutResult,
  Resolve,
  ResolveOptions,
  StoredValue,
  TouchOptions,
  Transaction,
  TransactionOperation,
  TransactionOptions,
  TransactionResults,
  Update,
  UpdateOptions,
  Value,
  WatchEvent,
  WatchOptions,
  Written,
} from './store.ts'
import { ownKeyOf } from './to-bytes.ts'
import { type CallTrace, isTracing, newTrace, recordFailure, traceLoop, tracePromise } from './tracing.ts'
import {
  noOptions,
  type OperationOrCheck,
  type OperationResult,
  ownOptionsOf,
  type Page,
  StoreOperation,
  type TransactionRequest,
  type Transport,
  unchanged,
  type WriteKind,
  type WriteRequest,
} from './transport.ts'
import { contentTypeOf, encodeValue } from './value-encoding.ts'
import { ValueSchema } from './value-schema.ts'
import { changesOf } from './watch.ts'

/** The state that all buckets of one store share. */
export type StoreState<Own extends Transport = Transport> = {
  /** Returns a transport, which records its requests in `trace`. */
  readonly transportOf: (bucketName: string, trace?: CallTrace) => Own
  /** The time limit that the application has set for all calls, if any. */
  readonly timeoutMs: number | undefined
  readonly updates: Updates
  readonly queues: StoreQueues
}

/** Returns what identifies a bucket to the functions that call it separately. */
export const identityOf = (store: StoreState, name: string): BucketOfStore => ({
  store,
  name,
  presenceOf: (key) => store.transportOf(name).has(key, noOptions),
})

/** `getMany` is a batch that takes the options of `get`. */
type BatchCopy = WithAll<BatchOptions, CallOption<'batch' | 'get'>, 'timeoutMs'>
type PutCopy = WithAll<WriteRequest, CallOption<'batch'> & CallOption<'put'>, 'timeoutMs'>

// The methods for one key are not `async`, which would add a promise to every call.
export class StoreBucket<Content = unknown, Input = InputOf<Content>> implements Bucket<Content, Input> {
  readonly name: string
  readonly #store: StoreState
  readonly #identity: BucketOfStore
  readonly #transport: QueuedTransport
  readonly #schema: ValueSchema | undefined
  readonly #options: InternalBucketOptions
  /** Defined in the copy that runs one traced call. */
  #trace: CallTrace | undefined

  /** @internal Use `bucket` of a store instead. */
  constructor(
    store: StoreState,
    name: string,
    options: InternalBucketOptions = noOptions,
    transport = store.transportOf(name),
  ) {
    optionsOf.bucket.check(options)
    this.name = name
    this.#store = store
    this.#identity = identityOf(store, name)
    this.#options = { ...options }
    const { queues, timeoutMs } = store
    const own = options[ownQueues]
    this.#transport = new QueuedTransport(transport, queues, own ? `${name}/${own}` : name, timeoutMs, Boolean(own))
    this.#schema = options.schema === undefined ? undefined : new ValueSchema(options.schema, timeoutMs)
  }

  get(key: Key, options: GetOptions = noOptions): Promise<Entry<Content> | undefined> {
    if (this.#needsTrace()) return this.#traced('get', [key, options])
    try {
      if (options !== noOptions) optionsOf.get.check(options)
      const own = ownKeyOf(key)
      const separate = this.#separate('get')
      if (options.onDegraded === undefined && this.#schema === undefined && separate === undefined) {
        return this.#transport.get(own, options, entryOf) as Promise<Entry<Content> | undefined>
      }
      return this.#getChecked(own, options, separate) as Promise<Entry<Content> | undefined>
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async has(key: Key, options: GetOptions = noOptions): Promise<boolean> {
    if (this.#needsTrace()) return this.#traced('has', [key, options])
    optionsOf.get.check(options)
    const report = degradedReporterOf(options)
    const [own, separate] = [ownKeyOf(key), this.#separate('has')]
    const presence = await this.#transport.has(own, options)
    report(presence)
    separate?.recordPresence(own, presence.hasValue, presence.etag)
    return presence.hasValue
  }

  async getMany<const Keys extends readonly Key[]>(
    keys: Keys,
    options: GetOptions = noOptions,
  ): Promise<Entries<Content, Keys>> {
    if (this.#needsTrace()) return this.#traced('getMany', [keys, options], keys)
    optionsOf.get.check(options)
    if (!Array.isArray(keys)) throw new SunwiseError('BAD_REQUEST', 'The keys of getMany are not an array')
    const getAt = (index: number) => new StoreOperation('get', ownKeyOf(keys[index]!), undefined, noOptions)
    const entries = await this.#runBatch('getMany', this.#transport, keys.length, getAt, options, (result, key) => {
      if ('error' in result) throw result.error
      return entryOf(result.response as FoundValues, key)
    })
    return (await mapInOrder(entries, (entry) => this.#checked(entry, options))) as Entries<Content, Keys>
  }

  put(key: Key, value: Input | StoredValue<Input>, options: PutOptions = noOptions): Promise<PutResult> {
    if (this.#needsTrace()) return this.#traced('put', [key, value, options])
    try {
      if (options !== noOptions) optionsOf.put.check(options)
      if (this.#schema === undefined) return this.#put(key, value as Value, options)
      // The application may reuse its key and its options while an asynchronous schema runs.
      const [own, ownOptions] = [ownKeyOf(key), { ...options }]
      const checked = this.#schema.checkWrite(own, value, ownOptions)
      if (!isPromise(checked)) return this.#put(own, checked, ownOptions)
      // If the store is closed, that is the error of the call.
      checked.catch(() => {})
      return this.#transport.keepOpen(async (transport) => this.#put(own, await checked, ownOptions, transport))
    } catch (error) {
      return Promise.reject(error)
    }
  }

  delete(key: Key, options: DeleteOptions = noOptions): Promise<DeleteResult> {
    if (this.#needsTrace()) return this.#traced('delete', [key, options])
    try {
      if (options !== noOptions) optionsOf.delete.check(options)
      return this.#write('delete', key, undefined, writeRequestOf(options), writtenOf) as Promise<DeleteResult>
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async touch(key: Key, ttlMs: number, options: TouchOptions = noOptions): Promise<PutResult | undefined> {
    if (this.#needsTrace()) return this.#traced('touch', [key, ttlMs, options])
    optionsOf.touch.check(options)
    checkTouchTtl(ttlMs)
    const request = writeRequestOf({ ...options, ttlMs })
    const report = degradedReporterOf(options)
    const response = await this.#write('touch', key, undefined, request, unchanged)
    report(response)
    return writtenIfExisted(response)
  }

  increment(key: Key, by = 1, options: IncrementOptions = noOptions): Promise<IncrementResult> {
    if (this.#needsTrace()) return this.#traced('increment', [key, by, options])
    try {
      if (options !== noOptions) optionsOf.increment.check(options)
      return this.#write('increment', key, operandOf(by, options), writeRequestOf(options), incrementedOf)
    } catch (error) {
      return Promise.reject(error)
    }
  }

  async edit(key: Key, changes: Changes<Input>, options: EditOptions = noOptions): Promise<EditResult> {
    if (this.#needsTrace()) return this.#traced('edit', [key, changes, options])
    optionsOf.edit.check(options)
    return await this.#write('edit', key, jsonOf(changes), writeRequestOf(options), editedOf)
  }

  update<Old extends Content = Content>(
    key: Key,
    next: Update<Old, PresentValue<Input>>,
    options?: UpdateOptions,
  ): Promise<Entry<Content>>
  update<Old extends Content = Content>(
    key: Key,
    next: Update<Old, NextValue<Input>>,
    options?: UpdateOptions,
  ): Promise<Entry<Content> | undefined>
  async update(
    key: Key,
    next: Update<Content, unknown>,
    options: UpdateOptions = noOptions,
  ): Promise<Entry<Content> | undefined> {
    if (this.#needsTrace()) return this.#traced('update', [key, next, options])
    optionsOf.update.check(options)
    checkFunction('update', next)
    return await this.#change('update', key, ([value]) => next(value), options)
  }

  resolve<Old extends Content = Content>(
    key: Key,
    next: Resolve<Old, PresentValue<Input>>,
    options?: ResolveOptions,
  ): Promise<Entry<Content>>
  resolve<Old extends Content = Content>(
    key: Key,
    next: Resolve<Old, NextValue<Input>>,
    options?: ResolveOptions,
  ): Promise<Entry<Content> | undefined>
  async resolve(
    key: Key,
    next: Resolve<Content, unknown>,
    options: ResolveOptions = noOptions,
  ): Promise<Entry<Content> | undefined> {
    if (this.#needsTrace()) return this.#traced('resolve', [key, next, options])
    optionsOf.resolve.check(options)
    checkFunction('resolve', next)
    return await this.#change('resolve', key, next, options)
  }

  async batch<const Kinds extends OperationKinds>(
    operations: OperationsOf<Kinds, BatchOperation<Input>>,
    options: BatchOptions = {},
  ): Promise<TransactionResults<Content, Kinds>> {
    if (this.#needsTrace()) return this.#traced('batch', [operations, options], operations)
    const results = await this.#batch(operations, options, { needsAllResults: true })
    const error = errorOfBatch(operations, results)
    if (error !== undefined) throw error
    return results as TransactionResults<Content, Kinds>
  }

  async batchSettled<const Kinds extends OperationKinds>(
    operations: OperationsOf<Kinds, BatchOperation<Input>>,
    options: BatchOptions = {},
  ): Promise<BatchResults<Content, Kinds>> {
    if (this.#needsTrace()) return this.#traced('batchSettled', [operations, options], operations)
    const results = await this.#batch(operations, options)
    const error = this.#trace && errorOfBatch(operations, results)
    if (error !== undefined) recordFailure(this.#trace!, error)
    return results as BatchResults<Content, Kinds>
  }

  async #batch(
    operations: readonly BatchOperation<Input>[],
    options: BatchOptions,
    { needsAllResults = false } = {},
  ): Promise<BatchResult[]> {
    optionsOf.batch.check(options)
    if (!Array.isArray(operations)) throw new SunwiseError('BAD_REQUEST', 'The operations of a batch are not an array')
    const results = await this.#transport.keepOpen((transport) =>
      andThen(this.#checkedOperations(operations, options), (checked) => {
        const limits = { ...options, needsAllResults }
        const operationAt = (index: number, isDelayed?: boolean) => operationOf(checked[index]!, isDelayed)
        return this.#runBatch('batch', transport, checked.length, operationAt, limits, resultOfOperation)
      }),
    )
    if (this.#schema === undefined) return results
    for (const [index, { entry }] of results.entries()) {
      try {
        await this.#checked(entry, options)
      } catch (error) {
        results[index] = { error: error as SunwiseError }
      }
    }
    return results
  }

  transaction<Result>(
    decide: (transaction: Transaction<Content, Input>) => Result,
    options?: CallOptions,
  ): Promise<Awaited<Result>>
  transaction<const Kinds extends OperationKinds>(
    checks: readonly Check[],
    operations: OperationsOf<Kinds, TransactionOperation<Input>>,
    options?: TransactionOptions,
  ): Promise<TransactionResults<Content, Kinds>>
  async transaction(first: unknown, second?: unknown, options: TransactionOptions = noOptions): Promise<unknown> {
    if (this.#needsTrace()) return this.#traced('transaction', [first, second, options], second)
    if (typeof first === 'function') return await this.#transactFunction(first as () => unknown, second as CallOptions)
    return await this.#transactList(first as Check[], second as TransactionOperation<Input>[], options)
  }

  #transactFunction(decide: (transaction: Transaction) => unknown, given: CallOptions = noOptions): Promise<unknown> {
    checkFunctionOptions(given)
    const [options, schema] = [ownOptionsOf(given), this.#schema]
    const [bucket, turn] = [this.#identity, new KeyTurn(this.#store.updates.turns, this.name)]
    return this.#transport.inSteps(options, (steps) =>
      runTransaction({ limits: this.#limitsOf(options), bucket, decide, options, schema, steps, turn }),
    )
  }

  async #transactList(
    checks: readonly Check[],
    operations: readonly TransactionOperation<Input>[],
    options: TransactionOptions,
  ): Promise<BatchResult[]> {
    optionsOf.transaction.check(options)
    checkTransaction(checks, operations as readonly BatchOperation[])
    const results = await this.#transport.keepOpen((transport) =>
      andThen(this.#checkedOperations(operations, options), (checked) =>
        this.#transact(transport, checks, checked, options),
      ),
    )
    try {
      await mapInOrder(results, ({ entry }) => this.#checked(entry, options))
    } catch (error) {
      throw results.some((result) => 'written' in result) ? afterWrite('transaction', error) : error
    }
    return results
  }

  clear(options: ClearOptions): Promise<number>
  async clear(options = {} as ClearOptions): Promise<number> {
    if (this.#needsTrace()) return this.#traced('clear', [options])
    optionsOf.clear.check(options)
    requireSelection(options)
    return await this.#transport.keepOpen((transport) => this.#clear(transport, options))
  }

  async #clear(transport: QueuedTransport, options: ClearOptions): Promise<number> {
    const { all: _all, w: _w, durability: _durability, ...read } = options
    const pages = new ListPages(transport, { ...read, values: false })
    const time = new TimeLimit(options.timeoutMs)
    let deleted = 0
    const deleteKeys = async (keys: Page['keys']): Promise<void> => {
      const deleteAt = (index: number) => new StoreOperation('delete', keys[index]!.key, undefined, noOptions)
      const limits = { ...options, ...time.forRequest() }
      const errors: SunwiseError[] = []
      for (const result of await this.#runBatch('clear', transport, keys.length, deleteAt, limits, unchanged)) {
        if ('error' in result) errors.push(result.error)
      }
      // The count ignores `existed`, which is false if the client has repeated a delete that had
      // already applied.
      deleted += keys.length - errors.length
      if (errors.length > 0) throw errors.find(({ outcome }) => outcome !== 'none') ?? errors[0]
    }
    try {
      while (pages.hasMore) {
        const keys = [...(await pages.next(time))]
        while (keys.length > 0) await deleteKeys(keys.splice(0, Limits.batchOperationsMax))
      }
    } catch (error) {
      throw deleted > 0 && error instanceof SunwiseError ? withOutcome(error, 'partial') : error
    }
    return deleted
  }

  list(options: ListOptions & { readonly values: false }): AsyncGenerator<ListedKey, void, undefined>
  list(options?: ListOptions): AsyncGenerator<ListedEntry<Content>, void, undefined>
  async *list(options: ListOptions = {}): AsyncGenerator<ListedKey, void, undefined> {
    if (this.#needsTrace()) return yield* this.#tracedLoop('list', (copy) => copy.list(options))
    optionsOf.list.check(options)
    const pages = new ListPages(this.#transport, options)
    const separate = this.#separate('list')
    separate?.recordRange(options, isLeftOut)
    while (pages.hasMore) {
      for (const listed of await pages.next(new TimeLimit(options.timeoutMs)))
        yield this.#listed(listed, options, separate)
    }
  }

  listPage(options: ListPageOptions & { readonly values: false }): Promise<EntryPage<ListedKey>>
  listPage(options?: ListPageOptions): Promise<EntryPage<ListedEntry<Content>>>
  async listPage(options: ListPageOptions = {}): Promise<EntryPage<ListedKey>> {
    if (this.#needsTrace()) return this.#traced('listPage', [options])
    optionsOf.listPage.check(options)
    const cursor = options.cursor ?? undefined
    if (cursor !== undefined && typeof cursor !== 'string') {
      throw new SunwiseError('BAD_CURSOR', 'The cursor is not a string; pass that of the previous page')
    }
    const limit = Math.min(keysMaxOf(options), Limits.listLimitDefault)
    const pages = new ListPages({ list: this.#transport.listInOneTurn() }, { ...options, limit }, cursor)
    const { timeoutMs = this.#transport.timeoutMs } = options
    const separate = this.#separate('listPage')
    separate?.recordRange(options, isLeftOut)
    const keys = await pages.collect(new TimeLimit(timeoutMs, Limits.timeoutMsDefault))
    const entries = await mapInOrder(keys, (listed) => this.#listed(listed, options, separate))
    return { entries, cursor: textOfContext(pages.cursor) }
  }

  async count(options: CountOptions = {}): Promise<number> {
    if (this.#needsTrace()) return this.#traced('count', [options])
    optionsOf.count.check(options)
    const request = { ...options, values: false }
    const count = (): Promise<number> =>
      this.#transport.keepOpen((transport) => new ListPages(transport, request).count(request.timeoutMs))
    const separate = this.#separate('count')
    separate?.recordRange(options)
    const keys = await count()
    if (separate !== undefined) separate.repeat = async () => (await count()) === keys
    return keys
  }

  #needsTrace(): boolean {
    return isTracing() && this.#trace === undefined
  }

  /** Takes a name and arguments, because a closure would make its method allocate even without a subscriber. */
  #traced<Result>(
    method: Exclude<keyof Bucket, 'name' | 'list' | 'watch'>,
    args: unknown[],
    operations?: unknown,
  ): Promise<Result> {
    return tracePromise(newTrace(method, this.name, operations), (trace) => {
      const copy = this.#copyFor(trace)
      return Reflect.apply(copy[method], copy, args)
    })
  }

  #tracedLoop<Item>(
    method: 'list' | 'watch',
    run: (copy: StoreBucket) => AsyncIterable<Item>,
  ): AsyncGenerator<Item, void> {
    const trace = newTrace(method, this.name)
    return traceLoop(trace, run(this.#copyFor(trace)))
  }

  #copyFor(trace: CallTrace): StoreBucket {
    const copy = new StoreBucket(this.#store, this.name, this.#options, this.#store.transportOf(this.name, trace))
    copy.#trace = trace
    return copy
  }

  #listed(
    { key, response }: Page['keys'][number],
    limits: CallOptions,
    separate: SeparateCall | undefined,
  ): MaybePromise<ListedKey> {
    if (response === undefined) separate?.recordUnversionedRead(key, isPresent)
    else separate?.recordRead(key, response)
    // Copies the key, so that an application that keeps it does not keep the whole page.
    return response === undefined ? new KeyResult(copyOf(key)) : this.#checked(listedEntryOf(response, key), limits)
  }

  watch(options: WatchOptions & { readonly values: false }): AsyncGenerator<KeyEvent, void, undefined>
  watch(options?: WatchOptions): AsyncGenerator<WatchEvent<Content>, void, undefined>
  async *watch(options: WatchOptions = {}): AsyncGenerator<KeyEvent, void, undefined> {
    if (this.#needsTrace()) return yield* this.#tracedLoop('watch', (copy) => copy.watch(options))
    for await (const { key, siblings, isDegraded, found } of changesOf(
      this.#transport,
      options,
      this.#separate('watch'),
    )) {
      const entry = await this.#checked(found && entryOf(found, key), noOptions)
      yield new WatchResult(key, siblings > 0 ? 'put' : 'delete', isDegraded, entry)
    }
  }

  /**
   * Gives an entry the type of this bucket, and checks all its values with the schema, if there is
   * one. Every entry passes through here before the application gets it.
   *
   * @throws INVALID_STORED_VALUE, TIMEOUT, ABORTED
   */
  #checked(entry: Entry | undefined, limits: CallOptions): MaybePromise<Entry<Content> | undefined>
  #checked(entry: ListedEntry, limits: CallOptions): MaybePromise<ListedEntry<Content>>
  #checked(entry: ListedEntry | undefined, limits: CallOptions): MaybePromise<ListedEntry | undefined> {
    if (entry === undefined || this.#schema === undefined) return entry
    return andThen(this.#schema.checkEntry(entry, limits), () => entry)
  }

  /** Returns the operations with the schema's output as the value of each put. @throws INVALID_VALUE */
  #checkedOperations(
    given: readonly BatchOperation<Input>[],
    limits: CallOptions,
  ): MaybePromise<readonly BatchOperation[]> {
    const operations = given as readonly BatchOperation[]
    const schema = this.#schema
    if (schema === undefined) return operations
    return mapInOrder(operations, (operation): MaybePromise<BatchOperation> => {
      checkOperation(operation)
      if (operation.op !== 'put') return operation
      const checked = schema.checkWrite(operation.key, operation.value, {
        ...limits,
        contentType: operation.contentType,
      })
      return andThen(checked, (value) => ({ ...operation, value }))
    })
  }

  #write<Result>(
    op: WriteKind,
    key: Key,
    value: Uint8Array | undefined,
    request: WriteRequest,
    resultOf: (response: TransportWriteResponse) => Result,
  ): Promise<Result> {
    this.#separate(op)?.recordWrite(key)
    return this.#transport.write(op, key, value, request, resultOf)
  }

  /** Returns undefined unless the function of a transaction or an update makes the call that starts now. */
  #separate(method: string): SeparateCall | undefined {
    return SeparateCalls.around(this.#identity, method)
  }

  #put(key: Key, value: Value, options: PutOptions, transport = this.#transport): Promise<PutResult> {
    const bytes = encodeValue(value)
    const request = writeRequestOf(options, contentTypeOf(value))
    this.#separate('put')?.recordWrite(key)
    return transport.write('put', key, bytes, request, writtenOf) as Promise<PutResult>
  }

  async #transact(
    transport: QueuedTransport,
    checks: readonly Check[],
    operations: readonly BatchOperation[],
    options: TransactionOptions,
  ): Promise<BatchResult[]> {
    const { timeoutMs, signal } = options
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    const conditions = checks.map((check, index) => {
      const write = writeRequestOf(check)
      return { kind: 'check', index, operation: new StoreOperation('check', ownKeyOf(check.key), undefined, write) }
    })
    const parts: TransactionPart[] = [
      ...conditions,
      ...operations.map((operation, index) => ({ kind: 'operation', index, operation: operationOf(operation) })),
    ]
    const idempotencyKey = checkIdempotencyKey(options.idempotencyKey)
    const request: WithAll<TransactionRequest, CallOption<'transaction'>> = { timeoutMs, signal, idempotencyKey }
    const sent = parts.map(({ operation }) => operation)
    const separate = this.#separate('transaction')
    separate?.recordRequest(sent)
    const results = await transport.transaction(sent, request).catch((error: unknown) => {
      throw error instanceof SunwiseError ? errorOfTransaction(error, parts) : error
    })
    separate?.recordReads(sent, results)
    return results.flatMap((result, index) =>
      result.op === 'check' ? [] : resultOfOperation(result, sent[index]!.key),
    )
  }

  async #getChecked(key: Key, options: GetOptions, separate: SeparateCall | undefined): Promise<Entry | undefined> {
    const report = degradedReporterOf(options)
    const found = await this.#transport.get(key, options, unchanged)
    report(found)
    separate?.recordRead(key, found)
    return this.#checked(entryOf(found, key), options)
  }

  #change(
    method: 'update' | 'resolve',
    key: Key,
    change: Resolve<Content, unknown>,
    options: ResolveOptions,
  ): Promise<Entry<Content> | undefined> {
    const report = degradedReporterOf(options)
    const limits = this.#limitsOf(options)
    const [own, ownOptions, schema] = [ownKeyOf(key), ownOptionsOf(options), this.#schema]
    let mayHaveWritten = false
    const separate = this.#separate(method)?.recordWrite(own)
    // `andThen` also turns a query builder into a promise. Some run their query at each call of `then`.
    const decide = (contents: Content[]): unknown =>
      andThen(change(contents), (value) => {
        mayHaveWritten = value !== undefined
        return refuseGenerator(method, value)
      })
    const next = (values: readonly StoredValue[], digits: StoredDigits): unknown => {
      if (schema === undefined) return decide(values.map(({ content }) => content as Content))
      const contents = mapInOrder(values, (value) => schema.checkRead(own, value, ownOptions, digits))
      return andThen(andThen(contents as MaybePromise<Content[]>, decide), (value) => {
        return value === undefined || value === null
          ? value
          : schema.checkUpdate(own, value, ownOptions, values, digits)
      })
    }
    const caller = new AsyncResource('sunwise.update')
    const changed = this.#transport.update(own, ownOptions, (steps) =>
      this.#store.updates.run({
        limits,
        bucket: this.#identity,
        steps,
        report,
        key: own,
        next: next as UpdateRequest['next'],
        caller,
        trace: this.#trace,
        needsStrongBucket: method === 'update',
        options: ownOptions,
      }),
    )
    if (separate !== undefined) {
      // A call that has left the key unchanged was only a read.
      const onEnd = (): void => {
        separate.isWrite = mayHaveWritten
      }
      changed.then(onEnd, onEnd)
    }
    if (schema === undefined) return changed as Promise<Entry<Content> | undefined>
    return changed.then(async (entry) => {
      try {
        return await this.#checked(entry, ownOptions)
      } catch (error) {
        throw mayHaveWritten ? afterWrite('change', error) : error
      }
    })
  }

  #limitsOf({ timeoutMs = this.#transport.timeoutMs, signal }: CallOptions): WithAll<CallLimits, keyof CallOptions> {
    return { calledAtMs: nowFor(timeoutMs), timeoutMs, signal, isUrgent: this.#transport.isUrgent }
  }

  #runBatch<Result>(
    method: string,
    transport: QueuedTransport,
    length: number,
    operationAt: BatchSource['operationAt'],
    options: BatchOptions & { readonly needsAllResults?: boolean },
    resultOf: (result: OperationResult, key: Key) => Result,
  ): Promise<Result[]> {
    const { r, w, durability, timeoutMs, signal, needsAllResults = false } = options
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    const report = degradedReporterOf(options)
    const separate = this.#separate(method)
    const source: BatchSource = {
      length,
      operationAt,
      send: (operations, limit) => {
        separate?.recordRequest(operations)
        return transport.batch(operations, { r, w, durability, signal, ...limit } satisfies BatchCopy)
      },
      sendAlone: async ({ key, value, write }, limit) => {
        const request = { ...write, w, durability, signal, ...limit } satisfies PutCopy
        separate?.recordWrite(key)
        return { op: 'put', response: await transport.write('put', key, value, request, unchanged) }
      },
    }
    const reported = (result: OperationResult, key: Key): Result => {
      if ('response' in result) report(result.response)
      if ('response' in result && result.op === 'get') separate?.recordRead(key, result.response)
      return resultOf(result, key)
    }
    return new LongBatch(source, { timeoutMs, idleMsMax: transport.timeoutMs, needsAllResults }, reported).run()
  }
}

const isPresent: ReadTest = ({ values }) => values.length > 0

const totalOf = ({ value }: TransportWriteResponse): number => Number(String.fromCharCode(...value!))

const incrementedOf = (response: TransportWriteResponse): IncrementResult =>
  Object.assign(writtenOf(response) as PutResult, { total: totalOf(response) })

const totalsOf = ({ value }: TransportWriteResponse): EditResult['totals'] =>
  value === undefined ? {} : JSON.parse(textOfBytes(value)!)

const editedOf = (response: TransportWriteResponse): EditResult =>
  Object.assign(writtenOf(response), { totals: totalsOf(response) })

const writtenIfExisted = (response: TransportWriteResponse): PutResult | undefined =>
  response.existed === false ? undefined : (writtenOf(response) as PutResult)

function resultOfOperation(result: OperationResult, key: Key): BatchResult {
  if ('error' in result) return { error: result.error }
  if (result.op === 'get') return { entry: entryOf(result.response, key) }
  if (result.op === 'increment')
    return { written: writtenOf(result.response) as PutResult, total: totalOf(result.response) }
  if (result.op === 'edit') return { written: writtenOf(result.response), totals: totalsOf(result.response) }
  return new WrittenOperation(
    (writeKinds[result.op].needsValue ? writtenIfExisted : writtenOf)(result.response),
  ) as BatchResult
}

/** An operation that a transaction sends, and its place in the arguments of the call. */
type TransactionPart = { readonly kind: string; readonly index: number; readonly operation: OperationOrCheck }

/** Names the check or the operation that made a transaction fail, and its key. */
function errorOfTransaction(error: SunwiseError, parts: readonly TransactionPart[]): SunwiseError {
  const { operation: sentIndex, ...others } = error.extra ?? {}
  if (typeof sentIndex !== 'number' || parts[sentIndex] === undefined) return error
  const { kind, index, operation } = parts[sentIndex]
  const { key } = operation
  const message = `The transaction failed at ${kind} ${index}, on the key ${quotedKey(key)}. ${error.message}`
  return new SunwiseError(error.code, message, { outcome: error.outcome, extra: { ...others, key, [kind]: index } })
}

/** Returns the error of a call whose writes have applied, and whose result then failed its check. */
function afterWrite(what: string, cause: unknown): SunwiseError {
  const { code, message, extra } = cause as SunwiseError
  return new SunwiseError(code, `The ${what} was applied, but it has no result. ${message}`, {
    outcome: 'unknown',
    cause,
    extra,
  })
}

/** A class instead of an object literal, for the reason given in summary-response.ts. */
class WrittenOperation {
  readonly written: Written | undefined

  constructor(written: Written | undefined) {
    this.written = written
  }
}
