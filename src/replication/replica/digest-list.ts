/**
 * The keys of a group of reads, each with the digest of the receiver's own replica. The serving
 * thread encodes the list once. The node thread and the peer message carry these bytes.
 *
 *   without gaps { u32 keyBytes, key, u32 digestLow, u32 digestHigh, u64 term }
 */
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { ByteReader, ByteWriter } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import type { Digest } from '../../versions/version-set.ts'

export type KeyDigest = {
  readonly key: Uint8Array
  readonly digest: Digest
  /**
   * In a strong bucket: the term of the record. A replica that has promised a later term does not
   * confirm it. In an available bucket: 0.
   */
  readonly term: number
}

/** Bounds the time for which a list keeps the node thread of a replica busy. */
export const digestsPerListMax = 128

const writerBytesKept = 64 * 1024
const writer = new ByteWriter()

export function encodeDigestList(list: readonly KeyDigest[]): Uint8Array {
  writer.clear(writerBytesKept)
  for (const { key, digest, term } of list) {
    writer.bytes(key)
    writer.u32(digest.low)
    writer.u32(digest.high)
    writer.u64(term)
  }
  return pooledCopyOf(writer.written)
}

/**
 * Returns the first `countMax` entries, whose keys are views of `bytes`. Returns undefined if they
 * are malformed, or if there are none.
 */
export function decodeDigestList(bytes: Uint8Array, countMax: number = digestsPerListMax): KeyDigest[] | undefined {
  const reader = new ByteReader(bytes)
  const list: KeyDigest[] = []
  do {
    const key = reader.view()
    list.push({ key, digest: { low: reader.u32(), high: reader.u32() }, term: reader.u64() })
    if (reader.failed || key.length === 0 || key.length > Limits.keyBytesMax) return undefined
  } while (reader.remaining > 0 && list.length < countMax)
  return list
}
