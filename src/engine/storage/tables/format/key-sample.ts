/**
 * The number of values that a table has in each bucket, and a random sample of their keys. The
 * sample tells later which share of them was replaced, deleted or has expired (usage-estimator.ts).
 * It is a part of the heap in a table's meta. Numbers are little-endian.
 *
 *   u32 buckets
 *   buckets x { u32 bucketId, u32 keys, u64 bytes, u16 samples, u32 offset of the first sample }
 *   samples: { u16 partition, u32 recordBytes, u64 expiry in ms or 0, u16 keyBytes, key }
 *
 * Buckets are sorted by id. The samples of a bucket are the keys with the lowest hashes, lowest
 * first, so any prefix of them is a random sample too.
 */
import { ByteReader, ByteWriter, u32At } from '../../../../base/bytes.ts'
import { bucketIdAt, expiryAt, isClientValue, keyBytesAt, recordHeaderBytes, sizeAt } from '../../record.ts'
import { MetaWord } from './sstable.ts'

export type SampledKey = {
  readonly partition: number
  readonly bytes: number
  /** When the value expires. 0 if it never does. */
  readonly expiresAtMs: number
  readonly key: Uint8Array
}

export type BucketSample<Key = SampledKey> = { keys: number; bytes: number; samples: Key[] }

const entryBytes = 22
const sampleHeaderBytes = 16
/** Maximum size of a table's samples. Each bucket keeps one sample even beyond this limit. */
const sampleBytesMax = 8192

const sizeOf = (samples: readonly SampledKey[]): number =>
  samples.reduce((sum, { key }) => sum + sampleHeaderBytes + key.length, 0)

/** Samples the square root of the number of keys in each bucket. */
export class KeySampler {
  readonly #buckets = new Map<number, BucketSample<SampledKey & { readonly rank: number }>>()

  /** Counts the record at `at`. `hash` is a 32-bit hash of its key. */
  add(partition: number, hash: number, u8: Uint8Array, i32: Int32Array, at: number): void {
    if (!isClientValue(u8, at)) return
    let bucket = this.#buckets.get(bucketIdAt(i32, at))
    if (bucket === undefined) {
      bucket = { keys: 0, bytes: 0, samples: [] }
      this.#buckets.set(bucketIdAt(i32, at), bucket)
    }
    const bytes = sizeAt(i32, at)
    bucket.keys++
    bucket.bytes += bytes
    // The lowest ranks end at about 1 / sqrt(keys). Twice that leaves a margin for chance.
    const rank = (hash >>> 0) / 2 ** 32
    if (rank * rank * bucket.keys > 4) return
    const key = new Uint8Array(u8.subarray(at + recordHeaderBytes, at + recordHeaderBytes + keyBytesAt(u8, at)))
    bucket.samples.push({ rank, partition, bytes, expiresAtMs: expiryAt(u8, i32, at), key })
  }

  /** Appends the encoded sample. Call it once. */
  finish(writer: ByteWriter): void {
    const buckets = [...this.#buckets].sort(([a], [b]) => a - b)
    for (const [, { keys, samples }] of buckets) samples.sort((a, b) => a.rank - b.rank).splice(Math.ceil(keys ** 0.5))
    writeSample(writer, buckets)
  }
}

/** Encodes the samples of ascending buckets, and shortens them if they are too large. */
function writeSample(writer: ByteWriter, buckets: readonly (readonly [number, BucketSample])[]): void {
  const share = sampleBytesMax / buckets.reduce((sum, [, { samples }]) => sum + sizeOf(samples), 0)
  let offset = 4 + entryBytes * buckets.length
  writer.u32(buckets.length)
  for (const [bucketId, { keys, bytes, samples }] of buckets) {
    samples.splice(Math.max(1, Math.floor(samples.length * share)))
    writer.u32(bucketId)
    writer.u32(keys)
    writer.u64(bytes)
    writer.u16(samples.length)
    writer.u32(offset)
    offset += sizeOf(samples)
  }
  for (const { partition, bytes, expiresAtMs, key } of buckets.flatMap(([, { samples }]) => samples)) {
    writer.u16(partition)
    writer.u32(bytes)
    writer.u64(Math.min(expiresAtMs, Number.MAX_SAFE_INTEGER))
    writer.u16(key.length)
    writer.raw(key)
  }
}

/**
 * Returns the encoded sample for the pieces of a growing table. The counts are exact, but the keys
 * of a bucket all come from its first piece.
 */
export function joinKeySamples(metas: readonly Int32Array[]): Uint8Array {
  const buckets = new Map<number, BucketSample>()
  for (const meta of metas) {
    const u8 = encodedSampleOf(meta)
    for (let entry = 0; entry < u32At(u8, 0); entry++) {
      const bucketId = u32At(u8, 4 + entry * entryBytes)
      const own = readKeySample(meta, bucketId, Number.POSITIVE_INFINITY)!
      const { keys = 0, bytes = 0, samples = own.samples } = buckets.get(bucketId) ?? {}
      buckets.set(bucketId, { keys: keys + own.keys, bytes: bytes + own.bytes, samples })
    }
  }
  const writer = new ByteWriter()
  writeSample(writer, [...buckets])
  return writer.written
}

function encodedSampleOf(meta: Int32Array): Uint8Array {
  const heap = new Uint8Array(meta.buffer, meta.byteOffset + 4 * meta[MetaWord.heap]!, meta[MetaWord.heapBytes])
  return heap.subarray(meta[MetaWord.keySample])
}

/** Returns the counts of a bucket with its first samples, or undefined if the table has no values of it. */
export function readKeySample(meta: Int32Array, bucketId: number, samplesMax: number): BucketSample | undefined {
  const u8 = encodedSampleOf(meta)
  for (let low = 0, high = u32At(u8, 0) - 1; low <= high; ) {
    const middle = (low + high) >>> 1
    const at = 4 + middle * entryBytes
    if (u32At(u8, at) < bucketId) low = middle + 1
    else if (u32At(u8, at) > bucketId) high = middle - 1
    else {
      const entry = new ByteReader(u8.subarray(at + 4))
      const [keys, bytes, count] = [entry.u32(), entry.u64(), entry.u16()]
      const reader = new ByteReader(u8.subarray(entry.u32()))
      const samples = Array.from({ length: Math.min(count, samplesMax) }, () => ({
        partition: reader.u16(),
        bytes: reader.u32(),
        expiresAtMs: reader.u64(),
        key: reader.view(reader.u16()),
      }))
      return { keys, bytes, samples }
    }
  }
  return undefined
}
