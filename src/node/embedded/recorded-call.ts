/** Describes a call of the application to the counters of the load (server/load/load-recorder.ts). */
import { noBytes } from '../../base/bytes.ts'
import type { RecordedRequest } from '../../server/load/load-format.ts'

export type CallOperation = { readonly op: string; readonly key: Uint8Array; readonly value?: Uint8Array | undefined }
type Operations = readonly CallOperation[]

const noDetails = { queueMs: 0 }

/** One object serves all calls of a store, because each is counted right after it is described. */
export class RecordedCall implements RecordedRequest {
  bucket: RecordedRequest['bucket'] = undefined
  list: RecordedRequest['list'] = undefined
  keyCount = 0
  readonly user = ''
  readonly extraMs = 0
  #key: Uint8Array = noBytes
  #keyBytes = 0
  #isRead = false
  #operations: Operations | undefined = undefined

  /** Describes a read of the key in the first `keyBytes` of `key`. */
  ofRead(bucket: RecordedRequest['bucket'], key: Uint8Array, keyBytes: number): this {
    this.#isRead = true
    return this.#ofKey(bucket, key, keyBytes)
  }

  /** Describes a write of one key. */
  ofWrite(bucket: RecordedRequest['bucket'], key: Uint8Array): this {
    this.#isRead = false
    return this.#ofKey(bucket, key, key.length)
  }

  #ofKey(bucket: RecordedRequest['bucket'], key: Uint8Array, keyBytes: number): this {
    this.bucket = bucket
    this.keyCount = 1
    this.#key = key
    this.#keyBytes = keyBytes
    this.#operations = this.list = undefined
    return this
  }

  /** Describes a batch or a transaction. */
  ofOperations(bucket: RecordedRequest['bucket'], operations: Operations): this {
    this.bucket = bucket
    this.keyCount = operations.length
    this.#isRead = true
    this.#operations = operations
    this.list = undefined
    return this
  }

  /** Describes a page of a list. */
  ofList(bucket: RecordedRequest['bucket'], list: RecordedRequest['list']): this {
    this.ofOperations(bucket, []).list = list
    return this
  }

  keyAt(index: number): Uint8Array {
    return this.#operations?.[index]?.key ?? this.#key.subarray(0, this.#keyBytes)
  }

  readsAt(index: number): boolean {
    const op = this.#operations?.[index]?.op
    return op === undefined ? this.#isRead : op === 'get' || op === 'check'
  }

  details(): typeof noDetails {
    return noDetails
  }
}
