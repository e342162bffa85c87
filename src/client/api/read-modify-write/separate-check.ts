/**
 * Turns the separate reads of a transaction's function (separate-calls.ts) into the conditions of
 * its commit.
 *
 * Suppose 50 functions read a counter with `bucket.get`, and write the next number with `tx.put`.
 * Without a check, all of them store 1. So the write gets the condition that the key still has the
 * version of that read, and after a conflict the function runs again, as after a read through `tx`.
 *
 * Some reads have no version: `getSync` returns only bytes, and a list says nothing about the keys
 * that it leaves out. The check then reads the key, and asks whether that state explains the result.
 * A `count` is repeated after that read, and must give the same result. If the check still cannot tell,
 * the function runs again, and the condition is the version that the key had before that run.
 */
import type { FoundValues } from '../results.ts'
import type { OwnKey } from '../to-bytes.ts'
import {
  absent,
  type BucketOfStore,
  type ReadVersion,
  type SeparateCall,
  type SeparateUse,
  versionOf,
} from './separate-calls.ts'
import type { Guard, TransactionKey } from './transaction-key.ts'

/** The separate reads of each key that a function has then written. */
export type SeparateReads = ReadonlyMap<TransactionKey, readonly SeparateUse[]>

const versionIn = ({ values, etag }: FoundValues): ReadVersion | undefined => versionOf(values.length > 0, etag)

const isOf = ({ store }: BucketOfStore, { call }: SeparateUse): boolean => call.bucket.store === store

/** Whether a read of `bucket` has seen another state of its key than `current`. */
export const contradicts = (bucket: BucketOfStore, read: SeparateUse, current: FoundValues): boolean =>
  isOf(bucket, read) &&
  (read.version === undefined ? read.confirm?.(current) === false : read.version !== versionIn(current))

/** Serves all runs of one call. */
export class SeparateCheck {
  readonly #bucket: BucketOfStore
  readonly #read: (key: OwnKey) => Promise<FoundValues>
  /** The keys that the latest run has read without a version. */
  #unversioned: readonly TransactionKey[] = []
  /** By `idOfKey`: the state of those keys before the present run. */
  readonly #before = new Map<string, FoundValues>()

  /** `read` must be linearizable. */
  constructor(bucket: BucketOfStore, read: (key: OwnKey) => Promise<FoundValues>) {
    this.#bucket = bucket
    this.#read = read
  }

  /** Takes note of the reads of a run, which the next one will probably repeat. */
  expect(reads: SeparateReads): void {
    this.#unversioned = [...reads.keys()].filter((used) => !reads.get(used)!.every(this.#isVersioned))
  }

  /** Call this before each further run. */
  async prepare(): Promise<void> {
    this.#before.clear()
    await Promise.all(this.#unversioned.map(async ({ id, key }) => this.#before.set(id, await this.#read(key))))
  }

  /** Returns the condition for each key, or undefined if the function must run again. */
  async guardsOf(reads: SeparateReads): Promise<Map<TransactionKey, Guard> | undefined> {
    const keys = [...reads.keys()]
    const toRepeat = new Set<SeparateCall>()
    const versions = await Promise.all(keys.map((used) => this.#versionOf(used, reads.get(used)!, toRepeat)))
    const guards = new Map<TransactionKey, Guard>()
    for (const [index, used] of keys.entries()) {
      const version = versions[index]
      if (version === undefined) return undefined
      const guard: Guard = version === absent ? { ifNoneMatch: '*' } : { ifMatch: version }
      if (used.differsFrom(guard)) return undefined
      guards.set(used, guard)
    }
    // The function may have closed the client of such a call.
    for (const { repeat } of toRepeat) if (!(await repeat!().catch(() => false))) return undefined
    return guards
  }

  /** Returns the version of a key that explains all its reads, if there is one and the calls in `toRepeat` agree. */
  async #versionOf(
    { id, key }: TransactionKey,
    reads: readonly SeparateUse[],
    toRepeat: Set<SeparateCall>,
  ): Promise<ReadVersion | undefined> {
    const { version } = reads[0]!
    if (reads.every(this.#isVersioned)) return reads.every((read) => read.version === version) ? version : undefined
    const before = this.#before.get(id)
    const current = before ?? (await this.#read(key))
    if (reads.some((read) => contradicts(this.#bucket, read, current))) return undefined
    for (const read of before === undefined ? reads : []) {
      if (read.call.repeat !== undefined) toRepeat.add(read.call)
      else if (!(await this.#isExplained(key, read, current))) return undefined
    }
    return versionIn(current)
  }

  /** Another client may reach this store or another one, so the check asks it whether its read still holds. */
  async #isExplained(key: OwnKey, read: SeparateUse, current: FoundValues): Promise<boolean> {
    if (isOf(this.#bucket, read)) return read.version !== undefined || read.confirm?.(current) === true
    if (read.version === undefined) return false
    try {
      const { hasValue, etag } = await read.call.bucket.presenceOf(key)
      return versionOf(hasValue, etag) === read.version
    } catch {
      // The function may have closed that client.
      return false
    }
  }

  readonly #isVersioned = (read: SeparateUse): boolean => read.version !== undefined && isOf(this.#bucket, read)
}
