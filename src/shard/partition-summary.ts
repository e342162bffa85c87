/**
 * Encodes the response to the `summary` command (command.ts), which two replicas compare at the
 * start of an exchange. All its parts are from the same moment, so the tree has everything that the
 * dot set covers.
 *
 *   u32 generation | root | stable | dotSet      each of the three: u32 length, bytes
 */
import { ByteReader, ByteWriter } from '../base/bytes.ts'

export type PartitionSummary = {
  /** Identifies the data loss from which the replica recovers. 0: none. */
  readonly generation: number
  /** The hash of the tree's root (versions/hash-tree.ts). Empty if the tree is not built. */
  readonly root: Uint8Array
  /** The writes that the replica knows to be on all replicas (versions/stability.ts). */
  readonly stable: Uint8Array
  /** See versions/dot-set.ts. */
  readonly dotSet: Uint8Array
}

export function encodeSummary({ generation, root, stable, dotSet }: PartitionSummary): Uint8Array {
  const writer = new ByteWriter(16 + root.length + stable.length + dotSet.length)
  writer.u32(generation)
  for (const part of [root, stable, dotSet]) writer.bytes(part)
  return writer.written
}

/** The parts of the result are views of `bytes`. */
export function decodeSummary(bytes: Uint8Array): PartitionSummary {
  const reader = new ByteReader(bytes)
  return { generation: reader.u32(), root: reader.view(), stable: reader.view(), dotSet: reader.view() }
}
