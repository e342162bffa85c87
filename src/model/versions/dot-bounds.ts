/**
 * Proves that two replicas have the same record of a key, although only one of them has read it.
 *
 * Each replica gives two counters for each actor of the key's partition, its **dot bounds**:
 *
 *     seen      every dot up to here had reached the replica before it looked for the key
 *     highest   no version of the key has a higher dot there
 *
 * The replica that has read the record takes `highest` from it. The other takes the highest dots of
 * all tables whose filters may have the key, and of all that it may have purged. The two **agree**
 * if the `highest` of each is within the `seen` of the other. Then each has seen the other's
 * version, and has not replaced its own. So it is the same version.
 *
 *                  A has read (a,7)     B has a table up to (a,40) and (b,12)
 *     seen         a: 52, b: 12         a: 50, b: 15
 *     highest      a: 7                 a: 40, b: 12          they agree
 *
 * Some changes of a record have no dot. A record that may have one gives no bounds
 * (engine/storage/record-versions.ts: isKnownByDots). The test's dot-bounds-model.ts has the
 * counterexamples.
 *
 * Little-endian, in any order of actors. The version of packets (engine/frames/packet.ts) covers
 * this format:
 *
 *     for each actor { u32 low, u32 high, i32 seen, i32 highest }
 */

/** A partition with more actors has no bounds, and all replicas read its keys. */
export const boundedActorsMax = 63
/** A higher `seen` is lowered to this, so the records with later dots have no bounds. */
export const boundedCounterMax = 2 ** 31 - 1

const Field = { low: 0, high: 1, seen: 2, highest: 3, count: 4 } as const
const boundsWordsMax = Field.count * boundedActorsMax

/** Encoded bounds. `start` and `length` are in bytes. */
export type EncodedBounds = { readonly i32: Int32Array; readonly start: number; readonly length: number }

/** Builds the bounds of one key at a time. They are empty if the replica has none to give. */
export class DotBounds implements EncodedBounds {
  readonly i32 = new Int32Array(boundsWordsMax)
  readonly start = 0
  length = 0

  clear(): void {
    this.length = 0
  }

  /** Adds one of at most `boundedActorsMax` actors. */
  addActor(low: number, high: number, seen: number): void {
    const word = this.length >>> 2
    this.i32[word + Field.low] = low
    this.i32[word + Field.high] = high
    this.i32[word + Field.seen] = Math.min(seen, boundedCounterMax)
    this.i32[word + Field.highest] = 0
    this.length += 4 * Field.count
  }

  /**
   * Raises `highest` to a dot. If that is beyond this replica's own `seen`, the bounds become
   * empty, because another replica has probably not seen it either.
   */
  include(low: number, high: number, counter: number): void {
    const { i32 } = this
    const word = wordOfActor(this, low | 0, high | 0)
    if (word < 0 || counter > i32[word + Field.seen]!) this.clear()
    else if (counter > i32[word + Field.highest]!) i32[word + Field.highest] = counter
  }

  /** Sets each `highest` to 0. */
  excludeAll(): void {
    for (let word = 0; word < this.length >>> 2; word += Field.count) this.i32[word + Field.highest] = 0
  }
}

/** Whether two replicas have the same record. Bounds that are empty or malformed agree with none. */
export function boundsAgree(read: EncodedBounds, unread: EncodedBounds): boolean {
  return isValid(read) && isValid(unread) && hasSeen(read, unread) && hasSeen(unread, read)
}

function isValid({ length }: EncodedBounds): boolean {
  return length > 0 && length <= 4 * boundsWordsMax && length % (4 * Field.count) === 0
}

function hasSeen(bounds: EncodedBounds, { i32, start, length }: EncodedBounds): boolean {
  for (let word = start >>> 2; word < (start + length) >>> 2; word += Field.count) {
    const highest = i32[word + Field.highest]!
    if (highest === 0) continue
    const own = wordOfActor(bounds, i32[word + Field.low]!, i32[word + Field.high]!)
    if (own < 0 || bounds.i32[own + Field.seen]! < highest) return false
  }
  return true
}

function wordOfActor({ i32, start, length }: EncodedBounds, low: number, high: number): number {
  for (let word = start >>> 2; word < (start + length) >>> 2; word += Field.count)
    if (i32[word + Field.low] === low && i32[word + Field.high] === high) return word
  return -1
}
