/**
 * Applies a put or a delete of an available bucket in a shard, and assigns its dot. write-rules.ts
 * explains what a write without a context replaces. There are three paths:
 *
 *     #applyOnSingleNode   a write without a context on a single node, which replaces all versions
 *     #applyFirstPass      a write without a context in a cluster, which replaces by its stamp
 *     #applyDecoded        any write. It decodes the record, and model/versions/mutation.ts decides
 *
 * The first two are fast paths for a key with at most one version. They rewrite its record **in
 * place**, in a cursor, and must have the same effect as the third, to which they leave all else.
 */
import { noBytes } from '../../base/bytes.ts'
import { type ErrorCode, messageOf, SunwiseError } from '../../base/errors.ts'
import { clientGone } from '../../cluster/request-errors.ts'
import { BucketLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFlag } from '../../engine/frames/response-frame.ts'
import { summarizeRecord, summarizeSet } from '../../engine/frames/write-summary.ts'
import type { Applier } from '../../engine/shard/key-writer.ts'
import { type BlockReason, type KeyWriter, malformed, noActorIndex } from '../../engine/shard/key-writer.ts'
import { encodeSet } from '../../engine/storage/portable-record.ts'
import { sizeOfRecord } from '../../engine/storage/record.ts'
import type { RecordCursor } from '../../engine/storage/record-cursor.ts'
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
  type VectorEntry,
  type VersionSet,
} from '../../model/versions/version-set.ts'
import { isWrittenAfter } from '../router/late-writes.ts'
import { RecentDeletes } from './recent-deletes.ts'
import {
  deletesInPlace,
  firstPassReplacesInPlace,
  isClosed,
  lacksSpaceForId,
  limitExceeded,
  putsInPlace,
  staysDeleted,
} from './write-rules.ts'

export class AvailableApplier implements Applier {
  readonly kinds = [FrameKind.write]
  readonly #writer: KeyWriter
  readonly #counts: { siblingWarnings: number }
  readonly #recentDeletes = new RecentDeletes()

  constructor(writer: KeyWriter, counts: { siblingWarnings: number }) {
    this.#counts = counts
    this.#writer = writer
  }

  /** Whether this is a member of a cluster, so that other replicas will get the record. */
  get #isReplicated(): boolean {
    return this.#writer.frame.has(RequestFlag.replicated)
  }

  apply(): BlockReason {
    const writer = this.#writer
    const { u8, i32, bodyStart: at, bodyBytes } = writer.frame
    const code = mutationCodeAt(u8, at)
    const isDelete = code === MutationKinds.delete.code
    if (isDelete || code === MutationKinds.put.code) {
      const isReplicated = this.#isReplicated
      if (!isReplicated && isBareMutation(u8, i32, at, bodyBytes)) return this.#applyOnSingleNode(isDelete)
      if (isReplicated && isFirstPass(u8, i32, at, bodyBytes)) return this.#applyFirstPass(isDelete)
    }
    return writer.lookup() ? this.#applyDecoded(writer.time.epochMs()) : 'needsBlock'
  }

  // Writes without a context, in place.

  #applyOnSingleNode(isDelete: boolean): BlockReason {
    const writer = this.#writer
    const { store, frame, record, result } = writer
    let isDamaged = false
    // A put replaces whatever the key has, so it need not read an old record from a table.
    if (!isDelete) writer.find()
    else {
      const lookup = this.#lookUpForDelete()
      if (lookup === 'needsBlock') return lookup
      isDamaged = lookup === 'damaged'
    }
    const nowMs = writer.time.epochMs()
    const counter = store.nextCounter(frame.partition)
    const isInPlace = this.#loadOld(counter) && (isDelete ? deletesInPlace(record, isDamaged) : putsInPlace(record))
    if (!isInPlace) return this.#applyDecoded(nowMs)

    // A damaged block hides whether the key had a value, so the delete reports that it had one.
    const hadValue = isDelete && (isDamaged || record.isLive(nowMs))
    // This stamp orders nothing. It only tells when a value was written.
    record.isBlind = false
    record.hasStamp = !isDelete
    record.stamp.timeUs = 1000 * Math.floor(nowMs)
    record.stamp.id = noId
    this.#setVersion(isDelete, counter)
    // The router of a single node has checked the size of the value.
    if (!record.isValid) return this.#applyDecoded(nowMs)

    const sync = writer.mustSync()
    if (!this.#stage(record, record.bytes(frame.keyBytes), isDelete, sync)) return 'needsSpace'
    store.useCounter(frame.partition, counter)
    if (isDelete) this.#recentDeletes.add(frame.keyHash, Math.floor(nowMs))
    summarizeRecord(result, frame, record, record.isLive(nowMs))
    return writer.respondStaged(this.#responseFlags(hadValue), sync)
  }

  /**
   * Like `KeyWriter.lookup`, but a damaged table block is no error. On a single node, a delete is
   * the user's way to get rid of such a key.
   */
  #lookUpForDelete(): 'done' | 'needsBlock' | 'damaged' {
    try {
      return this.#writer.lookup() ? 'done' : 'needsBlock'
    } catch (error) {
      if (error instanceof SunwiseError) return 'damaged'
      throw error
    }
  }

  #applyFirstPass(isDelete: boolean): BlockReason {
    const writer = this.#writer
    const { store, frame, record, result } = writer
    if (!writer.lookup()) return 'needsBlock'
    const nowMs = writer.time.epochMs()
    const closedMs = writer.closedMs(nowMs)
    const counter = store.nextCounter(frame.partition)
    const timeUs = firstPassTimeUs(frame.i32, frame.bodyEnd)
    const id = firstPassId(frame.i32, frame.bodyEnd)
    const isInPlace =
      this.#loadOld(counter) && !isClosed(timeUs, closedMs) && firstPassReplacesInPlace(record, timeUs, id)
    if (!isInPlace) return this.#applyDecoded(nowMs)

    const deletesRecord = isDelete && record.count > 0
    const hadValue = deletesRecord && record.isLive(nowMs)
    record.isBlind = true
    record.hasStamp = true
    record.stamp.timeUs = timeUs
    record.stamp.id = id
    this.#setVersion(isDelete, counter)
    const bytes = record.bytes(frame.keyBytes)
    if (!record.isValid || bytes > store.recordBytesMax) return this.#applyDecoded(nowMs)

    const sync = writer.mustSync()
    if (!this.#stage(record, bytes, deletesRecord, sync)) return 'needsSpace'
    store.useCounter(frame.partition, counter)
    // The coordinator sends this record to the other replicas.
    result.create(0, record.portableBytes).closedMs = closedMs
    record.storePortable(result.u8, result.i32, result.bodyStart)
    return writer.respondStaged(this.#responseFlags(hadValue), sync)
  }

  /** Loads the key's record into the cursor. Returns false if no version with `counter` can replace it in place. */
  #loadOld(counter: number): boolean {
    const writer = this.#writer
    const { record, store } = writer
    // Only strong records have metadata. If the record already covers the counter, the shard needs
    // a new actor (see `#applyDecoded`).
    return writer.loadOld() && record.metadata.length === 0 && !record.covers(store.actor, counter)
  }

  /** Gives the record in the cursor the content of the request, and a new dot. */
  #setVersion(isDelete: boolean, counter: number): void {
    const { store, frame, record } = this.#writer
    if (isDelete) record.setTombstone()
    else record.setContentOfMutation(frame.u8, frame.i32, frame.bodyStart)
    record.setDot(store.actor, counter, store.actors)
  }

  // Any write.

  #applyDecoded(nowMs: number): BlockReason {
    const writer = this.#writer
    const { store, frame } = writer
    const isReplicated = this.#isReplicated
    const mutation = decodeMutation(frame.body)
    if (mutation === undefined || needsStrongBucket(mutation)) return malformed('write')
    const isDelete = mutation.kind === 'delete'
    const isStored = store.found.bytes > 0
    const stored = store.setOf(store.found, 'views')
    const set = writer.withoutOldIds(stored)
    if (isReplicated && lacksSpaceForId(set, mutation))
      return new SunwiseError('TOO_MANY_WRITERS', messageOf('TOO_MANY_WRITERS'))
    const dot = { actor: store.actor, counter: store.nextCounter(frame.partition) }
    // If the key or the client's context already covers the next counter, a version with that dot
    // would count as replaced. The shard must then take a new actor. Check this even if nothing
    // will be written, because a later write would get that counter.
    if (this.#isCounterKnown(dot.counter, set, mutation)) return 'needsActor'

    const next = isReplicated
      ? this.#setAfterInCluster(set, mutation, dot, nowMs)
      : this.#setAfterOnSingleNode(set, mutation, dot, nowMs)
    if (next === 'OVERLOADED') return noActorIndex()
    if (next === 'ABORTED') return clientGone()
    const flags = this.#responseFlags(isDelete && hasValue(set, nowMs))
    const actor = hasApplied(set, mutation) ? actorOfWrite(set, mutation) : dot.actor
    const isUnchanged = next === set || (!isReplicated && staysDeleted(set, next, mutation, isStored))
    // `mayStayAsItIs` is false if the log has failed, or if the write requests `sync` and the old
    // record is not synced yet. The response would then confirm a state that a restart may undo.
    if (isUnchanged && writer.mayStayAsItIs) {
      this.#describe(isStored || isReplicated ? stored : undefined, actor, nowMs)
      return writer.respondUnchanged(flags)
    }

    if (liveVersions(next, nowMs).length >= BucketLimits.siblingsWarn) this.#counts.siblingWarnings++
    const bytes = sizeOfRecord(next, frame.keyBytes)
    // A write that got no dot has added no version, so no limit applies to it.
    const isDotAssigned = covers(next.vector, dot.actor, dot.counter)
    if (isDotAssigned) {
      const code = limitExceeded(set, next, bytes, this.#siblingBytesMax(bytes, isDelete), store.recordBytesMax)
      if (code !== undefined) return this.#refuse(code, set)
    }
    const sync = writer.mustSync()
    if (!this.#stage(next, bytes, isDelete && isStored, sync)) return 'needsSpace'
    if (isDotAssigned) store.useCounter(frame.partition, dot.counter)
    this.#describe(next, actor, nowMs)
    return writer.respondStaged(flags, sync)
  }

  /** Returns the key's versions after the write, or `set` itself if the write changes nothing. */
  #setAfterInCluster(set: VersionSet, mutation: Mutation, dot: VectorEntry, nowMs: number): VersionSet | 'OVERLOADED' {
    const writer = this.#writer
    if (isClosed(mutation.stamp?.timeUs ?? 0, writer.closedMs(nowMs))) return set
    return apply(set, mutation, dot, writer.store.actors, { timeUs: 1000 * Math.floor(nowMs), id: noId })
  }

  /**
   * Like `#setAfterInCluster`. Only a late write (../router/late-writes.ts) has a stamp that is not
   * blind, and no context. It is ABORTED if the shard cannot tell whether its key was deleted after it.
   */
  #setAfterOnSingleNode(
    set: VersionSet,
    mutation: Mutation,
    dot: VectorEntry,
    nowMs: number,
  ): VersionSet | 'OVERLOADED' | 'ABORTED' {
    const { store, frame } = this.#writer
    const deletes = this.#recentDeletes
    const lateUs = mutation.isBlind || mutation.context !== undefined ? undefined : mutation.stamp?.timeUs
    const timeMs = Math.floor(lateUs === undefined ? nowMs : lateUs / 1000)
    if (lateUs !== undefined) {
      if (isWrittenAfter(set, lateUs) || deletes.timeMsOf(frame.keyHash) > timeMs) return set
      if (mutation.kind === 'put' && isDeleted(set) && deletes.forgottenMs > timeMs) return 'ABORTED'
    }
    if (mutation.kind === 'delete') deletes.add(frame.keyHash, timeMs)
    const own = lateUs === undefined ? mutation : { ...mutation, stamp: undefined }
    return apply(set, own, dot, store.actors, { timeUs: 1000 * timeMs, id: noId })
  }

  /**
   * Returns the size limit for a new record of `bytes`, in case it has siblings. That is this
   * replica's share of a record. A write that does not enlarge the record is exempt, unless it is a
   * put in a cluster. Otherwise concurrent puts on different replicas could merge into a set that
   * does not fit into one record.
   */
  #siblingBytesMax(bytes: number, isDelete: boolean): number {
    const { store, frame } = this.#writer
    const isExempt = bytes <= store.found.bytes && (isDelete || !this.#isReplicated)
    return isExempt ? Infinity : frame.bytesMax
  }

  /**
   * Responds with a failure. On a single node it has the key's ETag, so it waits until the key's
   * record is published. Otherwise the client could see the ETag of a write that is not in the log.
   */
  #refuse(code: ErrorCode, set: VersionSet): undefined {
    const writer = this.#writer
    const { found, actors } = writer.store
    const extra = found.bytes === 0 || this.#isReplicated ? undefined : { etag: digestText(digest(set, actors)) }
    writer.result.createFailure({ code, outcome: 'none', extra })
    return writer.respondWithoutDurability()
  }

  /**
   * Creates the response to a write. `set` is the key's state after the write, and `actor` has
   * assigned the write's dot. A coordinator gets the whole set, and a single node a summary.
   */
  #describe(set: VersionSet | undefined, actor: ActorIndex, nowMs: number): void {
    const { store, frame, result } = this.#writer
    if (set === undefined) result.createWith(0, noBytes)
    else if (this.#isReplicated)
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

  // All paths.

  /**
   * Stages the key's next record, or returns false if there is no space. A write that adds no data,
   * or deletes an existing record, may use the space that is reserved for deletes. Otherwise a full
   * store could not be emptied.
   */
  #stage(next: RecordCursor | VersionSet, bytes: number, deletesRecord: boolean, sync: boolean): boolean {
    const writer = this.#writer
    const growth = bytes - writer.oldMemoryBytes
    return writer.stage(next, bytes, growth, growth <= 0 || deletesRecord, sync)
  }

  #responseFlags(hadValue: boolean): number {
    return (hadValue ? ResponseFlag.hadValue : 0) | this.#writer.resyncingFlag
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
