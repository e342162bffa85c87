/**
 * Reads the keys of one slot for a group of scripts, and commits their changes (script-runner.ts).
 * One key needs only a get and a conditional write. Several keys, and a lock, need transactions.
 */
import type { SunwiseError } from '../../../base/errors.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import type {
  Callback,
  DataRequests,
  ETag,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactRequestOptions,
} from '../../../model/requests.ts'
import type { Content } from '../../../model/versions/mutation.ts'
import { discardBuffer } from '../../../os/response-buffers.ts'
import { notWritten } from '../errors.ts'
import { expiryOptionsOf } from '../store-options.ts'
import { readsOf, unchangedSince, type WatchedKey } from '../watched-keys.ts'
import type { TaskResult } from './task.ts'

/** A consistent snapshot of keys. Keys without a value have no ETag, unless they are watched. */
export type Copy = { readonly contents: Map<string, Content | undefined>; readonly etags: Map<string, ETag> }

export class SlotAccess {
  /** Undefined while the bucket does not exist. Its keys then have no values. */
  bucket: ResolvedBucket | undefined = undefined
  readonly #router: Pick<DataRequests, 'get' | 'mutate' | 'transact'>
  readonly #user: string
  #lockId: number | undefined = undefined
  /** Defined while the lock may be held. Any key of the slot will do to release it. */
  #lockedKey: string | undefined = undefined

  constructor(router: Pick<DataRequests, 'get' | 'mutate' | 'transact'>, user: string) {
    this.#router = router
    this.#user = user
  }

  /** Makes the next read lock the slot, until `commit` or `unlock`. */
  lock(): void {
    this.#lockId ??= Math.floor(Math.random() * Number.MAX_SAFE_INTEGER)
  }

  /** If this request is lost, the lock expires. */
  unlock(): void {
    if (this.#lockedKey === undefined) return
    this.#transact([{ op: 'check', key: toBytes(this.#lockedKey), options: {} }], true, undefined, () => {})
  }

  /**
   * Resolves with undefined if the values have more than `bytesMax`. Rejects with a SunwiseError,
   * which is PRECONDITION_FAILED if one of the keys is `watched` and has changed.
   */
  read(keys: readonly string[], watched: readonly WatchedKey[], bytesMax?: number): Promise<Copy | undefined> {
    const { bucket } = this
    const copy: Copy = { contents: new Map(), etags: new Map() }
    for (const key of keys) copy.contents.set(key, undefined)
    for (const { key, etag } of watched) if (etag !== undefined) copy.etags.set(key, etag)
    return new Promise((resolve, reject) => {
      if (bucket === undefined || keys.length === 0) return resolve(copy)
      if (keys.length === 1 && watched.length === 0 && this.#lockId === undefined && bucket.consistency === 'strong') {
        let isTooLarge = false
        const reserve = (bytes: number): boolean => {
          isTooLarge ||= bytesMax !== undefined && bytes > bytesMax
          return !isTooLarge
        }
        const options = { user: this.#user, r: 'quorum', isStoredForm: true, reserve } as const
        return this.#router.get(bucket, toBytes(keys[0]!), options, (error, response) => {
          if (error !== undefined) return isTooLarge ? resolve(undefined) : reject(notWritten(error))
          add(copy, keys[0]!, response!)
          resolve(copy)
        })
      }
      if (this.#lockId !== undefined) this.#lockedKey ??= keys[0]
      this.#transact(readsOf(keys, watched), false, bytesMax, (error, response) => {
        if (error?.code === 'RESPONSE_LIMIT' && bytesMax !== undefined) return resolve(undefined)
        if (error !== undefined) return reject(notWritten(error))
        for (const [index, result] of response!.results.entries())
          if (result.op === 'get') add(copy, keys[index]!, result.response)
        resolve(copy)
      })
    })
  }

  /** Stores the changes if all keys are still as in the copy. Resolves with the error, if any. */
  commit({ contents, etags }: Copy, changes: TaskResult['changes']): Promise<SunwiseError | undefined> {
    const user = this.#user
    const operations = Array.from(contents.keys(), (key) => commitOf(key, etags.get(key), changes))
    const [first] = operations
    return new Promise((resolve) => {
      if (operations.length === 1 && this.#lockId === undefined && first!.op !== 'get' && first!.op !== 'check') {
        const options = { user, needsResponse: false, ...first!.options }
        return this.#router.mutate(
          this.bucket!,
          { op: first!.op, key: first!.key, value: first!.value, options },
          resolve,
        )
      }
      this.#transact(operations, true, undefined, (error) => {
        if (error === undefined) this.#lockedKey = undefined
        resolve(error)
      })
    })
  }

  #transact(
    operations: readonly TransactOperation[],
    endsLock: boolean,
    readBytesMax: number | undefined,
    done: Callback<TransactionResponse>,
  ): void {
    const slotLock = this.#lockId === undefined ? undefined : { id: this.#lockId, ends: endsLock }
    const options: TransactRequestOptions = { user: this.#user, slotLock, readBytesMax, isStoredForm: true }
    this.#router.transact(this.bucket!, operations, options, done)
  }
}

function add({ contents, etags }: Copy, key: string, { values: [stored], etag }: ReadResponse): void {
  if (stored === undefined) return
  const { value, contentType, expiresAtMs = 0 } = stored
  // The value may be a view of a larger pooled buffer. Copy it, or the whole buffer would be cloned
  // to the script's thread.
  contents.set(key, { value: new Uint8Array(value), contentType, expiresAtMs })
  discardBuffer(value)
  etags.set(key, etag!)
}

/** Returns the operation that stores the change of a key, if any, on condition that the key is as it was read. */
function commitOf(key: string, etag: ETag | undefined, changes: TaskResult['changes']): TransactOperation {
  const condition = unchangedSince(etag)
  const content = changes.get(key)
  if (content === undefined) return { op: changes.has(key) ? 'delete' : 'check', key: toBytes(key), options: condition }
  const { value, contentType, expiresAtMs } = content
  return {
    op: 'put',
    key: toBytes(key),
    value,
    options: { ...condition, ...expiryOptionsOf(expiresAtMs), contentType },
  }
}
