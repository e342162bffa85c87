/**
 * Encodes and decodes receipts. The receipt in a response frame (engine/frames/response-frame.ts)
 * tells the client which replicas confirmed its request:
 *
 *     0 u32 hash of the rest   4 u32 epoch   8 u8 replicas   9 u8 repaired   10 u8 degraded   11 u8 count
 *    12 count x { u8 flags: 1 fallback, 2 durable | u32 length, node } padded
 *
 * Most requests have one of a few receipts. So the coordinator caches their bytes
 * (replica/replica-plan.ts), and the router caches the decoded objects by the hash.
 */
import { AsciiStringCache } from '../base/ascii-string-cache.ts'
import { ByteReader, ByteWriter, pad4 } from '../base/bytes.ts'
import { ByteRange } from '../engine/storage/byte-range.ts'
import type { Receipt, ReceiptNode } from '../model/requests.ts'
import { hasPosition } from './masks.ts'

const texts = new AsciiStringCache()
const degradedAt = 10
const nodeBytesMax = 256
const cachedMax = 256

/** Returns the replicas of the mask `acks` as nodes of a receipt, in the `order` of positions. */
export function receiptNodes(nodes: readonly string[], order: readonly number[], acks: number, durable: number) {
  const acked = order.filter((at) => hasPosition(acks, at))
  return acked.map((at): ReceiptNode => ({ node: nodes[at]!, isFallback: false, isDurable: hasPosition(durable, at) }))
}

export function encodeReceipt(
  epoch: number,
  replicas: number,
  repaired: number,
  isDegraded: boolean,
  nodes: readonly ReceiptNode[],
): ByteRange {
  const writer = new ByteWriter()
  writer.u32(0)
  writer.u32(epoch)
  for (const count of [replicas, repaired, Number(isDegraded), nodes.length]) writer.u8(count)
  for (const { node, isFallback, isDurable } of nodes) {
    writer.u8((isFallback ? 1 : 0) | (isDurable ? 2 : 0))
    writer.text(node)
  }
  const u8 = new Uint8Array(pad4(writer.length))
  u8.set(writer.written)
  const i32 = new Int32Array(u8.buffer)
  // The 32-bit FNV-1a hash.
  i32[0] = u8.reduce((hash, byte) => Math.imul(hash ^ byte, 0x0100_0193), 0x811c_9dc5)
  const range = new ByteRange()
  range.set(u8, i32, 0, u8.length)
  return range
}

export const isDegradedReceipt = ({ u8, start }: ByteRange): boolean => u8[start + degradedAt] !== 0

/**
 * The kind of request, which selects the fields of its receipt. `stale` is a read in a strong
 * bucket that accepts an old value.
 */
export const ReceiptUse = { read: 0, write: 1, linearizable: 2, stale: 3 } as const

/** A decoded receipt. It creates the frozen `Receipt` objects that clients get, and reuses them. */
export class Confirmation {
  readonly #receipt: Receipt
  /** The cached receipts, at index `2 * use + siblings`, for keys with no value or one. */
  readonly #variants: Receipt[] = []

  constructor(receipt: Receipt) {
    this.#receipt = receipt
  }

  get isDegraded(): boolean {
    return this.#receipt.degraded
  }

  asDegraded(): Confirmation {
    return this.isDegraded ? this : new Confirmation({ ...this.#receipt, degraded: true })
  }

  /**
   * Returns the receipt for a response that has `siblings` values. `siblings` is undefined if the
   * response is not about one key.
   */
  receiptFor(use: number, siblings: number | undefined): Receipt {
    const at = siblings === undefined || siblings > 1 ? -1 : 2 * use + siblings
    const known = at < 0 ? undefined : this.#variants[at]
    if (known !== undefined) return known
    const { acks, replicas, degraded, durable, epoch, nodes, repaired = 0 } = this.#receipt
    const receipt = Object.freeze({
      ...{ acks, replicas, degraded, durable, epoch },
      ...(siblings !== undefined && { siblings }),
      // Only the last two uses belong to strong buckets, and only those have this field.
      ...(use >= ReceiptUse.linearizable && { linearizable: use === ReceiptUse.linearizable }),
      ...(nodes && { nodes }),
      ...(nodes && use === ReceiptUse.read && { repaired }),
    })
    if (at >= 0) this.#variants[at] = receipt
    return receipt
  }
}

export class ReceiptCache {
  readonly #cached = new Array<{ readonly words: Int32Array; readonly confirmation: Confirmation }>(cachedMax)

  /**
   * Returns the decoded receipt. The bytes may be malformed, and the hash only selects the slot: a
   * cached receipt is used only if all its bytes are equal.
   */
  of({ u8, i32, start, length }: ByteRange): Confirmation {
    const word = start >>> 2
    const slot = (i32[word]! >>> 16) & (cachedMax - 1)
    const known = this.#cached[slot]
    let same = known?.words.length === length >>> 2 ? 0 : -1
    while (same >= 0 && same < length >>> 2 && known!.words[same] === i32[word + same]) same++
    if (same === length >>> 2) return known!.confirmation
    const confirmation = new Confirmation(decodeReceipt(new ByteReader(u8, start + 4, start + length)))
    this.#cached[slot] = { words: i32.slice(word, word + (length >>> 2)), confirmation }
    return confirmation
  }
}

function decodeReceipt(reader: ByteReader): Receipt {
  const [epoch, replicas, repaired, degraded] = [reader.u32(), reader.u8(), reader.u8(), reader.u8() !== 0]
  const nodes = Array.from({ length: reader.u8() }, () => {
    const flags = reader.u8()
    return { node: reader.text(texts, nodeBytesMax) ?? '', isFallback: (flags & 1) !== 0, isDurable: (flags & 2) !== 0 }
  })
  const acks = nodes.filter(({ isFallback }) => !isFallback).length
  const durable = nodes.every(({ isDurable }) => isDurable)
  return { acks, replicas, degraded, durable, epoch, nodes, repaired }
}
