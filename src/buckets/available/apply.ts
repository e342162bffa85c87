/**
 * Applies a put or a delete of an available bucket in a shard, and assigns its dot.
 *
 * There are two paths, which must have the same effect. If the key has a single-version record and
 * the write simply replaces its version, `#overwrite` rewrites the record in a cursor, without
 * decoding it. Otherwise `#writeDecoded` decodes the record and the write, and the pure functions
 * of model/versions/ decide.
 */
import { type ErrorCode, messageOf, SunwiseError } from '../../base/errors.ts'
import { BucketLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFlag } from '../../engine/frames/response-frame.ts'
import { summarizeRecord, summarizeSet } from '../../engine/frames/write-summary.ts'
import type { Applier } from '../../engine/shard/key-writer.ts'
import { type BlockReason, type KeyWriter, malformed, noActorIndex, notInPlace } from '../../engine/shard/key-writer.ts'
import { encodeSet } from '../../engine/storage/portable-record.ts'
import { asViews, sizeOfRecord } from '../../engine/storage/record.ts'
import type { ContextEntry } from '../../model/versions/context.ts'
import { digest, digestText } from '../../model/versions/digest.ts'
import { apply, hasApplied, type Mutation, MutationKinds, needsStrongBucket } from '../../model/versions/mutation.ts'
import {
  decodeMutation,
  firstPassId,
  firstPassTimeUs,
  isBareMutation,
  isFirstPass,
  mutationCodeAt,
} from '../../model/versions/mutation-codec.ts'
import { noId } from '../../model/versions/stamp.ts'
import {
  type ActorIndex,
  covers,
  hasValue,
  isDeleted,
  liveVersions,
  returnedToWriter,
  type VersionSet,
} from '../../model/versions/version-set.ts'

export class AvailableApplier implements Applier {
  readonly kinds = [FrameKind.write]
  readonly #writer: KeyWriter
  readonly #counts: { siblingWarnings: number }

  constructor(writer: KeyWriter, counts: { siblingWarnings: number }) {
    this.#counts = counts
    this.#writer = writer
  }

  apply(): BlockReason {
    const writer = this.#writer
    const { u8, i32, bodyStart: at, bodyBytes } = writer.frame
    // `replicated` is set in a cluster, where other replicas will get the record. Without it, this
    // is a single node.
    const isReplicated = writer.frame.has(RequestFlag.replicated)
    const code = mutationCodeAt(u8, at)
    const isDelete = code === MutationKinds.delete.code
    // A plain write has no context. It is the first pass of a blind write (writes.ts), or a write
    // on a single node.
    const isPlain =
      (isDelete || code === MutationKinds.put.code) &&
      (isReplicated ? isFirstPass(u8, i32, at, bodyBytes) : isBareMutation(u8, i32, at, bodyBytes))
    let isDamaged = false
    // On a single node, a plain put replaces whatever the key has. So it need not read an old
    // record from a table.
    if (isPlain && !isReplicated && !isDelete) writer.find()
    else {
      try {
        if (!writer.lookup()) return 'needsBlock'
      } catch (error) {
        // On a single node, a plain delete must succeed even if the key's table block is damaged,
        // so that the user can get rid of the key.
        isDamaged = isPlain && !isReplicated && error instanceof SunwiseError
        if (!isDamaged) throw error
      }
    }
    const nowMs = writer.time.epochMs()
    const blockReason = isPlain && writer.loadOld() ? this.#overwrite(isDelete, isDamaged, nowMs) : notInPlace
    return blockReason === notInPlace ? this.#writeDecoded(nowMs) : blockReason
  }

  /**
   * Applies a plain write to a single-version record or an absent key. Returns `notInPlace` for
   * every special case, which `#writeDecoded` then handles.
   */
  #overwrite(isDelete: boolean, isDamaged: boolean, nowMs: number): BlockReason | typeof notInPlace {
    const writer = this.#writer
    const { store, frame, record, result } = writer
    const { u8, i32, bodyStart: at, partition } = frame
    const isReplicated = frame.has(RequestFlag.replicated)
    const exists = record.count > 0
    const counter = store.nextCounter(partition)
    // Only strong records have metadata. If the record already covers the next counter, the shard
    // needs a new actor (see `#writeDecoded`).
    if (record.metadata.length > 0 || record.covers(store.actor, counter)) return notInPlace
    // In a cluster, a stamp alone replaces only a blind version. A single node writes no blind
    // versions, and leaves those that it finds to the general path. So it does with the delete of a
    // key that is absent or already deleted, which may need no record.
    if (exists ? record.isBlind !== isReplicated : isDelete && !isReplicated && !isDamaged) return notInPlace
    if (isDelete && !isReplicated && exists && record.isTombstone) return notInPlace
    // A damaged block hides whether the key had a value, so the delete reports that it had one.
    const hadValue = isDelete && (isDamaged || (exists && record.isLive(nowMs)))
    const closedMs = writer.closedMs(nowMs)
    const { stamp } = record
    if (isReplicated) {
      const { bodyEnd } = frame
      const timeUs = firstPassTimeUs(i32, bodyEnd)
      const id = firstPassId(i32, bodyEnd)
      // The write must not replace the version if its stamp is before the closed timestamp, or is
      // not later than the stored one. An equal stamp means a duplicate.
      if (timeUs < 1000 * closedMs || (exists && (timeUs - stamp.timeUs || id - stamp.id) <= 0)) return notInPlace
      stamp.timeUs = timeUs
      stamp.id = id
    } else {
      stamp.timeUs = 1000 * Math.floor(nowMs)
      stamp.id = noId
    }
    record.isBlind = isReplicated
    record.hasStamp = isReplicated || !isDelete
    if (isDelete) record.setTombstone()
    else record.setContentOfMutation(u8, i32, at)
    record.setDot(store.actor, counter, store.actors)
    const bytes = record.bytes(frame.keyBytes)
    // The router of a single node has checked the size of the value.
    if (!record.isValid || (isReplicated && bytes > store.recordBytesMax)) return notInPlace
    const growth = bytes - writer.oldMemoryBytes
    const sync = writer.mustSync()
    // A write that adds no data, or deletes an existing key, may use the space that is reserved for
    // deletes. Otherwise a full store could not be emptied.
    if (!writer.stage(record, bytes, growth, growth <= 0 || (isDelete && (exists || isDamaged)), sync))
      return 'needsSpace'
    store.useCounter(partition, counter)
    if (isReplicated) {
      result.create(0, record.portableBytes).closedMs = closedMs
      record.storePortable(result.u8, result.i32, result.bodyStart)
    } else summarizeRecord(result, frame, record, record.isLive(nowMs))
    return writer.respond((hadValue ? ResponseFlag.hadValue : 0) | writer.resyncingFlag, sync, true)
  }

  #writeDecoded(nowMs: number): BlockReason {
    const writer = this.#writer
    const { store, frame } = writer
    const { partition } = frame
    const isReplicated = frame.has(RequestFlag.replicated)
    const mutation = decodeMutation(frame.body)
    if (mutation === undefined || needsStrongBucket(mutation)) return malformed('write')
    const isDelete = mutation.kind === 'delete'
    const oldBytes = store.found.bytes
    const stored = store.setOf(store.found, asViews)
    const set = writer.withoutOldIds(stored)
    // If the coordinator hedges a write with a context, it adds a dedup id to the key. A key that
    // has the maximum number of ids cannot drop one, because a late duplicate of that write would
    // then apply again. So it refuses the new write.
    const mayNeedId = isReplicated && !mutation.isBlind && !hasApplied(set, mutation)
    if (mayNeedId && set.dedupIds.length >= BucketLimits.dedupIdsMax)
      return new SunwiseError('TOO_MANY_WRITERS', messageOf('TOO_MANY_WRITERS'))
    const dot = { actor: store.actor, counter: store.nextCounter(partition) }
    // If the key or the client's context already covers the next counter, a version with that dot
    // would count as replaced. The shard must then take a new actor. Check this even if nothing
    // will be written, because a later write would get that counter.
    if (this.#isCounterKnown(dot.counter, set, mutation)) return 'needsActor'
    // A write with a stamp before the closed timestamp is not applied, because a tombstone that
    // would defeat it may have been purged. The response has the closed timestamp, so that the
    // coordinator can retry with a later stamp.
    const isClosed = isReplicated && (mutation.stamp?.timeUs ?? 0) < 1000 * writer.closedMs(nowMs)
    const next = isClosed
      ? set
      : apply(set, mutation, dot, store.actors, { timeUs: 1000 * Math.floor(nowMs), id: noId })
    if (next === 'OVERLOADED') return noActorIndex()
    const flags = (isDelete && hasValue(set, nowMs) ? ResponseFlag.hadValue : 0) | writer.resyncingFlag
    const actor = hasApplied(set, mutation) ? actorOfWrite(set, mutation) : dot.actor
    // A single node need not write anything to delete a key that has no value. In a cluster, other
    // replicas may have a value, so a delete always leaves a tombstone. Expired versions count as
    // values here, because they would reappear if the clock were set back.
    const staysDeleted = !isReplicated && isDeleted(set) && isDeleted(next) && (oldBytes === 0 || !mutation.context)
    // `mayStayAsItIs` is false if the log has failed, or if the write requests `sync` and the old
    // record is not synced yet. The response would then confirm a state that a restart may undo.
    if ((next === set || staysDeleted) && writer.mayStayAsItIs) {
      this.#describe(oldBytes === 0 && !isReplicated ? undefined : stored, actor, nowMs)
      return writer.respond(flags, writer.isOldDurable, false)
    }
    if (liveVersions(next, nowMs).length >= BucketLimits.siblingsWarn) this.#counts.siblingWarnings++
    const bytes = sizeOfRecord(next, frame.keyBytes)
    const isDotAssigned = covers(next.vector, dot.actor, dot.counter)
    // `bytesMax` is this replica's share of a record. A replicated put must stay within it even if
    // it shrinks the record. Otherwise concurrent puts on different replicas could merge into a set
    // that does not fit into one record.
    const isSmaller = bytes <= oldBytes && (isDelete || !isReplicated)
    // A write that got no dot has added no version, so no limit applies to it.
    const code = isDotAssigned
      ? this.#limitExceeded(set, next, bytes, isSmaller ? Infinity : frame.bytesMax)
      : undefined
    if (code !== undefined) {
      // The failure reveals the key's ETag, so it waits until the key's record is published.
      // Otherwise the client could see the ETag of a write that is not in the log yet.
      const extra = oldBytes === 0 || isReplicated ? undefined : { etag: digestText(digest(set, store.actors)) }
      writer.result.createFailure({ code, outcome: 'none', extra })
      return writer.respond(0, false, false)
    }
    const growth = bytes - writer.oldMemoryBytes
    const sync = writer.mustSync()
    if (!writer.stage(next, bytes, growth, growth <= 0 || (isDelete && oldBytes > 0), sync)) return 'needsSpace'
    if (isDotAssigned) store.useCounter(partition, dot.counter)
    this.#describe(next, actor, nowMs)
    return writer.respond(flags, sync, true)
  }

  /**
   * Creates the response to a write. `set` is the key's state after the write, and `actor` has
   * assigned the write's dot.
   */
  #describe(set: VersionSet | undefined, actor: ActorIndex, nowMs: number): void {
    const { store, frame, result } = this.#writer
    if (set === undefined) result.create(0, 0)
    else if (frame.has(RequestFlag.replicated))
      result.createWith(0, encodeSet(set, store.actors)).closedMs = this.#writer.closedMs(nowMs)
    else {
      const written = set.versions.findLast((version) => version.actor === actor)
      const returned = returnedToWriter(set, written)
      summarizeSet(result, frame, returned, store.actors, liveVersions(set, nowMs), written)
    }
  }

  /** Whether the key or the client knows a write of the shard's actor with `counter` or above. */
  #isCounterKnown(counter: number, set: VersionSet, { context }: Mutation): boolean {
    const { actor, actors } = this.#writer.store
    if (covers(set.vector, actor, counter)) return true
    const isKnown = (entry: ContextEntry): boolean =>
      entry.counter >= counter && actors.find(entry.low, entry.high) === actor
    return (
      context !== undefined && (context.vector.some(isKnown) || (context.dot !== undefined && isKnown(context.dot)))
    )
  }

  /** Returns the limit that a write exceeds, if it turns `set` into `next`, a record of `bytes`. */
  #limitExceeded(set: VersionSet, next: VersionSet, bytes: number, bytesMax: number): ErrorCode | undefined {
    const { recordBytesMax } = this.#writer.store
    // Tombstones and expired versions count too. A client that repeats a delete with an old context
    // adds one each time. A key that merges have taken beyond the limit still accepts writes that
    // do not increase the count, so that a client can resolve its siblings.
    if (next.versions.length > Math.max(BucketLimits.siblingsMax, set.versions.length)) return 'TOO_MANY_SIBLINGS'
    if (next.versions.length > 1 && bytes > Math.min(bytesMax, recordBytesMax)) return 'VERSION_SET_TOO_LARGE'
    // The coordinator has checked the value, but it may have a higher --value-max than this node.
    return bytes > recordBytesMax ? 'VALUE_TOO_LARGE' : undefined
  }
}

/**
 * Returns the actor under which an earlier attempt of the mutation was applied, if that version is
 * still the actor's last one in the set. Otherwise returns -1.
 */
function actorOfWrite({ versions }: VersionSet, { stamp }: Mutation): ActorIndex {
  const made = versions.find((version) => version.stamp?.id === stamp?.id)
  return made !== undefined && versions.findLast(({ actor }) => actor === made.actor) === made ? made.actor : -1
}
