/**
 * One run of the function of a transaction: what it has read, and the writes that wait for the
 * commit.
 *
 * Suppose the function reads `a` and then `b`, and another writer moves money from `a` to `b` in
 * between. The request for `b` also checks that `a` is unchanged, so it fails, and the function
 * never sees the money twice. All that a function has read was therefore true at the moment of its
 * latest read, and one that only reads or throws needs no commit.
 *
 * The first error of any method fails the attempt, even if the function catches it. Otherwise the
 * other writes would be committed without the refused one.
 *
 * Suppose the function forgets to await `move(tx, b, 30)`, which then writes after the function has
 * returned. To commit the other writes would lose the 30. So the commit waits for the next iteration
 * of the event loop, by which all work has ended that awaits only resolved promises. Any use of the
 * transaction until then fails the whole call. Work that waits for a timer or for I/O can come too
 * late for that: it gets an error, but the other writes may have applied.
 */
import { isSameBytes } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { pooledCopyOf } from '../../../base/memory/byte-pool.ts'
import { Limits } from '../../../config.ts'
import { tagOrKeyOf } from '../../../model/slots.ts'
import { keyToBytes, quotedKey } from '../key-bytes.ts'
import { andThen, isPromise, type MaybePromise } from '../maybe-async.ts'
import type { StoredDigits } from '../numbers/stored-digits.ts'
import { operandOf } from '../operations.ts'
import { optionsOf, refuseGenerator } from '../option-checks.ts'
import { type FoundValues, ValueResult } from '../results.ts'
import type {
  CallOptions,
  Key,
  StoredValue,
  Transaction,
  TransactionIncrementOptions,
  Value,
  ValueOptions,
} from '../store.ts'
import { type OwnKey, ownKeyOf } from '../to-bytes.ts'
import {
  type Committed,
  noOptions,
  type OperationOrCheck,
  ownOptionsOf,
  StoreOperation,
  unchanged,
} from '../transport.ts'
import type { ValueSchema } from '../value-schema.ts'
import { nextIteration } from './next-iteration.ts'
import type { NamedKey, Prefetcher } from './prefetcher.ts'
import type { RetriedCall } from './retried-call.ts'
import { isConflict } from './retry-loop.ts'
import type { SeparateCalls, SeparateUse } from './separate-calls.ts'
import type { SeparateReads } from './separate-check.ts'
import { type Guard, TransactionKey } from './transaction-key.ts'
import { idOfKey } from './turns.ts'

export type AttemptContext = {
  readonly call: RetriedCall
  readonly prefetcher: Prefetcher | undefined
  readonly separate: SeparateCalls
  readonly digits: StoredDigits
  readonly schema: ValueSchema | undefined
  /** The limits of each check by the schema. */
  readonly options: CallOptions
  /** Runs the operations atomically. */
  send(operations: readonly OperationOrCheck[]): Promise<Committed>
}

export class TransactionAttempt {
  /** The key that another writer has changed since this attempt read it. */
  conflict: OwnKey | undefined
  readonly #context: AttemptContext
  /** In the order of their first use. */
  readonly #keys: TransactionKey[] = []
  /** The tag that all keys must have. */
  #tag: Uint8Array | undefined
  /** The keys for the next read, which share one request. */
  #unread: TransactionKey[] = []
  #latestRead: Promise<void> | undefined
  #openReads = 0
  /** Number of calls of the transaction's methods. */
  #uses = 0
  #failure: { readonly error: unknown } | undefined
  /** Whether the function has returned, although its work may continue. */
  #hasReturned = false
  /** After `failed`, the remaining work of the function no longer matters to the call. */
  #state: 'running' | 'returned' | 'failed' = 'running'

  constructor(context: AttemptContext) {
    this.#context = context
  }

  /** The keys that were read and written. */
  get updated(): TransactionKey[] {
    return this.#keys.filter(({ isRead, isWritten }) => isRead && isWritten)
  }

  /** The keys whose reads have begun. */
  get requested(): TransactionKey[] {
    return this.#keys.filter(({ isRequested }) => isRequested)
  }

  /** The keys that were written without a read. */
  get blindlyWritten(): TransactionKey[] {
    return this.#keys.filter(({ isRead, isWritten }) => !isRead && isWritten)
  }

  /** The separate reads that the commit must check, if there are any. */
  get separateReads(): SeparateReads | undefined {
    let all: Map<TransactionKey, readonly SeparateUse[]> | undefined
    for (const used of this.#keys) {
      const reads = used.separateUses && this.#context.separate.readsAmong(used.key, used.separateUses)
      if (reads !== undefined && reads.length > 0) all = (all ?? new Map()).set(used, reads)
    }
    return all
  }

  /** Runs the application's function. @throws its error, or the first error of a method that it called */
  async run<Result>(decide: (transaction: Transaction) => Result): Promise<Awaited<Result>> {
    try {
      const transaction: Transaction = {
        get: (key) => this.#reading(() => this.#get(key)),
        getMany: (keys) => this.#reading(() => this.#getMany(keys)) as Promise<never>,
        put: (key, value, options = noOptions) => this.#guarded(() => this.#put(key, value, options)),
        delete: (key) => this.#guarded(() => this.#delete(key)),
        increment: (key, by = 1, options = noOptions) => this.#guarded(() => this.#increment(key, by, options)),
      }
      const result = await this.#context.separate.run(() => decide(transaction))
      // A function that has used the transaction has run, so it may return anything.
      if (this.#uses === 0) refuseGenerator('transaction', result)
      this.#throwFailure()
      await this.#finishWork()
      this.#throwFailure()
      this.#state = 'returned'
      return result
    } catch (error) {
      this.#state = 'failed'
      throw error
    }
  }

  /**
   * Waits for the schema, and for work that the function has not awaited. Such work fails the call,
   * but is served until it has ended, because nothing would handle its rejection.
   */
  async #finishWork(): Promise<void> {
    const { call } = this.#context
    this.#hasReturned = true
    let isLate = this.#openReads > 0
    while (!call.isSettled) {
      const uses = this.#uses
      if (this.#keys.some(({ pending }) => pending !== undefined))
        await Promise.all(this.#keys.map(({ pending }) => pending))
      await nextIteration()
      if (this.#uses === uses) break
      isLate = true
    }
    if (isLate) throw call.failByMistake(lateUse)
  }

  /** Whether a read that the function has not awaited is open, so that the call will fail. */
  get #hasLateRead(): boolean {
    return this.#hasReturned && this.#openReads > 0
  }

  /**
   * Applies all writes, if every key that was read is unchanged. `separate` has the conditions of
   * separate reads. Returns false, and writes nothing, if one fails for a key that `tx` has not read.
   */
  async commit(separate?: ReadonlyMap<TransactionKey, Guard>): Promise<boolean> {
    const separatelyRead = [...(separate?.keys() ?? [])].filter(({ isRead }) => !isRead)
    const checked = this.#keys.filter(({ isRead, isWritten }) => isRead && !isWritten)
    // The first write stores the response for a retry. An updated key has few of those, because of the turns.
    const written = this.updated.concat(
      separatelyRead,
      this.blindlyWritten.filter((used) => !separatelyRead.includes(used)),
    )
    const writes = written.map((used) => used.write(separate?.get(used)))
    // The conditions come first. An increment must not fail for an amount that follows from an outdated read.
    const operations = checked.map(({ check }) => check).concat(writes)
    try {
      await this.#context.send(operations)
    } catch (thrown) {
      const error = this.#recordError(thrown, operations)
      if (separatelyRead.some(({ key }) => key === this.conflict)) {
        this.conflict = undefined
        return false
      }
      if (!isLostSuccess(error)) throw error
    }
    return true
  }

  // The methods of `Transaction`.

  #get(key: Key): MaybePromise<StoredValue | undefined> {
    const used = this.#use(key)
    const { schema, options, digits } = this.#context
    const checkedValue = (): MaybePromise<StoredValue | undefined> => {
      const { value } = used
      if (value === undefined || schema === undefined) return value
      return andThen(schema.checkRead(used.key, value, options, digits), (content) => {
        ValueResult.setChecked(value, content)
        return value
      })
    }
    return this.#inOrder(used, () => (used.isKnown ? checkedValue() : this.#read(used).then(checkedValue)))
  }

  #getMany(keys: readonly Key[]): Promise<(StoredValue | undefined)[]> {
    if (!Array.isArray(keys)) throw new SunwiseError('BAD_REQUEST', 'The keys of getMany are not an array')
    return Promise.all(keys.map((key) => this.#get(key)))
  }

  #put(key: Key, value: Value | bigint, given: ValueOptions): void {
    optionsOf.putInTransaction.check(given)
    const [used, options] = [this.#use(key), ownOptionsOf(given)]
    const { schema, options: limits, digits } = this.#context
    this.#write(used, () => {
      if (schema === undefined) return used.put(value, options)
      const replaced = [used.value ?? []].flat()
      const checked = schema.checkUpdate(used.key, value, { ...limits, ...options }, replaced, digits)
      return andThen(checked, (stored) => used.put(stored, options))
    })
  }

  #delete(key: Key): void {
    const used = this.#use(key)
    this.#write(used, () => used.delete())
  }

  #increment(key: Key, by: number, given: TransactionIncrementOptions): void {
    optionsOf.incrementInTransaction.check(given)
    // Checks the amount and the bounds.
    operandOf(by, given)
    const [used, options] = [this.#use(key), ownOptionsOf(given)]
    this.#write(used, () => used.increment(by, options), options)
  }

  #write(used: TransactionKey, write: () => MaybePromise<void>, bounds?: TransactionIncrementOptions): void {
    used.separateUses = this.#context.separate.usesOf(used.key)
    void this.#inOrder(used, () => (used.needsReadBefore(bounds) ? this.#read(used).then(write) : write()))
  }

  // Errors.

  /** Runs a method of `Transaction`, and remembers its error. */
  #guarded<Result>(method: () => Result): Result {
    this.#throwFailure()
    if (this.#state === 'returned') throw this.#context.call.failByMistake(lateUse)
    if (this.#state === 'failed') throw new SunwiseError('BAD_REQUEST', `Cannot use the transaction: ${lateUse}`)
    this.#uses++
    try {
      return method()
    } catch (error) {
      this.#fail(error)
      throw error
    }
  }

  /** Like `#guarded`, for a read. Its rejection counts as handled, because the call reports it. */
  #reading<Result>(method: () => MaybePromise<Result>): Promise<Result> {
    let result: Promise<Result>
    try {
      const read = this.#guarded(method)
      // With the further step, a read that is not awaited is still open when the function has returned.
      result = isPromise(read) ? read : Promise.resolve(read).then(unchanged)
    } catch (error) {
      result = Promise.reject(error)
    }
    this.#openReads++
    result.then(
      () => this.#openReads--,
      (error: unknown) => this.#state === 'running' && this.#fail(error),
    )
    return result
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
  }

  #throwFailure(): void {
    if (this.#failure !== undefined) throw this.#failure.error
  }

  // Keys.

  /** @throws BAD_KEY, CROSS_SLOT, REQUEST_TOO_LARGE */
  #use(key: Key): TransactionKey {
    const own = ownKeyOf(key)
    const id = idOfKey('', own)
    const known = this.#find(id)
    if (known?.key === own) return known
    const bytes = keyToBytes(own)
    if (known !== undefined) return known
    // A view of a short array would move it off V8's heap, which costs more than the copy.
    const tag = tagOrKeyOf(pooledCopyOf(bytes))
    this.#tag ??= tag
    if (!isSameBytes(tag, this.#tag)) {
      const first = this.#keys[0]!.key
      const advice = 'Give them the same tag, which is the part in braces, as in "{acme}:alice" and "{acme}:bob"'
      const message = `Cannot use ${quotedKey(own)} in one transaction with ${quotedKey(first)}. ${advice}`
      throw new SunwiseError('CROSS_SLOT', message)
    }
    if (this.#keys.length === Limits.transactionOperationsMax) {
      const message = `Cannot use ${quotedKey(own)}: a transaction has at most ${this.#keys.length} keys. Split it`
      throw new SunwiseError('REQUEST_TOO_LARGE', message)
    }
    const used = new TransactionKey(id, own, this.#context.digits)
    this.#keys.push(used)
    return used
  }

  /** There are few keys, and a Map would be slower, because V8 internalizes each new string that it looks up. */
  #find(id: string): TransactionKey | undefined {
    return this.#keys.find((used) => used.id === id)
  }

  /** Runs `step` after the earlier steps of its key, which is at once unless one of them is asynchronous. */
  #inOrder<Result>(used: TransactionKey, step: () => MaybePromise<Result>): MaybePromise<Result> {
    const result = andThen(used.pending, step)
    if (!isPromise(result)) return result
    const pending: Promise<void> = result.then(
      () => {
        if (used.pending === pending) used.pending = undefined
      },
      (error: unknown) => this.#fail(error),
    )
    used.pending = pending
    return result
  }

  // Requests.

  /** Reads a key together with all that are asked for meanwhile. Each request has to check those before it. */
  #read(used: TransactionKey): Promise<void> {
    used.isRequested = true
    if (this.#unread.push(used) === 1) this.#latestRead = this.#sendReadsAfter(this.#latestRead)
    return this.#latestRead!
  }

  async #sendReadsAfter(earlier: Promise<void> | undefined): Promise<void> {
    await earlier
    this.#throwFailure()
    const keys = this.#unread
    this.#unread = []
    const found = this.#context.prefetcher?.find(keys) ?? (await this.#fetch(keys))
    for (let index = 0; index < keys.length; index++) keys[index]!.recordRead(found[index]!)
  }

  async #fetch(keys: readonly NamedKey[]): Promise<FoundValues[]> {
    const { prefetcher } = this.#context
    // Nothing would handle the conflict of a late read, and nothing that follows from it is committed.
    const checked = this.#hasLateRead ? [] : this.#keys.filter(({ isRead }) => isRead)
    const checks = checked.map(({ check }) => check)
    const isUsed = (id: string): boolean => this.#find(id)?.isRequested === true
    const countMax = Limits.transactionOperationsMax - keys.length - checks.length
    const added = prefetcher?.beginRequest(keys, isUsed, countMax) ?? []
    const gets = keys.concat(added).map(({ key }) => new StoreOperation('get', key, undefined, noOptions))
    const operations = [...gets, ...checks]
    try {
      const results = await this.#context.send(operations)
      const found = gets.map((_, index) => (results[index] as { response: FoundValues }).response)
      prefetcher?.record(added, found.slice(keys.length))
      return found
    } catch (thrown) {
      const error = this.#recordError(thrown, operations)
      if (this.#hasLateRead && checks.length > 0 && isConflict(error)) return await this.#fetch(keys)
      if (added.length === 0 || (error as SunwiseError).code !== 'RESPONSE_LIMIT') throw error
      for (const { id } of added) prefetcher!.forget(id)
      return await this.#fetch(keys)
    }
  }

  /** Takes note of a conflict. Returns the error of a request, with the key of the failed operation. */
  #recordError(error: unknown, operations: readonly OperationOrCheck[]): unknown {
    if (!(error instanceof SunwiseError)) return error
    const { operation: index, ...extra } = error.extra ?? {}
    const key = operations[Number(index)]?.key
    if (isConflict(error)) this.conflict = key ?? operations[0]!.key
    if (key === undefined) return error
    const advice = isConflict(error) ? 'It has changed, so the function will run again' : error.message
    const message = `The transaction failed on the key ${quotedKey(key)}. ${advice}`
    return new SunwiseError(error.code, message, { outcome: error.outcome, extra: { ...extra, key } })
  }
}

/**
 * Whether a commit was sent twice, and its first response was too large to store. That of a failure
 * always fits (model/versions/strong/responses.ts), so the commit has applied.
 */
const isLostSuccess = (error: unknown): boolean =>
  error instanceof SunwiseError && error.code === 'RESPONSE_LIMIT' && error.outcome === 'unknown'

const lateUse =
  'its function has ended before all its work. Await every get, and every function that uses the transaction'
