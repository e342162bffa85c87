/** The checksum and the block compression that storage uses, from Node's zlib. */
import zlib from 'node:zlib'
import type { Crc32 } from '../env.ts'
import type { BlockCodec } from '../storage/tables/sstable.ts'

// A named import would fail in an old Node before `require-node.ts` can report it.
const { zstdCompressSync, zstdDecompressSync } = zlib

/**
 * Returns the CRC-32 of `data`, continued from the checksum `before` of what precedes it. Use this
 * instead of `zlib.crc32`, which in Node 24 returns 0 for some empty arrays, whatever `before` is.
 */
export function crc32(data: Uint8Array | string, before = 0): number {
  return data.length === 0 ? before : zlib.crc32(data, before)
}

export const nativeCrc32: Crc32 = (bytes, start, end) => crc32(bytes.subarray(start, end))

export const zstd: BlockCodec = {
  compress: (bytes) => zstdCompressSync(bytes),
  decompress: (bytes, rawBytes) => {
    const raw = zstdDecompressSync(bytes, { maxOutputLength: rawBytes })
    // Copied, because a small result may be a view of a shared pool.
    return new Uint8Array(raw)
  },
}
