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
 */
import { isSameBytes } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { tagOrKeyOf } from '../../../model/slots.ts'
import { keyToBytes, quotedKey } from '../key-bytes.ts'
import { andThen, isPromise, type MaybePromise } from '../maybe-async.ts'
import { checkInteger } from '../operations.ts'
import { optionsOf } from '../option-checks.ts'
import { type FoundValues, ValueResult } from '../results.ts'
import type { CallOptions, ExpiryOptions, Key, StoredValue, Transaction, Value, ValueOptions } from '../store.ts'
import { type OwnKey, ownKeyOf } from '../to-bytes.ts'
import { type Committed, noOptions, type OperationOrCheck, StoreOperation } from '../transport.ts'
import type { ValueSchema } from '../value-schema.ts'
import { isConflict } from './retry-loop.ts'
import { TransactionKey } from './transaction-key.ts'
import { idOfKey } from './turns.ts'

export type AttemptContext = {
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
  readonly #keys = new Map<string, TransactionKey>()
  /** The keys for the next read, which share one request. */
  readonly #unread: TransactionKey[] = []
  #latestRead: Promise<void> = Promise.resolve()
  #openReads = 0
  #failure: { readonly error: unknown } | undefined
  #hasEnded = false

  constructor(context: AttemptContext) {
    this.#context = context
  }

  /** The keys that were read and written. */
  get updated(): TransactionKey[] {
    return [...this.#keys.values()].filter(({ isRead, isWritten }) => isRead && isWritten)
  }

  /** The keys that were written without a read. */
  get blindlyWritten(): TransactionKey[] {
    return [...this.#keys.values()].filter(({ isRead, isWritten }) => !isRead && isWritten)
  }

  /** Runs the application's function. @throws its error, or the first error of a method that it called */
  async run<Result>(decide: (transaction: Transaction) => Result): Promise<Awaited<Result>> {
    let result: Awaited<Result>
    try {
      result = await decide({
        get: (key) => this.#reading(() => this.#get(key)),
        getMany: (keys) => this.#reading(() => this.#getMany(keys)) as Promise<never>,
        put: (key, value, options = noOptions) => this.#guarded(() => this.#put(key, value, options)),
        delete: (key) => this.#guarded(() => this.#delete(key)),
        increment: (key, by = 1, options = noOptions) => this.#guarded(() => this.#increment(key, by, options)),
      })
    } finally {
      this.#hasEnded = true
    }
    this.#throwFailure()
    if (this.#openReads > 0) throw misuse('its function has returned before a read had ended. Await every get')
    await Promise.all(this.#keys.values().map(({ pending }) => pending))
    this.#throwFailure()
    return result
  }

  /** Applies all writes, if every key that was read is unchanged. */
  async commit(): Promise<void> {
    const checked = [...this.#keys.values()].filter(({ isRead, isWritten }) => isRead && !isWritten)
    // The first key stores the response for a retry. An updated key has few of those, because of the turns.
    const writes = [...this.updated, ...this.blindlyWritten].map(({ write }) => write)
    try {
      await this.#send([...writes, ...checked.map(({ check }) => check)])
    } catch (error) {
      if (!isLostSuccess(error)) throw error
    }
  }

  // The methods of `Transaction`.

  #get(key: Key): MaybePromise<StoredValue | undefined> {
    const used = this.#use(key)
    const { schema, options } = this.#context
    const checkedValue = (): MaybePromise<StoredValue | undefined> => {
      const { value } = used
      if (value === undefined || schema === undefined) return value
      return andThen(schema.checkRead(used.key, value, options), (content) => {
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

  #put(key: Key, value: Value, given: ValueOptions): void {
    optionsOf.putInTransaction.check(given)
    const [used, options] = [this.#use(key), { ...given }]
    const { schema, options: limits } = this.#context
    void this.#inOrder(used, () => {
      if (schema === undefined) return used.put(value, options)
      const replaced = [used.value ?? []].flat()
      const checked = schema.checkUpdate(used.key, value, { ...limits, ...options }, replaced)
      return andThen(checked, (stored) => used.put(stored, options))
    })
  }

  #delete(key: Key): void {
    const used = this.#use(key)
    void this.#inOrder(used, () => used.delete())
  }

  #increment(key: Key, by: number, given: ExpiryOptions): void {
    optionsOf.incrementInTransaction.check(given)
    checkInteger('amount', by)
    const [used, expiry] = [this.#use(key), { ...given }]
    void this.#inOrder(used, () => used.increment(by, expiry))
  }

  // Errors.

  /** Runs a method of `Transaction`, and remembers its error. */
  #guarded<Result>(method: () => Result): Result {
    if (this.#hasEnded) throw misuse('its function has ended. Await all its work inside the function')
    this.#throwFailure()
    try {
      return method()
    } catch (error) {
      this.#fail(error)
      throw error
    }
  }

  /** Like `#guarded`, for a read. Its rejection counts as handled, because the call reports it. */
  #reading<Result>(method: () => MaybePromise<Result>): Promise<Result> {
    const result = new Promise<Result>((resolve) => resolve(this.#guarded(method)))
    this.#openReads++
    result.then(
      () => this.#openReads--,
      (error: unknown) => this.#hasEnded || this.#fail(error),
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
    const [own, tag] = [ownKeyOf(key), tagOrKeyOf(keyToBytes(key))]
    const id = idOfKey('', own)
    const known = this.#keys.get(id)
    if (known !== undefined) return known
    const first = this.#keys.values().next().value?.key ?? own
    if (!isSameBytes(tag, tagOrKeyOf(keyToBytes(first)))) {
      const advice = 'Give them the same tag, which is the part in braces, as in "{acme}:alice" and "{acme}:bob"'
      const message = `Cannot use ${quotedKey(own)} in one transaction with ${quotedKey(first)}. ${advice}`
      throw new SunwiseError('CROSS_SLOT', message)
    }
    if (this.#keys.size === Limits.transactionOperationsMax) {
      const message = `Cannot use ${quotedKey(own)}: a transaction has at most ${this.#keys.size} keys. Split it`
      throw new SunwiseError('REQUEST_TOO_LARGE', message)
    }
    const used = new TransactionKey(own)
    this.#keys.set(id, used)
    return used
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
    if (this.#unread.push(used) === 1) this.#latestRead = this.#latestRead.then(() => this.#sendReads())
    return this.#latestRead
  }

  async #sendReads(): Promise<void> {
    this.#throwFailure()
    const keys = this.#unread.splice(0)
    const gets = keys.map(({ key }) => new StoreOperation('get', key, undefined, noOptions))
    const checked = [...this.#keys.values()].filter(({ isRead }) => isRead)
    const results = await this.#send([...gets, ...checked.map(({ check }) => check)])
    for (const [index, used] of keys.entries()) used.recordRead((results[index] as { response: FoundValues }).response)
  }

  async #send(operations: readonly OperationOrCheck[]): Promise<Committed> {
    try {
      return await this.#context.send(operations)
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      const { operation: index, ...extra } = error.extra ?? {}
      const key = operations[Number(index)]?.key
      if (isConflict(error)) this.conflict = key ?? operations[0]!.key
      if (key === undefined) throw error
      const advice = isConflict(error) ? 'It has changed, so the function will run again' : error.message
      const message = `The transaction failed on the key ${quotedKey(key)}. ${advice}`
      throw new SunwiseError(error.code, message, { outcome: error.outcome, extra: { ...extra, key } })
    }
  }
}

/**
 * Whether a commit was sent twice, and its first response was too large to store. That of a failure
 * always fits (model/versions/strong/responses.ts), so the commit has applied.
 */
const isLostSuccess = (error: unknown): boolean =>
  error instanceof SunwiseError && error.code === 'RESPONSE_LIMIT' && error.outcome === 'unknown'

const misuse = (problem: string): SunwiseError =>
  new SunwiseError('BAD_REQUEST', `Cannot use the transaction: ${problem}`)
