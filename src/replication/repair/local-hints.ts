import { pooledCopyOf } from '../../base/byte-pool.ts'
import { noBytes } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { FrameKind } from '../../batch/frame.ts'
import { handlerOf } from '../../batch/operation.ts'
import { RequestFlag, RequestFrame } from '../../batch/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../batch/response-frame.ts'
import { slotOfKey } from '../../cluster/slots.ts'
import { type Durability, DurabilityNumber, hintBucketId, Limits, StorageLimits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { decodeHintKey, encodeHintKey, type HintKey } from '../../shard/hint-record.ts'
import type { ShardPage } from '../../shard/list-codec.ts'
import { decodePage, encodeList } from '../../shard/list-codec.ts'
import { EntryReader } from '../../storage/page-entries.ts'
import { asViews, decodeRecord } from '../../storage/record.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type { Callback } from '../requests.ts'

/** A hint as stored in its record. Without a set it names only a key. */
export type StoredHint = { readonly set: Uint8Array | undefined }

/** A hint from a list. */
export type ListedHint = HintKey & {
  readonly storedAtMs: number
  /** In pooled memory. Empty if the hint names only a key. */
  readonly set: Uint8Array
}

/** A page of hints and the position of the next page. Undefined: there are no more hints. */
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

  /** Stores a hint with the requested durability. Merges `set` into the set it already has. */
  keep(
    hint: HintKey,
    set: Uint8Array | undefined,
    durability: Durability,
    timeoutMs: number,
    done: Callback<{ readonly isDurable: boolean }>,
  ): void {
    const decode = (result: ResponseFrame) => ({ isDurable: result.has(ResponseFlag.durable) })
    this.#submit(FrameKind.keepHint, hint, set ?? noBytes, durability, timeoutMs, decode, done)
  }

  /** Removes a hint. Does not wait for stable storage. */
  drop(hint: HintKey, timeoutMs: number, done: (error: SunwiseError | undefined) => void): void {
    this.#submit(FrameKind.dropHint, hint, noBytes, 'os', timeoutMs, () => undefined, done)
  }

  /** Reads a hint, after all earlier changes to it. */
  read(hint: HintKey, timeoutMs: number, done: Callback<{ readonly hint: StoredHint | undefined }>): void {
    this.#submit(FrameKind.read, hint, noBytes, 'os', timeoutMs, (result) => ({ hint: hintIn(result) }), done)
  }

  /** Lists one shard's hints, starting at `cursor`. `isAlone`: lists only that partition. */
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
      sole: { nowMs: Math.floor(this.#clock.epochMs()), wholePartitions: false },
    }
    this.#send(encodeList(request), timeoutMs, (result) => hintPageOf(partition, decodePage(result)), done)
  }

  #submit<Response>(
    kind: number,
    hint: HintKey,
    value: Uint8Array,
    durability: Durability,
    timeoutMs: number,
    decode: (result: ResponseFrame) => Response,
    done: Callback<Response>,
  ): void {
    const frame = new RequestFrame().create(kind, hintBucketId, encodeHintKey(hint), value.length)
    frame.u8.set(value, frame.bodyStart)
    // The record has a key of its own, but is in the slot of the key that the hint is about.
    frame.slot = slotOfKey(hint.key, 0, hint.key.length)
    frame.flags = RequestFlag.afterWrites
    frame.durability = DurabilityNumber[durability]
    this.#send(frame, timeoutMs, decode, done)
  }

  #send<Response>(
    frame: RequestFrame,
    timeoutMs: number,
    decode: (result: ResponseFrame) => Response,
    done: Callback<Response>,
  ): void {
    frame.deadline = Math.ceil(this.#clock.monotonicMs() + timeoutMs)
    const handler = handlerOf((result) =>
      result instanceof ResponseFrame ? done(undefined, decode(result)) : done(result, undefined),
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
  for (const frame = new EntryReader(entries, 0, entries.length, StorageLimits.storedKeyBytesMax); frame.next(); ) {
    const key = decodeHintKey(frame.key.slice())
    // The copy is aligned.
    const u8 = pooledCopyOf(frame.set)
    const { stamp, value } = decodeRecord(u8, new Int32Array(u8.buffer, u8.byteOffset, u8.length >>> 2), 0, asViews)
      .versions[0]!
    if (key !== undefined) hints.push({ ...key, storedAtMs: (stamp?.timeUs ?? 0) / 1000, set: value })
  }
  const partition = firstPartition + covered - (end === undefined ? 0 : 1)
  return { hints, next: partition >= Limits.partitions ? undefined : { partition, after: end } }
}
