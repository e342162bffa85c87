/**
 * What a scan has left to read. It names no node, so any node can continue it. Clients make the
 * first cursor themselves, to divide the partitions among nodes. So it is not signed.
 * Little-endian:
 *
 *   | version u8 (1) | window u8 | count u16 | partition u16 ... | size u32 | after | size u32 | token |
 */
import { ByteReader, ByteWriter, noBytes } from '../../base/bytes.ts'
import { Limits } from '../../config.ts'
import { partitionOfSlot, slotOfTag } from '../../model/slots.ts'

export type ScanPosition = {
  /** In ascending order. */
  readonly partitions: readonly number[]
  /** The first partition continues after this key. */
  readonly after?: Uint8Array | undefined
  /** With `after`, in a strong bucket: names the undo log of that partition. */
  readonly token?: Uint8Array | undefined
}

export type ScanCursor = ScanPosition & {
  /** The next page prepares this many partitions. That work is wasted for those that it does not reach. */
  readonly window: number
}

const version = 1
const tokenBytesMax = 64
export const firstScanWindow = 16
export const scanWindowMax = 64

/** Returns the partitions that can have keys with a prefix. That is one if the prefix has a whole tag. */
export function partitionsOfPrefix(prefix: Uint8Array): readonly number[] {
  const slot = slotOfTag(prefix, 0, prefix.length)
  return slot < 0 ? Array.from({ length: Limits.partitions }, (_, partition) => partition) : [partitionOfSlot(slot)]
}

export function encodeScanCursor({ window, partitions, after = noBytes, token = noBytes }: ScanCursor): Uint8Array {
  const writer = new ByteWriter()
  writer.u8(version)
  writer.u8(window)
  for (const number of [partitions.length, ...partitions]) writer.u16(number)
  for (const bytes of [after, token]) writer.bytes(bytes)
  return writer.written
}

/** Returns undefined if the cursor is malformed. */
export function decodeScanCursor(bytes: Uint8Array): ScanCursor | undefined {
  const reader = new ByteReader(bytes)
  if (reader.u8() !== version) return undefined
  const [window, length] = [reader.u8(), reader.u16()]
  if (window === 0 || window > scanWindowMax || length === 0 || length > Limits.partitions) return undefined
  const partitions = Array.from({ length }, () => reader.u16())
  if (!partitions.every((each, at) => each < Limits.partitions && each > (partitions[at - 1] ?? -1))) return undefined
  const [after, token] = [reader.bytes(), reader.bytes()]
  if (reader.failed || reader.remaining > 0) return undefined
  if (after.length > Limits.keyBytesMax || token.length > tokenBytesMax) return undefined
  return after.length === 0 ? { window, partitions } : { window, partitions, after, token }
}
