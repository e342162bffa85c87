/**
 * Lists the keys in some leaves of a hash tree, with the digests of their dots. That is the
 * response to the `leafKeys` command (command.ts).
 *
 * The response and the reads for it are bounded. At either limit, the last leaves of the request
 * are left out, and the other replica must request them again.
 */
import { ByteWriter, keyText, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { RepairLimits } from '../../config.ts'
import type { EntryCollector } from '../storage/partitions/partition-pass.ts'
import type { ShardStore } from '../storage/store.ts'
import type { LeafEntry } from '../storage/tables/format/leaf-entry.ts'

/** Maximum size of the keys in one response. */
const keysBytesMax = 1024 * 1024
/**
 * A single leaf may exceed that, up to this size. Only keys that were chosen for their hash reach
 * it. Without a limit they could exhaust the heap, or exceed the largest message.
 */
const leafBytesMax = 16 * keysBytesMax
/** Bytes per key in the response, in addition to the key. */
const entryBytes = 16
/**
 * A listing reads tables in steps of `RepairLimits.repairStepBytes`. It ends once it has read this
 * multiple of that size, if it has covered at least one leaf.
 */
const fullStepsMax = 3

type LeafKey = { readonly bucketId: number; readonly key: Uint8Array; readonly low: number; readonly high: number }

/**
 * Lists the keys in as many of `leaves` as the limits allow, as they are when `done` is called. The
 * leaves must be in ascending order. `keys` is the encoded response. Errors: UNPROCESSABLE,
 * TABLE_CORRUPT, DISK_FAILED, and NOT_READY while a table has no leaf index.
 */
export function listLeaves(
  { passes }: ShardStore,
  partition: number,
  leaves: readonly number[],
  done: (error: SunwiseError | undefined, keys: Uint8Array, bytesRead: number) => void,
): void {
  if (leaves.length === 0 || leaves.some((leaf, index) => index > 0 && leaf <= leaves[index - 1]!)) {
    const message = 'Cannot list the keys of leaves: request one or more, in ascending order'
    return done(new SunwiseError('UNPROCESSABLE', message), noBytes, 0)
  }
  const keys = new LeafKeys(leaves)
  // A pass visits the keys in slices, between which writes continue. It reports those writes to
  // `keys`, so the result is current when the pass ends.
  const pass = passes.follow(partition, keys, Uint16Array.from(leaves))
  let bytesRead = 0
  const stepped = (error: SunwiseError | undefined, bytes: number): void => {
    bytesRead += bytes
    const covered = Math.min(pass.leavesVisited, keys.leafCount)
    const isEnough =
      covered === keys.leafCount || (covered > 0 && bytesRead >= fullStepsMax * RepairLimits.repairStepBytes)
    if (error === undefined && !isEnough) return passes.step(pass, stepped)
    passes.leave(pass)
    // No leaf is covered only if the first one alone exceeded `leafBytesMax`. An empty response
    // would make the other replica request that leaf forever.
    const failure = error ?? (covered === 0 ? tooLarge(partition, leaves[0]!) : undefined)
    done(failure, failure === undefined ? keys.encode(covered) : noBytes, bytesRead)
  }
  passes.step(pass, stepped)
}

function tooLarge(partition: number, leaf: number): SunwiseError {
  const message = `Cannot list leaf ${leaf} of partition ${partition}: its keys exceed ${leafBytesMax} bytes`
  return new SunwiseError('UNPROCESSABLE', message)
}

const idOf = ({ bucketId, u8, keyStart, keyEnd }: LeafEntry): string =>
  `${bucketId}:${keyText(u8.subarray(keyStart, keyEnd))}`

class LeafKeys implements EntryCollector {
  readonly #leaves: readonly number[]
  /** Keys by leaf, in the order of the request, and by `idOf`. */
  #keys = new Map<number, Map<string, LeafKey>>()
  #bytes = 0

  constructor(leaves: readonly number[]) {
    this.#leaves = leaves
    this.clear()
  }

  /** Number of leaves whose keys still fit. */
  get leafCount(): number {
    return this.#keys.size
  }

  clear(): void {
    this.#keys = new Map(this.#leaves.map((leaf) => [leaf, new Map()]))
    this.#bytes = 0
  }

  add(entry: LeafEntry): void {
    const { leaf, bucketId, u8, keyStart, keyEnd, digest } = entry
    const keys = this.#keys.get(leaf)
    // The pass also reports keys of leaves that were not requested, or were dropped for size.
    if (keys === undefined) return
    // A pass does not report purges, so a key that is created again may still be here.
    const id = idOf(entry)
    if (!keys.has(id)) this.#bytes += entryBytes + keyEnd - keyStart
    keys.set(id, { bucketId, key: u8.slice(keyStart, keyEnd), low: digest.low, high: digest.high })
    while (this.#bytes > (this.#keys.size > 1 ? keysBytesMax : leafBytesMax)) this.#dropLastLeaf()
  }

  remove(entry: LeafEntry): void {
    if (this.#keys.get(entry.leaf)?.delete(idOf(entry))) this.#bytes -= entryBytes + entry.keyEnd - entry.keyStart
  }

  #dropLastLeaf(): void {
    const leaf = this.#leaves[this.#keys.size - 1]!
    const keys = this.#keys.get(leaf)!
    this.#keys.delete(leaf)
    for (const { key } of keys.values()) this.#bytes -= entryBytes + key.length
  }

  /** Encodes the first `covered` leaves as command.ts describes. */
  encode(covered: number): Uint8Array {
    const result = new ByteWriter(1024)
    result.u16(covered)
    for (const [leaf, keys] of this.#keys.entries().take(covered)) {
      for (const { bucketId, key, low, high } of keys.values()) {
        result.u16(leaf)
        result.u16(key.length)
        result.u32(bucketId)
        result.u32(low)
        result.u32(high)
        result.raw(key)
      }
    }
    return result.toBytes()
  }
}
