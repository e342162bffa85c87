/**
 * Implements `update`: reads a key, merges its values, and writes the result. In a strong bucket the
 * write has a condition, and the update starts again if that fails. Elsewhere it has the context of
 * the read. The receipt of the read tells the kind of the bucket.
 */
import { SunwiseError } from '../base/errors.ts'
import { ownBytesOfKey } from '../base/to-bytes.ts'
import { checkTimeout } from './option-checks.ts'
import { EntryResult, entryOf, type Found, textOfContext, ValueResult } from './results.ts'
import type {
  CallOptions,
  DeleteOptions,
  Entry,
  GetOptions,
  Key,
  Merge,
  PutOptions,
  UpdateOptions,
  Value,
  Written,
} from './store.ts'
import { contentTypeOf, encodeValue } from './value-encoding.ts'

/** The pause after a conflict is at most `2 ** pauseDoublingsMax` times the attempt's duration. */
const pauseDoublingsMax = 5
const defaultType = 'application/octet-stream'

/**
 * An update keeps an expiry as a point in time. A remaining time to live would grow with each
 * update, by the latency and by the difference between the clocks of client and server.
 */
export type UpdatePutOptions = PutOptions & { readonly expiresAtMs?: number }

/** The bucket operations that an update needs. */
export type UpdatedBucket = {
  readonly name: string
  /** Reads a key. Also returns the context of a deleted key. */
  find(key: Key, options: GetOptions): Promise<Found>
  put(key: Key, value: Uint8Array, options: UpdatePutOptions): Promise<Written>
  delete(key: Key, options: DeleteOptions): Promise<Written>
}

/** Runs the updates of one store. */
export class Updates {
  /** The latest running update of each key. The promise resolves when it releases the key's lock. */
  readonly #locks = new Map<string, Promise<void>>()

  /**
   * Runs one update. See `Bucket.update`. `timeoutMsDefault` applies if `options` has no timeout.
   *
   * @throws PRECONDITION_FAILED if other writers kept changing the key until the deadline
   */
  async run(
    bucket: UpdatedBucket,
    key: Key,
    merge: Merge,
    { timeoutMs: own, signal, r, ...write }: UpdateOptions,
    timeoutMsDefault: number,
  ): Promise<Entry | undefined> {
    const timeoutMs = own ?? timeoutMsDefault
    checkTimeout(timeoutMs)
    const ownKey = typeof key === 'string' ? key : ownBytesOfKey(key)
    const deadline = performance.now() + timeoutMs
    const call = (): CallOptions => {
      const leftMs = Math.max(1, Math.floor(deadline - performance.now()))
      return { timeoutMs: Math.min(timeoutMs, leftMs), ...(signal === undefined ? {} : { signal }) }
    }
    using _lock = await this.#lock(
      `${bucket.name}/${Buffer.from(ownBytesOfKey(key)).toString('latin1')}`,
      deadline,
      signal,
    )
    let level = r
    let conflict: SunwiseError | undefined
    for (let attempt = 1; ; attempt++) {
      const beganMs = performance.now()
      let found = await bucket.find(ownKey, { ...call(), ...(level === undefined ? {} : { r: level }) })
      if (found.receipt.linearizable === false) {
        // A merge that returns undefined would act on an old value, unnoticed by any condition.
        level = 'quorum'
        found = await bucket.find(ownKey, { ...call(), r: level })
      }
      const readMs = performance.now() - beganMs
      const values = found.values.map((value) => new ValueResult(value))
      const merged = await settledBy(deadline, signal, merge(values))
      if (merged === undefined || (merged === null && values.length === 0)) return entryOf(found, ownKey)
      // Do not start a write that cannot finish in time. It would replace a known failure with a
      // timeout of unknown outcome.
      if (conflict !== undefined && deadline - performance.now() <= 2 * readMs) throw conflict
      try {
        if (merged === null) {
          const { ttlMs: _ttl, expiresAtMs: _expiry, contentType: _type, ...levels } = write
          await bucket.delete(ownKey, { ...call(), ...levels, ...guardOf(found) })
          return undefined
        }
        const value = encodeValue(merged)
        const contentType = write.contentType ?? contentTypeAfter(values, merged)
        const expiry = (write.ttlMs ?? write.expiresAtMs) === undefined ? expiryAfter(values) : {}
        const kept = { ...expiry, contentType }
        const written = await bucket.put(ownKey, value, { ...call(), ...write, ...kept, ...guardOf(found) })
        const { etag, expiresAtMs, modifiedAtMs, receipt } = written
        const left = [{ value, contentType, expiresAtMs, modifiedAtMs }]
        return new EntryResult(ownKey, { values: left, etag, context: written.context, receipt })
      } catch (error) {
        const isConflict =
          error instanceof SunwiseError && error.code === 'PRECONDITION_FAILED' && error.outcome === 'none'
        const nowMs = performance.now()
        const attemptMs = nowMs - beganMs
        const spareMs = deadline - nowMs - 2 * attemptMs
        if (!isConflict || spareMs <= 0) throw error
        conflict = error
        // More failures mean more writers, so pause longer. Leave time for further attempts.
        const pauseMsMax = Math.min(attemptMs * 2 ** Math.min(attempt, pauseDoublingsMax), spareMs / 4)
        const pause = new Promise((resolve) => setTimeout(resolve, Math.random() * pauseMsMax))
        await settledBy(deadline, signal, pause)
      }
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

/** Returns the options that tie a write to what was read. */
function guardOf({ receipt, values, etag, context }: Found): Pick<PutOptions, 'context' | 'ifMatch' | 'ifNoneMatch'> {
  if (receipt.linearizable === undefined) return { context: textOfContext(context) }
  return values.length === 0 ? { ifNoneMatch: '*' } : { ifMatch: etag! }
}

/** Returns the content type of the winner, unless it has none or `merged` is a stored value. */
function contentTypeAfter([winner]: readonly ValueResult[], merged: Value): string {
  const isKept = winner !== undefined && winner.contentType !== defaultType && !(merged instanceof ValueResult)
  return isKept ? winner.contentType : (contentTypeOf(merged) ?? defaultType)
}

/** Returns the latest expiry of the values, so that a merge shortens the life of no sibling. */
function expiryAfter(values: readonly ValueResult[]): Pick<UpdatePutOptions, 'ttlMs' | 'expiresAtMs'> {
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
