/**
 * Stores, reads, lists and deletes the records of hints in this node's shards
 * (engine/shard/hint-record.ts). Each method sends one request frame to a shard. hint-store.ts
 * decides which hints exist, and when they are delivered.
 */

import { noBytes, wordViewOf } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { type Durability, DurabilityNumber, hintBucketId, Limits, StorageLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { handlerOf } from '../../engine/frames/operation.ts'
import { RequestFlag, RequestFrame } from '../../engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../engine/frames/response-frame.ts'
import { decodeHintKey, encodeHintKey, type HintKey } from '../../engine/shard/hint-record.ts'
import { decodePage, encodeList, type ShardPage } from '../../engine/shard/list-codec.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import { decodeRecord } from '../../engine/storage/record.ts'
import type { Clock } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import { slotOfKey } from '../../model/slots.ts'
import type { LocalShards } from '../replica/local-shards.ts'

/** A hint as stored in its record. Without a set it names only a key. */
export type StoredHint = { readonly set: Uint8Array | undefined }

/** A hint as `list` returns it. */
export type ListedHint = HintKey & {
  readonly storedAtMs: number
  /** In pooled memory. Empty if the hint names only a key. */
  readonly set: Uint8Array
}

/** A page of hints, and the position of the next page. `next` is undefined after the last page. */
export type HintPage = { readonly hints: readonly ListedHint[]; readonly next: HintCursor | undefined }

/** A position in a partition: after a record, or at the start. */
export type HintCursor = { readonly partition: number; readonly after: Uint8Array | undefined }

const hintsPerPage = 256
const partitionsPerPage = 256

export class LocalHints {
  readonly #shards: LocalShards
  readonly #clock: Clock

  constructor(shards: LocalShards, clock: Clock) {
    this.#shards = shards
    this.#clock = clock
  }

  /** Stores a hint with the requested durability. If it has a record already, merges `set` into it. */
  keep(
    hint: HintKey,
    set: Uint8Array | undefined,
    durability: Durability,
    timeoutMs: number,
    done: Callback<{ readonly isDurable: boolean }>,
  ): void {
    const decode = (response: ResponseFrame) => ({ isDurable: response.has(ResponseFlag.durable) })
    this.#submit(FrameKind.keepHint, hint, set ?? noBytes, durability, timeoutMs, decode, done)
  }

  /** Removes a hint. Does not wait for stable storage. */
  drop(hint: HintKey, timeoutMs: number, done: (error: SunwiseError | undefined) => void): void {
    this.#submit(FrameKind.dropHint, hint, noBytes, 'os', timeoutMs, () => undefined, done)
  }

  /** Reads a hint, after all earlier changes to it. */
  read(hint: HintKey, timeoutMs: number, done: Callback<{ readonly hint: StoredHint | undefined }>): void {
    this.#submit(FrameKind.read, hint, noBytes, 'os', timeoutMs, (response) => ({ hint: hintIn(response) }), done)
  }

  /**
   * Lists one shard's hints, starting at `cursor`. With `isAlone`, which lets hint-loader.ts find a
   * damaged partition, lists only the partition of the cursor.
   */
  list(cursor: HintCursor, isAlone: boolean, bytesMax: number, timeoutMs: number, done: Callback<HintPage>): void {
    const { partition, after } = cursor
    const request = {
      partitions: this.#shards.neighboursOf(partition, isAlone ? 1 : partitionsPerPage),
      bucketId: hintBucketId,
      prefix: noBytes,
      after,
      limit: hintsPerPage,
      bytesMax,
      withValues: true,
      // `sole` marks a list that is not merged with those of other replicas, so the shard leaves
      // out the tombstones of removed hints. A page may end within a partition, because the cursor
      // can continue there. `wholePartitions` would let it exceed `limit` instead.
      sole: { wholePartitions: false },
      liveAtMs: this.#clock.epochMs(),
    }
    this.#send(encodeList(request), timeoutMs, (response) => hintPageOf(partition, decodePage(response)), done)
  }

  #submit<Response>(
    kind: number,
    hint: HintKey,
    value: Uint8Array,
    durability: Durability,
    timeoutMs: number,
    decode: (response: ResponseFrame) => Response,
    done: Callback<Response>,
  ): void {
    const frame = new RequestFrame().create(kind, hintBucketId, encodeHintKey(hint), value.length)
    frame.u8.set(value, frame.bodyStart)
    // The record has its own key, but uses the slot of the key that the hint is about. So both are
    // in the same shard and partition, and can share a commit.
    frame.slot = slotOfKey(hint.key, 0, hint.key.length)
    // Without this flag, a read would bypass the shard's queue, and could miss a `keep` or `drop`
    // that is still in it.
    frame.flags = RequestFlag.afterWrites
    frame.durability = DurabilityNumber[durability]
    this.#send(frame, timeoutMs, decode, done)
  }

  #send<Response>(
    frame: RequestFrame,
    timeoutMs: number,
    decode: (response: ResponseFrame) => Response,
    done: Callback<Response>,
  ): void {
    frame.deadline = Math.ceil(this.#clock.monotonicMs() + timeoutMs)
    const handler = handlerOf((response) =>
      response instanceof ResponseFrame ? done(undefined, decode(response)) : done(response, undefined),
    )
    this.#shards.submit(frame, handler, 0)
    frame.release()
  }
}

function hintIn({ u8, i32, bodyStart }: ResponseFrame): StoredHint | undefined {
  const version = decodeRecord(u8, i32, bodyStart).versions[0]
  if (version === undefined || version.tombstone) return undefined
  return { set: version.value.length === 0 ? undefined : version.value }
}

function hintPageOf(firstPartition: number, { entries, covered, end }: ShardPage): HintPage {
  const hints: ListedHint[] = []
  for (const reader = new EntryReader(entries, 0, entries.length, StorageLimits.storedKeyBytesMax); reader.next(); ) {
    const key = decodeHintKey(reader.key.slice())
    // `decodeRecord` reads 32-bit words, but an entry of a page may be unaligned. The copy is
    // aligned.
    const u8 = pooledCopyOf(reader.set)
    const { stamp, value } = decodeRecord(u8, wordViewOf(u8), 0, 'views').versions[0]!
    // Key and stamp should never be missing: all keys here come from `encodeHintKey`, and the shard
    // stamps every hint that it stores. A hint without a stamp would count as too old.
    if (key !== undefined) hints.push({ ...key, storedAtMs: (stamp?.timeUs ?? 0) / 1000, set: value })
  }
  // If the page ends within its last partition, the next page continues in that partition.
  const partition = firstPartition + covered - (end === undefined ? 0 : 1)
  return { hints, next: partition >= Limits.partitions ? undefined : { partition, after: end } }
}
