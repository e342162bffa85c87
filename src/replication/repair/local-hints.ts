/**
 * Stores, reads and lists the records of hints (shard/hint-record.ts) in the shards of this node.
 * hint-store.ts decides which hints exist and when they are delivered.
 */
import { assert } from '../../base/assert.ts'
import { pad4 } from '../../base/bytes.ts'
import type { SunwiseError } from '../../base/errors.ts'
import { Entry, EntryFlag } from '../../batch/entry.ts'
import { FrameKind } from '../../batch/frame.ts'
import { handlerOf } from '../../batch/operation.ts'
import { Result, ResultFlag } from '../../batch/result.ts'
import { slotOfKey } from '../../cluster/slots.ts'
import { type Durability, DurabilityNumber, hintBucketId, Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { ListEnd, listCommandBytes, recordsResponseBytes } from '../../shard/command.ts'
import { encodeHintListCommand } from '../../shard/command-codec.ts'
import { decodeHintKey, encodeHintKey, type HintKey } from '../../shard/hint-record.ts'
import {
  decodeRecord,
  recordBytesAt,
  recordHeaderBytes,
  recordKeyBytes,
  simpleStamp,
  simpleValueStart,
  valuePadding,
} from '../../storage/record.ts'
import type { LocalShards } from '../replica/local-shards.ts'

/** A hint as stored in its record. Without a set it names only a key. */
export type StoredHint = { readonly set: Uint8Array | undefined }

/** A hint from a list. */
export type ListedHint = HintKey & {
  readonly storedAtMs: number
  /** A view that is valid only during the callback. Empty if the hint names only a key. */
  readonly set: Uint8Array
}

/** A page of hints and the position of the next page. Undefined: there are no more hints. */
export type HintPage = { readonly hints: readonly ListedHint[]; readonly next: HintCursor | undefined }

/** A position in a partition: after a record, or at the start. */
export type HintCursor = { readonly partition: number; readonly after: Uint8Array | undefined }

type Done<Response> = (error: SunwiseError | undefined, response: Response | undefined) => void

const noSet = new Uint8Array(0)
const hintsPerPage = 256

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
    done: Done<{ readonly isDurable: boolean }>,
  ): void {
    const decode = (result: Result) => ({ isDurable: result.has(ResultFlag.durable) })
    this.#submit(FrameKind.keepHint, hint, set ?? noSet, durability, timeoutMs, decode, done)
  }

  /** Removes a hint. Does not wait for stable storage. */
  drop(hint: HintKey, timeoutMs: number, done: (error: SunwiseError | undefined) => void): void {
    this.#submit(FrameKind.dropHint, hint, noSet, 'os', timeoutMs, () => undefined, done)
  }

  /** Reads a hint, after all earlier changes to it. */
  read(hint: HintKey, timeoutMs: number, done: Done<{ readonly hint: StoredHint | undefined }>): void {
    this.#submit(FrameKind.read, hint, noSet, 'os', timeoutMs, (result) => ({ hint: hintIn(result) }), done)
  }

  /** Lists one shard's hints, starting at `cursor`. `isAlone`: lists only that partition. */
  list(cursor: HintCursor, isAlone: boolean, bytesMax: number, timeoutMs: number, done: Done<HintPage>): void {
    const { partition, after } = cursor
    this.#shards.send(
      {
        partition,
        bytes: listCommandBytes + pad4(after?.length ?? 0),
        isRead: true,
        encode: (target, requestId) =>
          encodeHintListCommand(target, requestId, partition, isAlone, after, hintsPerPage, bytesMax),
        decode: pageIn,
      },
      timeoutMs,
      done,
    )
  }

  #submit<Response>(
    kind: number,
    hint: HintKey,
    value: Uint8Array,
    durability: Durability,
    timeoutMs: number,
    decode: (result: Result) => Response,
    done: Done<Response>,
  ): void {
    const entry = new Entry().create(kind, hintBucketId, encodeHintKey(hint), value.length)
    entry.u8.set(value, entry.bodyStart)
    // The record has a key of its own, but is in the slot of the key that the hint is about.
    entry.slot = slotOfKey(hint.key, 0, hint.key.length)
    entry.flags = EntryFlag.afterWrites
    entry.durability = DurabilityNumber[durability]
    entry.deadline = Math.ceil(this.#clock.monotonicMs() + timeoutMs)
    entry.term = Math.floor(this.#clock.epochMs())
    const handler = handlerOf((result) =>
      result instanceof Result ? done(undefined, decode(result)) : done(result, undefined),
    )
    this.#shards.submit(entry, handler, 0)
    entry.release()
  }
}

function hintIn({ u8, i32, bodyStart }: Result): StoredHint | undefined {
  const version = decodeRecord(u8, i32, bodyStart).versions[0]
  if (version === undefined || version.tombstone) return undefined
  return { set: version.value.length === 0 ? undefined : version.value }
}

function pageIn({ u8, i32, start, kind }: Result): HintPage {
  assert(kind === FrameKind.page, 'A list must get a page')
  const word = start >>> 2
  const end = start + recordsResponseBytes + i32[word + 2]!
  const hints: ListedHint[] = []
  let last: Uint8Array | undefined
  for (let at = start + recordsResponseBytes; at < end; at += recordBytesAt(i32, at)) {
    const keyStart = at + recordHeaderBytes
    last = u8.slice(keyStart, keyStart + recordKeyBytes(u8, at))
    const key = decodeHintKey(last)
    const set = u8.subarray(simpleValueStart(u8, at), at + recordBytesAt(i32, at) - valuePadding(u8[at + 12]!))
    if (key !== undefined) hints.push({ ...key, storedAtMs: (simpleStamp(u8, i32, at)?.timeUs ?? 0) / 1000, set })
  }
  const partition = i32[word + 3]! & 0xffff
  const continues = (i32[word + 3]! >>> 16) & 0xff
  let after = continues === ListEnd.afterLastRecord ? last : undefined
  if (continues === ListEnd.afterKey) after = u8.slice(end + 4, end + 4 + i32[end >>> 2]!)
  return { hints, next: partition >= Limits.partitions ? undefined : { partition, after } }
}
