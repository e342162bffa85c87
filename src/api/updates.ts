/**
 * Implements `update` and `merge`. Both read a key, call the application's function, and write its
 * result. In a strong bucket the write has a condition, and the call starts again if that fails.
 * Elsewhere it has the context of the read. The receipt of the read tells the kind of the bucket.
 *
 * Only a failed condition starts another attempt. After any other error the write may have been
 * applied, so the function is not called again.
 */
import { SunwiseError } from '../base/errors.ts'
import { ownBytesOfKey } from '../base/to-bytes.ts'
import { checkTimeout } from './option-checks.ts'
import { EntryResult, entryOf, type Found, quotedKey, textOfContext, ValueResult } from './results.ts'
import type {
  CallOptions,
  DeleteOptions,
  Entry,
  GetOptions,
  Key,
  MergeOptions,
  NextValue,
  PutOptions,
  Value,
  Written,
} from './store.ts'
import { decodeValue, encodeReplacement, encodeValue } from './value-encoding.ts'

/** The pause after a conflict is at most `2 ** pauseDoublingsMax` times the attempt's duration. */
const pauseDoublingsMax = 5

/** The bucket operations that an update needs. */
export type UpdatedBucket = {
  readonly name: string
  /** Reads a key. Also returns the context of a deleted key. */
  find(key: Key, options: GetOptions): Promise<Found>
  put(key: Key, value: Uint8Array, options: PutOptions): Promise<Written>
  delete(key: Key, options: DeleteOptions): Promise<Written>
}

/** One call of `update` or `merge`. */
export type Change = {
  readonly key: Key
  /** Gets the decoded values of the key. */
  readonly next: (values: readonly unknown[]) => NextValue
  readonly needsStrongBucket: boolean
  readonly options: MergeOptions & { readonly timeoutMs: number }
}

/** Runs the updates and merges of one store. */
export class Updates {
  /** The latest running update of each key. The promise resolves when it releases the key's lock. */
  readonly #locks = new Map<string, Promise<void>>()

  /**
   * Runs one change. See `Bucket.update` and `Bucket.merge`.
   *
   * @throws PRECONDITION_FAILED if other writers kept changing the key until the deadline
   */
  async run(bucket: UpdatedBucket, change: Change): Promise<Entry | undefined> {
    const { timeoutMs, signal, r, ...write } = change.options
    checkTimeout(timeoutMs)
    const keyBytes = ownBytesOfKey(change.key)
    const key = typeof change.key === 'string' ? change.key : keyBytes
    const deadline = performance.now() + timeoutMs
    const call = (): CallOptions => {
      const leftMs = Math.max(1, Math.floor(deadline - performance.now()))
      return { timeoutMs: Math.min(timeoutMs, leftMs), ...(signal === undefined ? {} : { signal }) }
    }
    using _lock = await this.#lock(`${bucket.name}/${Buffer.from(keyBytes).toString('latin1')}`, deadline, signal)
    let level = r
    for (let attempt = 1; ; attempt++) {
      const beganMs = performance.now()
      let found = await bucket.find(key, { ...call(), ...(level === undefined ? {} : { r: level }) })
      if (found.receipt.linearizable === undefined && change.needsStrongBucket) throw notStrong(bucket.name, key)
      if (found.receipt.linearizable === false) {
        // A function that returns undefined would act on an old value, unnoticed by any condition.
        level = 'quorum'
        found = await bucket.find(key, { ...call(), r: level })
      }
      const readMs = performance.now() - beganMs
      const values = found.values.map((value) => decodeValue(new ValueResult(value), key))
      const next = await settledBy(deadline, signal, change.next(values))
      if (next === undefined || (next === null && values.length === 0)) return entryOf(found, key)
      // Do not start a write that cannot finish in time. It would replace a known failure with a
      // timeout of unknown outcome.
      if (attempt > 1 && deadline - performance.now() <= 2 * readMs) throw overtaken(key, attempt - 1)
      try {
        return await replace(bucket, key, found, next, { ...call(), ...write })
      } catch (error) {
        if (!isConflict(error)) throw error
      }
      const nowMs = performance.now()
      const attemptMs = nowMs - beganMs
      const spareMs = deadline - nowMs - 2 * attemptMs
      if (spareMs <= 0) throw overtaken(key, attempt)
      // More failures mean more writers, so pause longer. Leave time for further attempts.
      const pauseMsMax = Math.min(attemptMs * 2 ** Math.min(attempt, pauseDoublingsMax), spareMs / 4)
      await settledBy(deadline, signal, new Promise((resolve) => setTimeout(resolve, Math.random() * pauseMsMax)))
    }
  }

  /**
   * Waits until the previous update of the key ends. Concurrent updates would leave siblings, or in
   * a strong bucket make each other retry.
   */
  async #lock(name: string, deadline: number, signal: AbortSignal | undefined): Promise<Disposable> {
    const before = this.#locks.get(name)
    const { promise, resolve } = Promise.withResolvers<void>()
    this.#locks.set(name, promise)
    const end = (): void => {
      if (this.#locks.get(name) === promise) this.#locks.delete(name)
      resolve()
    }
    try {
      if (before !== undefined) await settledBy(deadline, signal, before)
    } catch (error) {
      // The next update must still wait for the one that runs.
      void before?.then(end)
      throw error
    }
    return { [Symbol.dispose]: end }
  }
}

/** Replaces what a read has `found` by `next`. Null deletes the key. */
async function replace(
  bucket: UpdatedBucket,
  key: Key,
  found: Found,
  next: Value,
  options: Omit<MergeOptions, 'r'>,
): Promise<Entry | undefined> {
  const { ttlMs, expiresAtMs, contentType: givenType, ...levels } = options
  if (next === null) {
    await bucket.delete(key, { ...levels, ...guardOf(found) })
    return undefined
  }
  const [winner] = found.values
  const { value, contentType } =
    givenType === undefined
      ? encodeReplacement(next, winner && new ValueResult(winner))
      : { value: encodeValue(next), contentType: givenType }
  const expiry = (ttlMs ?? expiresAtMs) === undefined ? expiryAfter(found.values) : {}
  const written = await bucket.put(key, value, { ...options, ...expiry, contentType, ...guardOf(found) })
  const { etag, context, receipt } = written
  const stored = { value, contentType, expiresAtMs: written.expiresAtMs, modifiedAtMs: written.modifiedAtMs }
  return new EntryResult(key, { values: [stored], etag, context, receipt })
}

const isConflict = (error: unknown): boolean =>
  error instanceof SunwiseError && error.code === 'PRECONDITION_FAILED' && error.outcome === 'none'

function notStrong(bucket: string, key: Key): SunwiseError {
  return new SunwiseError(
    'NEEDS_STRONG_BUCKET',
    `Cannot update ${quotedKey(key)}: the bucket "${bucket}" is available, so concurrent updates would not see ` +
      "each other. Use a strong bucket, such as store.bucket('strong'), or merge(key, (values) => next)",
  )
}

function overtaken(key: Key, attempts: number): SunwiseError {
  return new SunwiseError(
    'PRECONDITION_FAILED',
    `Cannot change ${quotedKey(key)} within the time limit: another writer came first in each attempt (${attempts}). ` +
      'Nothing was written; try again, or raise timeoutMs',
  )
}

/** Returns the options that tie a write to what was read. */
function guardOf({ receipt, values, etag, context }: Found): Pick<PutOptions, 'context' | 'ifMatch' | 'ifNoneMatch'> {
  if (receipt.linearizable === undefined) return { context: textOfContext(context) }
  return values.length === 0 ? { ifNoneMatch: '*' } : { ifMatch: etag! }
}

/**
 * Returns the latest expiry of the values, so that a merge shortens the life of no sibling. It is a
 * point in time: a remaining time to live would grow with each change, by the latency and by the
 * difference between the clocks of client and server.
 */
function expiryAfter(values: Found['values']): Pick<PutOptions, 'ttlMs' | 'expiresAtMs'> {
  if (values.length === 0) return {}
  const expiresAtMs = Math.max(...values.map((value) => value.expiresAtMs ?? Number.POSITIVE_INFINITY))
  return expiresAtMs === Number.POSITIVE_INFINITY ? { ttlMs: Number.POSITIVE_INFINITY } : { expiresAtMs }
}

function isPromise<Result>(work: Result | Promise<Result>): work is Promise<Result> {
  return typeof work === 'object' && work !== null && 'then' in work && typeof work.then === 'function'
}

/** Waits for `work` until the deadline. @throws TIMEOUT, ABORTED */
async function settledBy<Result>(
  deadline: number,
  signal: AbortSignal | undefined,
  work: Result | Promise<Result>,
): Promise<Result> {
  // `instanceof` would miss the promises of test runners and other libraries.
  if (!isPromise(work)) return work
  const { promise, reject } = Promise.withResolvers<never>()
  const abort = (): void =>
    reject(new SunwiseError('ABORTED', 'The caller aborted the update', { outcome: 'none', cause: signal?.reason }))
  signal?.addEventListener('abort', abort)
  const timer = setTimeout(
    () => reject(new SunwiseError('TIMEOUT', 'The update timed out before it could write', { outcome: 'none' })),
    Math.max(0, deadline - performance.now()),
  )
  try {
    if (signal?.aborted) abort()
    return await Promise.race([work, promise])
  } finally {
    clearTimeout(timer)
    signal?.removeEventListener('abort', abort)
  }
}
