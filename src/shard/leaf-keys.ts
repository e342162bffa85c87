/**
 * Collects the keys in some leaves of a hash tree, with the digests of their dots, during a pass
 * over the partition. It is the response to the `leafKeys` command (command.ts).
 *
 * The response is bounded. If there are too many keys, the last leaves of the request are left out,
 * and the other replica must request them again.
 */
import { ByteWriter, noBytes } from '../base/bytes.ts'
import type { SunwiseError } from '../base/errors.ts'
import type { RecordCollector } from '../storage/partitions/partition-pass.ts'
import type { RecordHasher } from '../storage/partitions/record-hasher.ts'
import { recordBucket, recordHeaderBytes, recordKeyBytes } from '../storage/record.ts'
import type { ShardStore } from '../storage/store.ts'
import { compareRecordKey } from '../storage/tables/sstable.ts'

/** Maximum size of the keys in one response. */
const keysBytesMax = 1024 * 1024
/** Bytes per key in the response, in addition to the key. */
const entryBytes = 16

type LeafKey = { readonly bucketId: number; readonly key: Uint8Array; readonly low: number; readonly high: number }

/**
 * Lists the keys in the first of these leaves, as they are at some moment after the call. `keys` is
 * the encoded response. Errors: TABLE_CORRUPT, DISK_FAILED.
 */
export function listLeaves(
  { passes, recordHasher }: ShardStore,
  partition: number,
  leaves: readonly number[],
  done: (error: SunwiseError | undefined, keys: Uint8Array, bytesRead: number) => void,
): void {
  const keys = new LeafKeys(recordHasher, leaves)
  const pass = passes.follow(partition, keys)
  const stepped = (error: SunwiseError | undefined): void => {
    if (error === undefined && !pass.isDone) return passes.step(pass, stepped)
    passes.leave(pass)
    done(error, error === undefined ? keys.encode() : noBytes, pass.bytesRead)
  }
  passes.step(pass, stepped)
}

class LeafKeys implements RecordCollector {
  readonly #recordHasher: RecordHasher
  readonly #leaves: readonly number[]
  /** Keys by leaf, in the order of the query. */
  #keys = new Map<number, LeafKey[]>()
  #bytes = 0

  constructor(recordHasher: RecordHasher, leaves: readonly number[]) {
    this.#recordHasher = recordHasher
    this.#leaves = [...new Set(leaves)]
    this.clear()
  }

  clear(): void {
    this.#keys = new Map(this.#leaves.map((leaf) => [leaf, []]))
    this.#bytes = 0
  }

  add(u8: Uint8Array, i32: Int32Array, at: number): void {
    const keys = this.#keys.get(this.#recordHasher.leafOf(u8, i32, at))
    if (keys === undefined) return
    const { low, high } = this.#recordHasher.digestOf(u8, i32, at)
    if (low === 0 && high === 0) return
    const keyStart = at + recordHeaderBytes
    const key = u8.slice(keyStart, keyStart + recordKeyBytes(u8, at))
    keys.push({ bucketId: recordBucket(i32, at), key, low, high })
    this.#bytes += entryBytes + key.length
    while (this.#bytes > keysBytesMax && this.#keys.size > 1) this.#dropLastLeaf()
  }

  remove(u8: Uint8Array, i32: Int32Array, at: number): void {
    const keys = this.#keys.get(this.#recordHasher.leafOf(u8, i32, at)) ?? []
    const position = keys.findIndex(
      ({ bucketId, key }) => compareRecordKey(u8, i32, at, bucketId, key, 0, key.length) === 0,
    )
    // A key without versions was not added.
    if (position < 0) return
    this.#bytes -= entryBytes + keys[position]!.key.length
    keys.splice(position, 1)
  }

  #dropLastLeaf(): void {
    const leaf = this.#leaves[this.#keys.size - 1]!
    const keys = this.#keys.get(leaf)!
    this.#keys.delete(leaf)
    for (const { key } of keys) this.#bytes -= entryBytes + key.length
  }

  /** Encodes the response as command.ts describes. */
  encode(): Uint8Array {
    const result = new ByteWriter(1024)
    result.u16(this.#keys.size)
    for (const [leaf, keys] of this.#keys) {
      for (const { bucketId, key, low, high } of keys) {
        result.u16(leaf)
        result.u16(key.length)
        result.u32(bucketId)
        result.u32(low)
        result.u32(high)
        result.raw(key)
      }
    }
    return result.toBytes()
  }
}
