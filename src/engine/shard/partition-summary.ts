/**
 * Encodes the response to the `summary` command (command.ts), which two replicas compare at the
 * start of an exchange. All its parts are from the same moment, so the tree has everything that the
 * dot set covers.
 *
 *   u32 generation | root | stable | dotSet | for a scan: highest | u8 isComplete
 *
 * Each part without a type is a u32 length and bytes.
 */
import { ByteReader, ByteWriter } from '../../base/bytes.ts'

export type PartitionSummary = {
  /** Identifies the data loss from which the replica recovers. 0: none. */
  readonly generation: number
  /** The hash of the tree's root (model/versions/hash-tree.ts). Empty if the tree is not built. */
  readonly root: Uint8Array
  /** The writes that the replica knows to be on all replicas (model/versions/stability.ts). */
  readonly stable: Uint8Array
  /** See model/versions/dot-set.ts. */
  readonly dotSet: Uint8Array
  /**
   * `highest` is a dot set whose bases are the highest dots that the replica has seen. Unless it
   * `isComplete`, it may lack those of data from an earlier process run or from a transfer.
   */
  readonly seen?: { readonly highest: Uint8Array; readonly isComplete: boolean } | undefined
}

export function encodeSummary({ generation, root, stable, dotSet, seen }: PartitionSummary): Uint8Array {
  const writer = new ByteWriter(16 + root.length + stable.length + dotSet.length)
  writer.u32(generation)
  for (const part of [root, stable, dotSet]) writer.bytes(part)
  if (seen !== undefined) {
    writer.bytes(seen.highest)
    writer.u8(Number(seen.isComplete))
  }
  return writer.written
}

/** The parts of the result are views of `bytes`. */
export function decodeSummary(bytes: Uint8Array): PartitionSummary {
  const reader = new ByteReader(bytes)
  const summary = { generation: reader.u32(), root: reader.view(), stable: reader.view(), dotSet: reader.view() }
  return reader.remaining === 0
    ? summary
    : { ...summary, seen: { highest: reader.view(), isComplete: reader.u8() === 1 } }
}
