/** A bucket of an embedded store. It adds the reads on the calling thread to the common calls. */

import { hash } from 'node:crypto'
import { SunwiseError } from '../../base/errors.ts'
import { identityOf, StoreBucket, type StoreState } from '../../client/api/bucket.ts'
import { type BucketOfStore, type ReadTest, SeparateCalls } from '../../client/api/read-modify-write/separate-calls.ts'
import type { BucketOptions, InputOf, Key } from '../../client/api/store.ts'
import { type BytesLike, bufferToBytes } from '../../client/api/to-bytes.ts'
import { isTracing, newTrace, recordAttempts, traceSync } from '../../client/api/tracing.ts'
import { Limits } from '../../config.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { isCollectionType } from '../../model/versions/collection-format.ts'
import { Operation } from '../../server/client-counters.ts'
import { borrowedKeyBytes } from './borrowed-key.ts'
import type { EmbeddedStore } from './embedded-store.ts'
import type { LocalTransport } from './local-transport.ts'

/** Passed as the duration of a synchronous read, which is counted but not timed. */
const notTimed = -1

/** A bucket of a store in this process. It can also read on the calling thread. */
export class LocalBucket<Content = unknown, Input = InputOf<Content>> extends StoreBucket<Content, Input> {
  readonly #embedded: EmbeddedStore
  readonly #transport: LocalTransport
  readonly #identity: BucketOfStore

  /** @internal Use `open` and `bucket` instead. */
  constructor(store: StoreState<LocalTransport>, name: string, options?: BucketOptions) {
    const transport = store.transportOf(name)
    super(store, name, options, transport)
    this.#embedded = transport.embedded
    this.#transport = transport
    this.#identity = identityOf(store, name)
  }

  /**
   * Returns a copy of a key's value, or undefined if it has none. If the key is not in memory, the
   * call blocks the thread while it reads the disk. A schema does not check these bytes.
   *
   * @throws HAS_SIBLINGS if the key has several values
   * @throws SHARD_UNAVAILABLE while the key's shard recovers, and NOT_RESIDENT if only other nodes
   *   of the cluster hold the key
   */
  getSync(key: Key): Uint8Array | undefined {
    return isTracing() ? this.#traced('getSync', this.#getSync, key) : this.#getSync(key)
  }

  #getSync(key: Key): Uint8Array | undefined {
    const bucket = this.#transport.bucket()
    const keyBytes = borrowedKeyBytes(key)
    const bytes = keyBytes.length
    checkKeyBytes(bytes)
    const value = this.#embedded.parts.reads.get(bucket, keyBytes, bytes)
    this.#count(bucket, keyBytes, bytes, value === undefined ? 0 : value.length)
    SeparateCalls.around(this.#identity, 'getSync')?.recordUnversionedRead(key, confirmOf(value?.length ?? -1, value))
    return value
  }

  /**
   * Copies the value of a key into `into` without allocating. Returns the length of the value, or
   * -1 if the key has none. If `into` is too small, returns `-2 - length`. Up to three bytes after
   * the value may be set to zero, because whole words are copied. Throws the same errors as
   * `getSync`.
   */
  getInto(key: Key, into: BytesLike): number {
    return isTracing() ? this.#traced('getInto', this.#getInto, key, into) : this.#getInto(key, into)
  }

  #getInto(key: Key, into: BytesLike): number {
    const target = bufferToBytes(into, 'target', 'BAD_REQUEST')
    const bucket = this.#transport.bucket()
    const keyBytes = borrowedKeyBytes(key)
    const bytes = keyBytes.length
    checkKeyBytes(bytes)
    const length = this.#embedded.parts.reads.getInto(bucket, keyBytes, bytes, target)
    this.#count(bucket, keyBytes, bytes, Math.max(0, length))
    SeparateCalls.around(this.#identity, 'getInto')?.recordUnversionedRead(
      key,
      length < 0 ? confirmOf(length === -1 ? -1 : -2 - length) : confirmOf(length, target.subarray(0, length)),
    )
    return length
  }

  #traced<Args extends unknown[], Result>(operation: string, read: (...args: Args) => Result, ...args: Args): Result {
    const trace = newTrace(operation, this.name)
    recordAttempts(trace, this.#embedded.info.nodeId)
    return traceSync(trace, () => read.apply(this, args))
  }

  #count(bucket: ResolvedBucket, key: Uint8Array, keyBytes: number, valueBytes: number): void {
    const { counters, recordedCall } = this.#embedded
    counters.request(Operation.get, 200, notTimed, valueBytes, recordedCall.ofRead(bucket, key, keyBytes))
  }
}

/** Returns the test whether a key has a value of this `length`, or none for -1, and these `bytes` if they were read. */
function confirmOf(length: number, bytes?: Uint8Array): ReadTest {
  const digest = bytes && hash('sha256', bytes)
  return ({ values: [current] }) => {
    if (current === undefined) return length === -1
    // A synchronous read returns a collection of Redis in another form than `get` does.
    if (isCollectionType(current.contentType)) return undefined
    return current.value.length === length && (digest === undefined || digest === hash('sha256', current.value))
  }
}

function checkKeyBytes(bytes: number): void {
  if (bytes >= 1 && bytes <= Limits.keyBytesMax) return
  throw new SunwiseError('BAD_KEY', `Cannot use a key of ${bytes} bytes: it must have 1 to ${Limits.keyBytesMax}`)
}
