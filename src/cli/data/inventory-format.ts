/**
 * An **inventory** lists each key of a backup or an export with the hash of its row. A later scan
 * is compared with it (comparison.ts). Numbers are little-endian.
 *
 *   inventory   preamble, bucket*, trailer, footer
 *   bucket      block*, table
 *
 *   preamble    | "SWINVENT" | version u32 |
 *   block       | offset of the partition's previous block u48, or 0 | size u32 | hashed row+ |
 *   table       | for each partition, the offset of its last block u48, or 0 |
 *   trailer     JSON: `inventoryTrailerShape`
 *   footer      | size of the trailer u32 | SHA-256 of all earlier bytes 32 |
 *
 * A block has ascending keys of one partition, as hashed rows without values
 * (cluster/bulk/hashed-rows.ts). Partitions interleave differently in each scan, so a reader must
 * be able to seek. The blocks of a partition are linked, because an index of all blocks would make
 * the memory of the command grow with the keys. No table names the blocks of a bucket that was
 * deleted while it was read.
 *
 * Version 1 differs only in its trailer, which has no `storeId`.
 *
 * Raise the version for any change. test/stored-formats/vectors/ has a golden vector of each.
 */
import * as v from 'valibot'
import { ByteReader, ByteWriter, u32Bytes } from '../../base/bytes.ts'
import { type Infer, uint } from '../../base/shape.ts'
import { Limits } from '../../config.ts'

export const inventoryMagic = Buffer.from('SWINVENT')
export const inventoryVersion = 2
export const inventoryPreamble = Buffer.concat([inventoryMagic, u32Bytes(inventoryVersion)])

export const InventoryBytes = {
  offset: 6,
  blockHead: 10,
  /** A writer ends a block with the row that reaches this size. */
  block: 256 * 1024,
  trailerSize: 4,
  checksum: 32,
  /** A reader refuses a larger block or trailer. */
  partMax: 8 * 1024 * 1024,
} as const

export const inventoryTrailerShape = v.object({
  /** The id of the store whose keys are listed. */
  storeId: v.string(),
  /** The last checksum of the full backup, in hexadecimal. Null for an export. */
  backup: v.nullable(v.string()),
  /** The prefix of an export, in base64url. */
  prefix64: v.string(),
  /** `kind` is `kindOf` the bucket, or null for an export. `table` is an offset. */
  buckets: v.array(
    v.object({
      name: v.string(),
      kind: v.nullable(v.string()),
      table: uint,
      hasDefaultExpiry: v.optional(v.literal(true)),
    }),
  ),
})

export type InventoryTrailer = Infer<typeof inventoryTrailerShape>

export const versionIn = (preamble: Uint8Array): number => new ByteReader(preamble, inventoryMagic.length).u32()
export const trailerBytesIn = (footer: Uint8Array): number => new ByteReader(footer).u32()

export function encodeBlockHead(previous: number, size: number): Uint8Array {
  const writer = new ByteWriter(InventoryBytes.blockHead)
  writer.u48(previous)
  writer.u32(size)
  return writer.written
}

export function decodeBlockHead(head: Uint8Array): { readonly previous: number; readonly size: number } {
  const reader = new ByteReader(head)
  return { previous: reader.u48(), size: reader.u32() }
}

/** `lastBlocks` has the offsets of the partitions that have keys. */
export function encodeTable(lastBlocks: ReadonlyMap<number, number>): Uint8Array {
  const writer = new ByteWriter()
  for (let partition = 0; partition < Limits.partitions; partition++) writer.u48(lastBlocks.get(partition) ?? 0)
  return writer.written
}

export function decodeTable(table: Uint8Array): number[] {
  const reader = new ByteReader(table)
  return Array.from({ length: Limits.partitions }, () => reader.u48())
}
