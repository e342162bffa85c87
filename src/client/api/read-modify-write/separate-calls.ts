/**
 * Records the **separate calls** of the function of a transaction or an update: those that it makes
 * on the bucket itself. separate-check.ts says what the commit does with them.
 *
 * A call counts as the function's if it starts in its asynchronous context. That is only a guess,
 * because a queue or a pool of the application runs one caller's task in the context of another.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import { SunwiseError } from '../../../base/errors.ts'
import { Limits } from '../../../config.ts'
import { quotedKey } from '../key-bytes.ts'
import { type StoredDigits, separateValues } from '../numbers/stored-digits.ts'
import type { FoundValues } from '../results.ts'
import type { Key, KeyRange } from '../store.ts'
import { type OwnKey, ownKeyOf } from '../to-bytes.ts'
import type { Committed, OperationOrCheck, Presence } from '../transport.ts'
import { idOfKey } from './turns.ts'

/** A bucket, as one `open` or `connect` reaches it. Another `store` may or may not have the same data. */
export type BucketOfStore = {
  readonly store: object
  readonly name: string
  presenceOf(key: OwnKey): Promise<Presence>
}

/** The ETag of a key's value, or `absent`. */
export type ReadVersion = string
export const absent: ReadVersion = ''

/** Returns undefined if the response does not tell the version, as when a proxy has removed the ETag. */
export const versionOf = (hasValue: boolean, etag: string | undefined): ReadVersion | undefined =>
  hasValue ? etag : absent

/** Whether a read would have had the same result if the key had been `current`. Undefined if that is unknown. */
export type ReadTest = (current: FoundValues) => boolean | undefined

/** A list leaves out the keys that are absent, but also those beyond its limit. */
export const isLeftOut: ReadTest = ({ values }) => values.length === 0 || undefined

/** What a separate call has done with a key. */
export type SeparateUse = {
  readonly call: SeparateCall
  readonly version?: ReadVersion | undefined
  /** For a read without a version. */
  readonly confirm?: ReadTest | undefined
  isWrite?: boolean
}

const none: readonly never[] = []
/** The runs that enclose the present code. There are several if a function starts another transaction. */
const enclosing = new AsyncLocalStorage<readonly SeparateCalls[]>()
/** While it is 0, a call need not look at its context. */
let openRuns = 0

const idOf = (key: Key): string => idOfKey('', ownKeyOf(key))

/** One call on a bucket, which tells the functions that have made it what it reads and writes. */
export class SeparateCall {
  readonly bucket: BucketOfStore
  /** For error messages. */
  readonly method: string
  /** Defined if the call reads a range. Takes an `idOfKey`. */
  covers: ((id: string) => boolean) | undefined
  /** Repeats a read whose result tells nothing about single keys. Resolves whether the result is the same. */
  repeat: (() => Promise<boolean>) | undefined
  readonly #runs: readonly SeparateCalls[]

  constructor(bucket: BucketOfStore, method: string, runs: readonly SeparateCalls[]) {
    this.bucket = bucket
    this.method = method
    this.#runs = runs
  }

  recordRead(key: Key, { values, etag }: Pick<FoundValues, 'values' | 'etag'>): void {
    for (const { value } of values) separateValues.set(value, () => SeparateCalls.digitsAmong(this.#runs))
    this.recordPresence(key, values.length > 0, etag)
  }

  /** Records the writes and the checks of a batch or a transaction, before it is sent. */
  recordRequest(operations: readonly OperationOrCheck[]): void {
    for (const { op, key } of operations) {
      if (op === 'check') this.recordUnversionedRead(key)
      else if (op !== 'get') this.recordWrite(key)
    }
  }

  /** Records the gets of a transaction. */
  recordReads(operations: readonly OperationOrCheck[], results: Committed): void {
    for (const [index, result] of results.entries())
      if (result.op === 'get') this.recordRead(operations[index]!.key, result.response)
  }

  recordPresence(key: Key, hasValue: boolean, etag: string | undefined): void {
    this.#record(key, { call: this, version: versionOf(hasValue, etag) })
  }

  recordUnversionedRead(key: Key, confirm?: ReadTest): void {
    this.#record(key, { call: this, confirm })
  }

  /** `confirm` applies to the keys of the range for which the call records no read of their own. */
  recordRange(range: KeyRange, confirm?: ReadTest): void {
    // Ids have one character for each byte, so they have the order of their keys.
    const [prefix = '', gt = '', gte = '', lt, lte] = [range.prefix, range.gt, range.gte, range.lt, range.lte].map(
      (key) => (key === undefined ? undefined : idOf(key)),
    )
    this.covers = (id) =>
      id.startsWith(prefix) && id > gt && id >= gte && (lt === undefined || id < lt) && (lte === undefined || id <= lte)
    for (const run of this.#runs) run.add(undefined, { call: this, confirm })
  }

  /** If the call turns out to write nothing, clear `isWrite` of the result, which makes it a read. @throws BAD_KEY */
  recordWrite(key: Key): SeparateUse {
    return this.#record(key, { call: this, isWrite: true })
  }

  #record(key: Key, use: SeparateUse): SeparateUse {
    const id = idOf(key)
    for (const run of this.#runs) run.add(id, use)
    return use
  }
}

/** The separate calls of one run of a function. Call `close` when its attempt has ended. */
export class SeparateCalls {
  readonly #bucket: BucketOfStore
  #digits: StoredDigits | undefined
  /** By `idOfKey`. Ranges have no id. */
  #uses: Map<string | undefined, SeparateUse[]> | undefined
  #count = 0
  #hasRead = false
  #isOpen = true

  constructor(bucket: BucketOfStore, digits: StoredDigits) {
    this.#bucket = bucket
    this.#digits = digits
    openRuns++
  }

  /** Returns the recorder for a call that starts now, if a function on a bucket of that name makes it. */
  static around(bucket: BucketOfStore, method: string): SeparateCall | undefined {
    const outer = openRuns === 0 ? undefined : enclosing.getStore()
    const runs = outer?.filter((run) => run.#isOpen && run.#bucket.name === bucket.name) ?? none
    return runs.length === 0 ? undefined : new SeparateCall(bucket, method, runs)
  }

  /** Returns the digits of the innermost of `runs` that encloses the present code. */
  static digitsAmong(runs: readonly SeparateCalls[]): StoredDigits | undefined {
    const run = enclosing.getStore()?.findLast((each) => runs.includes(each))
    return run === undefined ? undefined : run.#digits
  }

  /** Whether the present code belongs to a function that is running. */
  static get isInRun(): boolean {
    return enclosing.getStore()?.some((run) => run.#isOpen) ?? false
  }

  /** Calls the function in a context that leads to this object. */
  run<Result>(decide: () => Result): Result {
    const outer = enclosing.getStore()?.filter((run) => run.#isOpen) ?? []
    outer.push(this)
    return enclosing.run(outer, decide)
  }

  add(id: string | undefined, use: SeparateUse): void {
    if (!this.#isOpen) return
    this.#hasRead ||= use.isWrite !== true
    const uses = this.#uses?.get(id) ?? []
    if (isRepeat(use, uses.at(-1)) || ++this.#count > Limits.separateReadsMax) return
    uses.push(use)
    this.#uses ??= new Map()
    this.#uses.set(id, uses)
  }

  /** Returns the uses of a key so far. @throws REQUEST_TOO_LARGE if a read of it may be missing */
  usesOf(key: OwnKey): readonly SeparateUse[] {
    if (this.#uses === undefined) return none
    if (this.#hasRead && this.#count > Limits.separateReadsMax) {
      const message =
        `Cannot write ${quotedKey(key)}: the function has used more than ${Limits.separateReadsMax} keys with separate calls, ` +
        'so its separate reads cannot be checked. Make those calls before the function'
      throw new SunwiseError('REQUEST_TOO_LARGE', message)
    }
    const id = idOf(key)
    const own = this.#uses.get(id) ?? none
    const ranges = this.#uses.get(undefined) ?? none
    return [...own, ...ranges.filter(({ call }) => call.covers!(id) && !own.some((use) => use.call === call))]
  }

  /**
   * Returns the reads among `uses` that need a check. After a separate write of the key, the
   * function would conflict with itself in every run, so none does. A write through another store
   * cancels only the reads of that store, because it may have gone to other data.
   */
  readsAmong(key: OwnKey, uses: readonly SeparateUse[]): readonly SeparateUse[] {
    if (uses.length === 0) return none
    const writes = this.#uses?.get(idOf(key))?.filter(({ isWrite }) => isWrite) ?? none
    const stores = new Set(writes.map(({ call }) => call.bucket.store))
    return stores.has(this.#bucket.store) ? none : uses.filter(({ call }) => !stores.has(call.bucket.store))
  }

  /** Frees the records, because a timer or a socket that the function has created keeps its context. */
  close(): void {
    this.#isOpen = false
    this.#uses = this.#digits = undefined
    openRuns--
  }
}

/** Whether a read adds nothing to the one before it, as when a function polls a key. */
const isRepeat = ({ call, version }: SeparateUse, last: SeparateUse | undefined): boolean =>
  version !== undefined &&
  version === last?.version &&
  call.covers === undefined &&
  call.bucket.store === last.call.bucket.store
