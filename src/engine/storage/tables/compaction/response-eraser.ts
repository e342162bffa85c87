/**
 * Removes old values from the reply caches of strong keys, during a manual compaction.
 *
 * Say a transaction reads and deletes `card`. The key's tombstone then stores the response, with the
 * card's number, in case the client retries (model/versions/strong/responses.ts). The next write of
 * the key would drop that response once it has expired, but there may be no next write.
 *
 * An expired response is replaced by the mark of one that was too large to store. Its writer and all
 * times stay, so hash trees see no change, and a late retry still does not run twice.
 */
import { Limits } from '../../../../config.ts'
import {
  decodeKeyMetadata,
  encodeKeyMetadata,
  type KeyMetadata,
  neededUntilMs,
  reservedKeyPrefix,
  type WriterResponses,
} from '../../../../model/versions/strong/key-metadata.ts'
import { decodeIntent, decodeResponse, encodeIntent } from '../../../../model/versions/strong/request-codec.ts'
import { notStored } from '../../../../model/versions/strong/responses.ts'
import type { Version, VersionSet } from '../../../../model/versions/version-set.ts'
import { bucketIdAt, decodeRecord, hasMetadataAt, keyStartAt } from '../../record.ts'

export type ResponseErasure = {
  /** Undefined: all buckets. */
  readonly bucketId: number | undefined
  /** The responses to requests up to this time must go. */
  readonly beganMs: number
  /** Responses that expired before this time can go now. */
  readonly expiredMs: number
}

export class ResponseEraser {
  readonly #erasure: ResponseErasure
  /** When the last of the responses expires that must go, but cannot yet. 0: there is none. */
  keptUntilMs = 0

  constructor(erasure: ResponseErasure) {
    this.#erasure = erasure
  }

  /** Returns the versions of a record without its expired responses, or undefined if it has none. */
  readonly erase = (u8: Uint8Array, i32: Int32Array, at: number): VersionSet | undefined => {
    const { bucketId = bucketIdAt(i32, at) } = this.#erasure
    if (!hasMetadataAt(u8, at) || bucketId !== bucketIdAt(i32, at)) return undefined
    const set = decodeRecord(u8, i32, at, 'views')
    const before = decodeKeyMetadata(set.metadata!)
    const after = this.#erasedMetadata(before)
    const isReserved = reservedKeyPrefix.every((byte, index) => u8[keyStartAt(at) + index] === byte)
    const versions = isReserved ? mapped(set.versions, this.#erasedIntent) : set.versions
    if (after === before && versions === set.versions) return undefined
    // The caller may overwrite the record while it encodes the result.
    const copies = versions.map((version) => ({ ...version, value: Uint8Array.from(version.value) }))
    return { ...set, versions: copies, metadata: encodeKeyMetadata(after) }
  }

  /** An intent has the next metadata of its keys. It outlives its transaction if the leader fails. */
  readonly #erasedIntent = (version: Version): Version => {
    const before = (version.tombstone ? undefined : decodeIntent(version.value)) ?? []
    const after = mapped(before, (state) => {
      const metadata = this.#erasedMetadata(state.metadata)
      return metadata === state.metadata ? state : { ...state, metadata }
    })
    return after === before ? version : { ...version, value: encodeIntent(after) }
  }

  #erasedMetadata(metadata: KeyMetadata): KeyMetadata {
    const replyCache = mapped(metadata.replyCache, this.#erasedWriter)
    return replyCache === metadata.replyCache ? metadata : { ...metadata, replyCache }
  }

  readonly #erasedWriter = (writer: WriterResponses): WriterResponses => {
    const { beganMs, expiredMs } = this.#erasure
    const responses = mapped(writer.responses, (each) =>
      hasValue(each.response) ? { ...each, response: notStored } : each,
    )
    if (responses === writer.responses) return writer
    if (neededUntilMs(writer) < expiredMs) return { ...writer, responses }
    // The time is that of the writer's latest request, which may follow one that is still open.
    const earliestMs = writer.timeMs - (writer.isKeyed ? 0 : Limits.repeatMsMax)
    if (earliestMs <= beganMs) this.keptUntilMs = Math.max(this.keptUntilMs, neededUntilMs(writer))
    return writer
  }
}

function hasValue(response: Uint8Array): boolean {
  const results = decodeResponse(response)
  return results === undefined || (!('code' in results) && results.some(({ returned }) => returned !== undefined))
}

/** Like `map`, but returns the same array if no item changes. */
function mapped<Item>(items: readonly Item[], change: (item: Item) => Item): readonly Item[] {
  const changed = items.map(change)
  return changed.every((item, index) => item === items[index]) ? items : changed
}
