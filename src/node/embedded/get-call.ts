/**
 * Receives the router's response to one `get`, and counts the call. If the key is in memory, the
 * router responds before it returns. The call then needs no promise, and its object can be reused.
 */
import { copyOf, noBytes } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import type { FoundValues } from '../../client/api/results.ts'
import type { Key } from '../../client/api/store.ts'
import type { Callback, ResolvedBucket } from '../../model/requests.ts'
import { Operation } from '../../server/client-counters.ts'
import type { EmbeddedStore } from './embedded-store.ts'
import { libraryErrorOf } from './library-errors.ts'

export class GetCall {
  readonly #embedded: EmbeddedStore
  #bucket: ResolvedBucket | undefined
  #key: Uint8Array = noBytes
  #startedAtMs = 0
  #found: FoundValues | undefined
  #error: SunwiseError | undefined
  /** Settles the promise, if the call has one. */
  #settle: Callback<FoundValues> | undefined

  constructor(embedded: EmbeddedStore) {
    this.#embedded = embedded
  }

  /** `key` must stay the same until the call has ended or has a promise. */
  begin(bucket: ResolvedBucket, key: Uint8Array): void {
    this.#bucket = bucket
    this.#key = key
    this.#startedAtMs = this.#embedded.counters.beginCall()
  }

  /** The callback for the router. */
  readonly done: Callback<FoundValues> = (error, found) => {
    const { counters, recordedCall } = this.#embedded
    const valueBytes = found?.values[0]?.value.length ?? 0
    recordedCall.ofRead(this.#bucket, this.#key, this.#key.length)
    counters.call(Operation.get, error, this.#startedAtMs, valueBytes, recordedCall)
    if (this.#settle !== undefined) return this.#settle(error, found)
    this.#error = error
    this.#found = found
  }

  /** Returns the response if the call has succeeded already, and drops the reference to it. */
  takeFound(): FoundValues | undefined {
    const found = this.#found
    this.#found = undefined
    return found
  }

  /** Returns the promise of a call that has failed, or still runs. The object must not be reused. */
  promise<Result>(key: Key, resultOf: (found: FoundValues, key: Key) => Result): Promise<Result> {
    if (this.#error !== undefined) return Promise.reject(libraryErrorOf(this.#error))
    this.#key = copyOf(this.#key)
    return new Promise((resolve, reject) => {
      this.#settle = (error, found) =>
        error === undefined ? resolve(resultOf(found!, key)) : reject(libraryErrorOf(error))
    })
  }
}
