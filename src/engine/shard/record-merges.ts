/**
 * Applies the `replicate` requests of a shard: merges another replica's record of a key into the
 * local one. Writes, hints and repair all send such requests. The shard decides from the two
 * records alone, and need not know the kind of their bucket.
 *
 * If both are single-version records and the new one simply replaces the old one, it is stored as
 * it is. Otherwise both are decoded, and the pure functions of model/versions/ decide.
 *
 * A record with key **metadata** belongs to a strong bucket, and has its ballot there.
 */
import { noBytes, pad4 } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { DotSet } from '../../model/versions/dot-set.ts'
import { isInTransactionAt } from '../../model/versions/strong/key-metadata.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import { agreesWith, counterOf, hasValue, isDeleted, joinWithDotSet } from '../../model/versions/version-set.ts'
import { RequestFlag } from '../frames/request-frame.ts'
import { noResponseFlags, ResponseFlag } from '../frames/response-frame.ts'
import { decodeSet, encodeSet, portableEnd } from '../storage/portable-record.ts'
import { sizeOfRecord } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import { type BlockReason, type KeyWriter, malformed, noActorIndex, notInPlace } from './key-writer.ts'
import {
  growsValue,
  isDeletedMergingValue,
  isNeededStrongRecord,
  mayReplaceInPlace,
  mayUseDeleteReserve,
} from './merge-rules.ts'
import { isReservedKey } from './reserved-keys.ts'

export class RecordMerges {
  readonly #writer: KeyWriter
  readonly #incoming = new RecordCursor()

  constructor(writer: KeyWriter) {
    this.#writer = writer
  }

  /**
   * Merges the record of the current request. A version that this replica has already replaced or
   * deleted does not come back (see `joinWithDotSet`).
   * @throws TABLE_CORRUPT, DISK_FAILED
   */
  merge(): BlockReason {
    const writer = this.#writer
    const { partition } = writer.frame
    const dotSet = writer.store.dotSetOf(partition)
    if (dotSet === undefined) {
      return new SunwiseError('NOT_READY', `Cannot merge into partition ${partition}: it is not marked as replicated`)
    }
    if (!writer.lookup()) return 'needsBlock'
    const blockReason = writer.loadOld() ? this.#replaceOld(dotSet) : notInPlace
    return blockReason === notInPlace ? this.#mergeDecoded(dotSet) : blockReason
  }

  /**
   * The fast path: stores the incoming record as it is, if its vector covers the old record and,
   * for blind writes, its stamp is later. Returns `notInPlace` for all other cases.
   */
  #replaceOld(dotSet: DotSet): BlockReason | typeof notInPlace {
    const writer = this.#writer
    const { store, frame, record: old } = writer
    const next = this.#incoming
    if (!next.loadPortable(frame.u8, frame.i32, frame.bodyStart, frame.bodyBytes)) return notInPlace
    if (!mayReplaceInPlace(next, old)) return notInPlace
    if (!next.resolve(store.actors) || !next.descends(old)) return notInPlace
    const actor = next.actors[next.writer]!
    // This replica has seen the write before, and may have deleted it and purged the tombstone
    // since. Storing it again would bring the value back.
    if (old.covers(actor, next.counter) || dotSet.covers(actor, next.counter)) return notInPlace
    // The sender has seen a write of this node's actor that is missing here. `#mergeDecoded`
    // refuses such a record.
    if (next.covers(store.actor, store.nextCounter(frame.partition))) return notInPlace
    const { metadata } = next
    const hasBallot = metadata.length > 0
    const bytes = next.bytes(frame.keyBytes)
    // `#mergeDecoded` reports a record that is too large. It also handles the internal keys of a
    // strong bucket, because it must decode an intent to see whether a full disk has to accept it.
    if (bytes > store.recordBytesMax || (hasBallot && isReservedKey(frame.u8, frame.keyStart))) return notInPlace
    const isNeeded = hasBallot && (!growsValue(next, old) || isInTransactionAt(metadata.u8, metadata.start))
    return this.#storeMerged(next, bytes, next.isTombstone, isNeeded, hasBallot, noBytes, noResponseFlags)
  }

  #mergeDecoded(dotSet: DotSet): BlockReason {
    const writer = this.#writer
    const { store, frame } = writer
    const { u8, bodyStart, bodyEnd, partition } = frame
    const recordEnd = portableEnd(u8, bodyStart, bodyEnd)
    const indexOf = (low: number, high: number): number => store.actors.indexOf(low, high)
    const incoming = decodeSet(u8, bodyStart, recordEnd, indexOf)
    if (typeof incoming === 'string') return incoming === 'actor' ? noActorIndex() : malformed('record')
    // The other replica knows a write of this node's actor that is missing here, for example after
    // a restore of old files. The node needs a new actor, or it would assign the same dot to
    // another write.
    if (counterOf(incoming.vector, store.actor) >= store.nextCounter(partition)) return 'needsActor'
    // An exchange appends the other replica's dot set to the record. It shows which local versions
    // that replica has deleted, even if it has purged their tombstones.
    const theirs = recordEnd === bodyEnd ? undefined : DotSet.decode(u8, pad4(recordEnd), bodyEnd, indexOf)
    if (typeof theirs === 'string') return malformed('dot set')
    const local = store.setOf(store.found)
    const sent = writer.withoutOldIds(incoming)
    const merged = joinWithDotSet(local, sent, dotSet, theirs)
    this.#recordDefeated(sent, merged)
    const next = merged === local ? local : writer.withoutOldIds(merged)
    // With `checked`, the coordinator asks whether this replica has versions that its write has not
    // seen. It gets them without their values, and can repeat the write so that it replaces them.
    const knowsMore = frame.has(RequestFlag.checked) && !agreesWith(next, sent)
    const conflict = knowsMore ? this.#encodeWithoutValues(next) : noBytes
    const flags = knowsMore && hasValue(local, writer.time.epochMs()) ? ResponseFlag.hadValue : noResponseFlags
    // A set with dedup ids is stored even if it has no versions. Otherwise a repeated delete would
    // remove newer values.
    const isEmpty = store.found.bytes === 0 && next.versions.length === 0 && next.dedupIds.length === 0
    if ((next === local || isEmpty) && writer.mayStayAsItIs)
      return this.#respondUnchanged(knowsMore ? this.#encodeWithoutValues(local) : noBytes, flags)
    const bytes = sizeOfRecord(next, frame.keyBytes)
    if (bytes > store.recordBytesMax) {
      const message = `Cannot merge versions of ${bytes} bytes: a segment holds at most ${store.recordBytesMax}`
      return new SunwiseError('VERSION_SET_TOO_LARGE', message)
    }
    const hasBallot = next.metadata !== undefined
    const isEmptied = isDeletedMergingValue(next)
    // A strong record with a dot set (`theirs`) comes from an exchange, for which no request waits.
    const isNeeded = hasBallot
      ? theirs === undefined && isNeededStrongRecord(frame.key, local, next)
      : isEmptied && store.found.bytes > 0
    return this.#storeMerged(next, bytes, isEmptied || isDeleted(next), isNeeded, hasBallot, conflict, flags)
  }

  /** Reports the versions that were sent, but that the merge does not store. */
  #recordDefeated(sent: VersionSet, merged: VersionSet): void {
    const { store, frame } = this.#writer
    for (const version of sent.versions)
      if (!merged.versions.includes(version))
        store.partitions.dotSets.onDefeated(frame.partition, version.actor, version.counter)
  }

  /**
   * Stages the merged record, and responds with `conflict` and `flags`.
   *
   * `isNeeded`: even a full disk must accept the record. That holds for some strong records (see
   * `isNeededStrongRecord`), and for the delete of a merging value, which can be larger than that
   * value.
   */
  #storeMerged(
    next: RecordCursor | VersionSet,
    bytes: number,
    isDelete: boolean,
    isNeeded: boolean,
    hasBallot: boolean,
    conflict: Uint8Array,
    flags: number,
  ): BlockReason {
    const writer = this.#writer
    const growth = isNeeded ? 0 : bytes - writer.oldMemoryBytes
    const frees = mayUseDeleteReserve(writer.store.found, bytes, isDelete, isNeeded)
    // Always sync a strong record. A read counts every replica that returns the record towards its
    // majority. If a crash then undid the record here, a later read could return an older value.
    const sync = hasBallot || writer.mustSync()
    if (!writer.stage(next, bytes, growth, frees, sync)) return 'needsSpace'
    this.#createResponse(conflict)
    return writer.respondStaged(flags | writer.resyncingFlag, sync)
  }

  #respondUnchanged(conflict: Uint8Array, flags: number): undefined {
    const writer = this.#writer
    this.#createResponse(conflict)
    return writer.respondUnchanged(flags | writer.resyncingFlag)
  }

  /**
   * `conflict` has the versions of this replica, or is empty if the coordinator need not learn
   * them.
   */
  #createResponse(conflict: Uint8Array): void {
    const { result, store } = this.#writer
    // Report the horizon instead of the closed timestamp, which also depends on this node's clock.
    // The coordinator repeats a write with a stamp after the reported time, so one replica with a
    // fast clock would otherwise push all stamps into the future.
    result.createWith(noResponseFlags, conflict).closedMs = store.times.current.horizonMs
  }

  #encodeWithoutValues(set: VersionSet): Uint8Array {
    const versions = set.versions.map((version) => ({ ...version, value: noBytes }))
    return encodeSet({ ...set, versions }, this.#writer.store.actors)
  }
}
