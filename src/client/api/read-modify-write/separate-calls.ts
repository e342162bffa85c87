/**
 * Records the **separate calls** of a transaction's function: those that it makes on the bucket
 * itself instead of the transaction. separate-check.ts says what the commit does with them.
 *
 * A call counts as the function's if it starts in its asynchronous context. That is only a guess,
 * because a queue or a pool of the application runs one caller's task in the context of another.
 */
import { AsyncLocalStorage } from 'node:async_hooks'
import type { LongIntegers } from '../long-integers.ts'
import type { FoundValues } from '../results.ts'
import type { Key } from '../store.ts'
import { ownKeyOf } from '../to-bytes.ts'
import { idOfKey } from './turns.ts'
import type { UpdateKeyState } from './update-write.ts'

/** The condition that a key is still as it was read. */
export type Guard = UpdateKeyState['guard']

/** Identifies a bucket. Another store may have a bucket of the same name, with other versions. */
export type BucketOfStore = { readonly store: object; readonly name: string }

/** A run records at most this many keys. The commit does not check further ones. */
const keysMax = 100_000

const none: readonly SeparateCalls[] = []
/** The runs that enclose the present code. There are several if a function starts another transaction. */
const enclosing = new AsyncLocalStorage<readonly SeparateCalls[]>()
/** While it is 0, a call need not look at its context. */
let openRuns = 0

const idOf = (key: Key): string => idOfKey('', ownKeyOf(key))

/** The separate calls of one run of a function. Call `close` when its attempt has ended. */
export class SeparateCalls {
  readonly #bucket: BucketOfStore
  readonly #integers: LongIntegers
  /** By `idOfKey`: the version of the first read, or undefined after a separate write. */
  #versions: Map<string, Guard | undefined> | undefined
  #isOpen = true

  constructor(bucket: BucketOfStore, integers: LongIntegers) {
    this.#bucket = bucket
    this.#integers = integers
    openRuns++
  }

  /** Returns the open runs for which a call that starts now on `bucket` is a separate one. */
  static around({ store, name }: BucketOfStore): readonly SeparateCalls[] {
    const runs = openRuns === 0 ? undefined : enclosing.getStore()
    return runs?.filter((run) => run.#isOpen && run.#bucket.store === store && run.#bucket.name === name) ?? none
  }

  /** Whether the present code belongs to a function that is running. */
  static get isInRun(): boolean {
    return enclosing.getStore()?.some((run) => run.#isOpen) ?? false
  }

  /** Calls the function in a context that leads to this object. */
  run<Result>(decide: () => Result): Result {
    const outer = enclosing.getStore()?.filter((run) => run.#isOpen) ?? none
    return enclosing.run(outer.concat(this), decide)
  }

  /** Returns the version that a separate call has read, unless another one has written the key. */
  versionOf(id: string): Guard | undefined {
    return this.#versions?.get(id)
  }

  recordRead(key: Key, { values, etag }: Pick<FoundValues, 'values' | 'etag'>): void {
    if (!this.#hasCapacity) return
    for (const { value } of values) this.#integers.watch(value)
    const id = idOf(key)
    this.#versions ??= new Map()
    if (!this.#versions.has(id)) this.#versions.set(id, values.length === 0 ? { ifNoneMatch: '*' } : { ifMatch: etag! })
  }

  /** The function would conflict with its own write in every run, so the key gets no check. @throws BAD_KEY */
  recordWrite(key: Key): void {
    const id = idOf(key)
    if (!this.#hasCapacity && this.#versions?.has(id) !== true) return
    this.#versions ??= new Map()
    this.#versions.set(id, undefined)
  }

  /** Frees the records, because a timer or a socket that the function has created keeps its context. */
  close(): void {
    this.#isOpen = false
    this.#versions = undefined
    this.#integers.clear()
    openRuns--
  }

  get #hasCapacity(): boolean {
    return this.#isOpen && (this.#versions?.size ?? 0) < keysMax
  }
}
