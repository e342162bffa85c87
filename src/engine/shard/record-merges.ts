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
import { isEmptyState } from '../../model/versions/merging/state-codec.ts'
import { compareStamps } from '../../model/versions/stamp.ts'
import { isInTransactionAt } from '../../model/versions/strong/key-metadata.ts'
import { contentOf } from '../../model/versions/strong/step.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import { agreesWith, counterOf, hasValue, isDeleted, joinWithDotSet } from '../../model/versions/version-set.ts'
import { RequestFlag } from '../frames/request-frame.ts'
import { ResponseFlag } from '../frames/response-frame.ts'
import { decodeSet, encodeSet, portableEnd } from '../storage/portable-record.ts'
import { sizeOfRecord } from '../storage/record.ts'
import { RecordCursor } from '../storage/record-cursor.ts'
import { type BlockReason, type KeyWriter, malformed, noActorIndex, notInPlace } from './key-writer.ts'
import { needsMoreSpace } from './record-growth.ts'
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
    const exists = old.count > 0
    if (!next.loadPortable(frame.u8, frame.i32, frame.bodyStart, frame.bodyBytes)) return notInPlace
    // Stamps order only blind writes. If just one of the two is blind, the full join must decide
    // what remains.
    if (exists && next.isBlind !== old.isBlind) return notInPlace
    if (exists && next.isBlind && compareStamps(next.stamp, old.stamp) <= 0) return notInPlace
    // A delete in a merging bucket is stored as a version that has expired. Only `#mergeDecoded`
    // recognizes it as a delete, which a full disk must accept.
    if (!next.isBlind && (next.expiresAtMs !== 0 || next.metadata.length > 0 || old.metadata.length > 0))
      return notInPlace
    if (!next.resolve(store.actors) || !next.descends(old)) return notInPlace
    const actor = next.actors[next.writer]!
    // This replica has seen the write before, and may have deleted it and purged the tombstone
    // since. Storing it again would bring the value back.
    if (old.covers(actor, next.counter) || dotSet.covers(actor, next.counter)) return notInPlace
    // The record knows a write of this node's actor that is missing here. `#mergeDecoded` refuses
    // it.
    if (next.covers(store.actor, store.nextCounter(frame.partition))) return notInPlace
    const { metadata, value } = next
    const hasBallot = metadata.length > 0
    const bytes = next.bytes(frame.keyBytes)
    // `#mergeDecoded` reports a record that is too large. It also handles the internal keys of a
    // strong bucket, because it must decode an intent to see whether a full disk has to accept it.
    if (bytes > store.recordBytesMax || (hasBallot && isReservedKey(frame.u8, frame.keyStart))) return notInPlace
    const grows = !next.isTombstone && (!exists || old.isTombstone || value.length > old.value.length)
    const isNeeded = hasBallot && (!grows || isInTransactionAt(metadata.u8, metadata.start))
    return this.#storeMerged(next, bytes, next.isTombstone, isNeeded, hasBallot, undefined, 0)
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
    for (const version of sent.versions)
      if (!merged.versions.includes(version))
        store.partitions.dotSets.onDefeated(partition, version.actor, version.counter)
    const next = merged === local ? local : writer.withoutOldIds(merged)
    // With `checked`, the coordinator asks whether this replica has versions that its write has not
    // seen. It gets them without their values, and can repeat the write so that it replaces them.
    const knowsMore = frame.has(RequestFlag.checked) && !agreesWith(next, sent)
    const causalContext = knowsMore ? encodeSet(withoutContent(next), store.actors) : undefined
    const flags = knowsMore && hasValue(local, writer.time.epochMs()) ? ResponseFlag.hadValue : 0
    // A set with dedup ids is stored even if it has no versions. Otherwise a repeated delete would
    // remove newer values.
    const isEmpty = store.found.bytes === 0 && next.versions.length === 0 && next.dedupIds.length === 0
    if ((next === local || isEmpty) && writer.mayStayAsItIs) {
      const stored = knowsMore ? encodeSet(withoutContent(local), store.actors) : undefined
      this.#createResult(stored)
      return writer.respondUnchanged(flags | writer.resyncingFlag)
    }
    const bytes = sizeOfRecord(next, frame.keyBytes)
    if (bytes > store.recordBytesMax) {
      const message = `Cannot merge versions of ${bytes} bytes: a segment holds at most ${store.recordBytesMax}`
      return new SunwiseError('VERSION_SET_TOO_LARGE', message)
    }
    const { metadata } = next
    // A delete in a merging bucket leaves an empty state instead of a tombstone. `#storeMerged`
    // explains `isNeeded`. A strong record with a dot set (`theirs`) is never needed: it comes from
    // an exchange, for which no read or delete waits.
    const isEmptied = next.versions.length > 0 && next.versions.every(isEmptyState)
    const isNeeded =
      metadata === undefined
        ? isEmptied && store.found.bytes > 0
        : theirs === undefined && (isInTransactionAt(metadata, 0) || !needsMoreSpace(frame.key, local, contentOf(next)))
    const isDelete = isEmptied || isDeleted(next)
    return this.#storeMerged(next, bytes, isDelete, isNeeded, metadata !== undefined, causalContext, flags)
  }

  /**
   * `isNeeded`: even a full disk must accept a strong record that belongs to a transaction, or
   * whose value does not grow. Reads and deletes cannot finish until such records are replicated.
   * It must also accept the delete of a merging value, which can be larger than that value.
   */
  #storeMerged(
    next: RecordCursor | VersionSet,
    bytes: number,
    isDelete: boolean,
    isNeeded: boolean,
    hasBallot: boolean,
    causalContext: Uint8Array | undefined,
    flags: number,
  ): BlockReason {
    const writer = this.#writer
    const { oldMemoryBytes } = writer
    // `frees` lets the record use the memory that is reserved for deletes. That is for a record
    // that replaces one in memory without adding data. Replacing a record in a table frees no
    // memory, so only a delete qualifies there.
    const frees = bytes <= oldMemoryBytes || (writer.store.found.isInTable ? isDelete : isNeeded && oldMemoryBytes > 0)
    // Always sync a strong record. A read counts every replica that returns the record towards its
    // majority. If a crash then undid the record here, a later read could return an older value.
    const sync = hasBallot || writer.mustSync()
    if (!writer.stage(next, bytes, isNeeded ? 0 : bytes - oldMemoryBytes, frees, sync)) return 'needsSpace'
    this.#createResult(causalContext)
    return writer.respondStaged(flags | writer.resyncingFlag, sync)
  }

  #createResult(causalContext: Uint8Array | undefined): void {
    const writer = this.#writer
    // Report the horizon instead of the closed timestamp, which also depends on this node's clock.
    // The coordinator repeats a write with a stamp after the reported time, so one replica with a
    // fast clock would otherwise push all stamps into the future.
    writer.result.createWith(0, causalContext ?? noBytes).closedMs = writer.store.times.current.horizonMs
  }
}

function withoutContent(set: VersionSet): VersionSet {
  return { ...set, versions: set.versions.map((version) => ({ ...version, value: noBytes })) }
}
