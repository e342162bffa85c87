/**
 * The ids of nodes and clusters: sixteen hexadecimal digits. Messages and files store them as a
 * little-endian u64.
 */
import type { ByteReader, ByteWriter } from './bytes.ts'

/** Represents a missing id. No node or cluster has it. */
export const noId = '0000000000000000'

export function idOf(low: number, high: number): string {
  return high.toString(16).padStart(8, '0') + low.toString(16).padStart(8, '0')
}

export function writeId(writer: ByteWriter, id: string): void {
  writer.u32(Number.parseInt(id.slice(8), 16))
  writer.u32(Number.parseInt(id.slice(0, 8), 16))
}

export function readId(reader: ByteReader): string {
  const low = reader.u32()
  return idOf(low, reader.u32())
}
