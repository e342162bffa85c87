/**
 * The payload of a step command (command.ts), and of its response. "bytes" is a u32 length and the
 * bytes.
 *
 *   command    u8 StepKind | u64 term (0: a single node) | u64 firstSequence
 *              | u16 count, count x { bytes key, bytes set } | bytes, until the end
 *   response   u16 count, count x bytes response | { bytes key, bytes set }, until the end
 */
import { pooledCopyOf } from '../../base/byte-pool.ts'
import { ByteReader, ByteWriter, u64At } from '../../base/bytes.ts'

export const StepKind = {
  /** Runs the requests in `items` (versions/strong/step-codec.ts). */
  run: 1,
  /** Writes the partition's intent in this term, or a tombstone if there is none. */
  claimIntent: 2,
  /** Writes the keys of the intent that is the only item. */
  installIntent: 3,
  deleteIntent: 4,
} as const

/** A key and its encoded version set. */
export type KeyedSet = { readonly key: Uint8Array; readonly set: Uint8Array }

export type StepCommand = {
  readonly kind: number
  readonly term: number
  /** The step may use one sequence for each operation from here on, and one more. */
  readonly firstSequence: number
  /** What other replicas hold, if that may be newer. */
  readonly known: readonly KeyedSet[]
  readonly items: readonly Uint8Array[]
}

export type StepResult = {
  /** To the first requests. The others were not run. */
  readonly responses: readonly Uint8Array[]
  /** The written keys. Empty on a single node. */
  readonly written: readonly KeyedSet[]
}

/** In a command without known sets. */
const firstItemAt = 23
const writerBytesKept = 512 * 1024
const writer = new ByteWriter()

/** The result is valid until the next call. */
export function encodeStepCommand({ kind, term, firstSequence, known, items }: StepCommand): Uint8Array {
  writer.clear(writerBytesKept)
  writer.u8(kind)
  writer.u64(term)
  writer.u64(firstSequence)
  writer.u16(known.length)
  for (const each of known) writeKeyedSet(each)
  for (const item of items) writer.bytes(item)
  return writer.written
}

/** The result has views of `u8`. */
export function decodeStepCommand(u8: Uint8Array, start: number, end: number): StepCommand {
  const reader = new ByteReader(u8, start, end)
  const kind = reader.u8()
  const term = reader.u64()
  const firstSequence = reader.u64()
  const known: KeyedSet[] = []
  for (let left = reader.u16(); left > 0; left--) known.push({ key: reader.view(), set: reader.view() })
  const items: Uint8Array[] = []
  while (reader.remaining > 0) items.push(reader.view())
  return { kind, term, firstSequence, known, items }
}

/** Returns where the only request of a single node's step begins. Undefined for any other command. */
export function requestWithoutTermAt(u8: Uint8Array, start: number): number | undefined {
  return u8[start] === StepKind.run && u64At(u8, start + 1) === 0 ? start + firstItemAt : undefined
}

export function encodeStepResult({ responses, written }: StepResult): Uint8Array {
  writer.clear(writerBytesKept)
  writer.u16(responses.length)
  for (const response of responses) writer.bytes(response)
  for (const each of written) writeKeyedSet(each)
  return pooledCopyOf(writer.written)
}

/** The result has views of `bytes`. */
export function decodeStepResult(bytes: Uint8Array): StepResult {
  const reader = new ByteReader(bytes)
  const responses: Uint8Array[] = []
  for (let left = reader.u16(); left > 0; left--) responses.push(reader.view())
  const written: KeyedSet[] = []
  while (reader.remaining > 0) written.push({ key: reader.view(), set: reader.view() })
  return { responses, written }
}

function writeKeyedSet({ key, set }: KeyedSet): void {
  writer.bytes(key)
  writer.bytes(set)
}
