/**
 * Encodes and verifies the cursor of a list: an opaque position at which the next page starts. A
 * cursor is signed, so only this cluster can create one.
 *
 *     0 u8 version (3)   1 u8 flags (1: after `key`, 0: start of the partition)   2 u16 partition
 *     4 key bytes ...    last 8: mac
 *
 *     mac = SipHash under the cluster's key of
 *           { u32 'CUR3', u32 bucket id, u32 flags (1 values, 2 bounds, 4 reverse),
 *             u32 length and bytes of the prefix and of any bounds, the
 *             previous bytes }
 *
 * The mac ties a cursor to its list. Otherwise a client could continue a list with another prefix
 * by mistake, and a loop that deletes what it lists would delete the wrong keys. The page size, the
 * timeout and `r` may differ between pages.
 */
import { copyOf, noBytes, putU16, putU32, u16At, u32At } from '../base/bytes.ts'
import type { SipHash } from '../base/hashing/siphash.ts'
import type { ListBounds } from '../engine/shard/key-range.ts'

const version = 3
const headBytes = 4
const macBytes = 8
/** 'CUR3'. It keeps any other hash under the cluster's key from passing as the mac of a cursor. */
const macDomain = 0x33525543
/** The kind of list, as the mac covers it. */
const ScopeFlag = { values: 1, range: 2, reverse: 4 } as const

/** The parameters that all pages of a list share. */
export type CursorScope = {
  readonly bucketId: number
  readonly prefix: Uint8Array
  readonly bounds?: ListBounds | undefined
  readonly values: boolean
}

export type CursorPosition = {
  readonly partition: number
  /** Continue after this key. Undefined: at the start of the partition. */
  readonly after: Uint8Array | undefined
}

/** Returns the position in the cursor of a page, without checking it. */
export function positionIn(cursor: Uint8Array): CursorPosition {
  const after = cursor[1] === 1 ? copyOf(cursor, headBytes, cursor.length - macBytes) : undefined
  return { partition: u16At(cursor, 2), after }
}

export class CursorCodec {
  readonly #mac: SipHash

  constructor(mac: SipHash) {
    this.#mac = mac
  }

  encode(scope: CursorScope, position: CursorPosition): Uint8Array {
    const key = position.after ?? noBytes
    const bytes = new Uint8Array(headBytes + key.length + macBytes)
    bytes[0] = version
    bytes[1] = position.after === undefined ? 0 : 1
    putU16(bytes, 2, position.partition)
    bytes.set(key, headBytes)
    const end = bytes.length - macBytes
    this.#sign(scope, bytes, end)
    putU32(bytes, end, this.#mac.low)
    putU32(bytes, end + 4, this.#mac.high)
    return bytes
  }

  /** Returns undefined unless `encode` made the bytes for this scope. */
  decode(scope: CursorScope, bytes: Uint8Array): CursorPosition | undefined {
    const end = bytes.length - macBytes
    if (end < headBytes) return undefined
    this.#sign(scope, bytes, end)
    if (u32At(bytes, end) !== this.#mac.low || u32At(bytes, end + 4) !== this.#mac.high) return undefined
    return bytes[0] === version ? positionIn(bytes) : undefined
  }

  #sign({ bucketId, prefix, bounds, values }: CursorScope, bytes: Uint8Array, end: number): void {
    this.#mac.start()
    let flags = values ? ScopeFlag.values : 0
    if (bounds !== undefined) flags |= ScopeFlag.range
    if (bounds?.isReverse) flags |= ScopeFlag.reverse
    for (const word of [macDomain, bucketId, flags]) this.#mac.updateU32(word)
    for (const key of bounds === undefined ? [prefix] : [prefix, bounds.from, bounds.to]) {
      this.#mac.updateU32(key.length)
      this.#mac.update(key, 0, key.length)
    }
    this.#mac.update(bytes, 0, end)
    this.#mac.finish()
  }
}
