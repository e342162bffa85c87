/**
 * Applies the `edit` requests of a shard. It merges the record that the coordinator has read, joins
 * the states of all siblings, applies the edits, and replaces the siblings with one new version
 * (model/versions/merging/state.ts). Other replicas merge that version like any other
 * (engine/shard/record-merges.ts).
 */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { BucketLimits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import {
  type Applier,
  type BlockReason,
  type KeyWriter,
  malformed,
  noActorIndex,
} from '../../engine/shard/key-writer.ts'
import { decodeSet, encodeSet } from '../../engine/storage/portable-record.ts'
import { sizeOfRecord } from '../../engine/storage/record.ts'
import { mergingContentType } from '../../model/versions/content-types.ts'
import { digest } from '../../model/versions/digest.ts'
import { addsFields, removesValues } from '../../model/versions/merging/edit.ts'
import { decodeEdits, type EditOperand, encodeOutcomes } from '../../model/versions/merging/edit-codec.ts'
import { StateEditor } from '../../model/versions/merging/editor.ts'
import { actorNameOf, allFields, encodeBorrowed, stateOf } from '../../model/versions/merging/state-codec.ts'
import { versionOf } from '../../model/versions/mutation.ts'
import { decodeMutation } from '../../model/versions/mutation-codec.ts'
import { noId } from '../../model/versions/stamp.ts'
import { add, covers, joinWithDotSet, type VersionSet } from '../../model/versions/version-set.ts'
import { Claims } from './claims.ts'

/** The edits of a request share the dot of their version. Within the state, each has a counter of its own. */
const countersPerDot = BucketLimits.combinedWritesMax + 1
const noDigest = { low: 0, high: 0 }

export class MergingApplier implements Applier {
  readonly kinds = [FrameKind.edit]
  readonly #writer: KeyWriter
  readonly #claims: Claims

  constructor(writer: KeyWriter) {
    this.#writer = writer
    this.#claims = new Claims(writer.clock)
  }

  readonly #indexOf = (low: number, high: number): number => this.#writer.store.actors.indexOf(low, high)

  apply(): BlockReason {
    const writer = this.#writer
    const { store, frame } = writer
    const { partition } = frame
    // A replica that lost data may have old versions of keys that were deleted and purged since.
    // Repair would drop those versions by their dots. But an edit would copy their values into a
    // version with a new dot, and the deleted values would return.
    if (frame.has(RequestFlag.resyncing) || store.partitions.resyncGeneration(partition) !== 0)
      return new SunwiseError('RESYNCING', `Partition ${partition} lost data on this node and is being repaired`)
    if (!writer.lookup()) return 'needsBlock'
    const mutation = decodeMutation(frame.body)
    const edits = mutation && decodeEdits(mutation.operand)
    if (edits === undefined) return malformed('edit')
    const { record } = edits
    const stored = store.setOf(store.found, 'views')
    const isKnown = record.length === 0 || isSameBytes(record, encodeSet(stored, store.actors))
    const read = isKnown ? stored : decodeSet(record, 0, record.length, this.#indexOf)
    if (typeof read === 'string') return read === 'actor' ? noActorIndex() : malformed('record')
    // The dot set drops versions of the read record that this replica has replaced or purged since.
    // Only a partition without other replicas has none, and then the stored record is complete.
    const dotSet = store.dotSetOf(partition)
    return this.#edit(edits, isKnown || dotSet === undefined ? stored : joinWithDotSet(stored, read, dotSet), read)
  }

  #edit(edits: EditOperand, set: VersionSet, read: VersionSet): BlockReason {
    const { writes, valueBytesMax } = edits
    const writer = this.#writer
    const { store, frame, result } = writer
    const { actors, actor } = store
    const { partition } = frame
    const dot = { actor, counter: store.nextCounter(partition) }
    // If the key already covers the next counter, the new version would count as replaced. The
    // shard must then take a new actor, as it must when the counters of the edits would overflow.
    if (covers(set.vector, actor, dot.counter) || !Number.isSafeInteger(countersPerDot * (dot.counter + 1)))
      return 'needsActor'
    const clockMs = Math.floor(writer.time.epochMs())
    const closedMs = writer.closedMs(clockMs)
    // If this node's clock is behind the horizon, values that expired before the horizon must still
    // count as expired, because other replicas may have purged them.
    const nowMs = Math.max(clockMs, closedMs)
    const neededFields = writes.reduce((sum, { edit }) => sum + (edit.clears ? allFields : edit.fields.size), 0)
    const state = stateOf(set, nowMs, neededFields)
    // The edits get stamps above all that the coordinator has read, so that they win against
    // acknowledged writes even if this node's clock is behind.
    const readStampUs = read.versions.reduce((latest, { stamp }) => Math.max(latest, stamp?.timeUs ?? 0), 0)
    // No real time is that late, and the stamps after it must still be safe integers.
    if (state === undefined || Math.max(readStampUs, state.stampUs, state.expiry.stampUs) > 2 ** 52)
      return malformed('stored value')
    // The partition's horizon. A partition without other replicas has none, and uses the closed
    // timestamp, because no earlier write can arrive from elsewhere.
    const stableMs = store.partitions.stableMsOf(partition)
    const editor = new StateEditor(state, {
      dot: { actor: actorNameOf(actors.lowOf(actor), actors.highOf(actor)), counter: countersPerDot * dot.counter },
      readStampUs,
      readState: read !== set && writes.some(({ edit }) => removesValues(edit)) ? stateOf(read, nowMs) : undefined,
      nowMs,
      closedMs,
      horizonMs: stableMs ?? closedMs,
      isReplicated: stableMs !== undefined,
      valueBytesMax,
      holder: this.#claims.holderOf(frame.keyHash),
    })
    const outcomes = editor.apply(edits)
    // A string is the code of a refusal. If all edits were refused, there is nothing to store. The
    // exception is a failed SET NX: its client must be able to read the winner's value, which may
    // not be replicated yet. Likewise, a client that finds no key to claim must not read it later.
    if (outcomes.every((outcome) => typeof outcome === 'string') && !outcomes.includes('PRECONDITION_FAILED')) {
      result.createWith(0, encodeOutcomes(outcomes, noDigest, noBytes))
      return writer.respondWithoutDurability()
    }
    // A deleted key is stored as an expired state, which records what was removed. A tombstone
    // would not, so the join with a concurrent sibling could bring the whole old value back.
    const content = {
      expiresAtMs: editor.hasValue ? state.expiry.atMs : nowMs,
      contentType: mergingContentType,
      value: encodeBorrowed(state, editor.hasValue),
    }
    const next = add({ ...set, versions: [] }, versionOf(content, dot, { timeUs: state.stampUs, id: noId }))
    const bytes = sizeOfRecord(next, frame.keyBytes)
    // Each replica may use only its share of a record (`bytesMax`). Otherwise the concurrent
    // siblings of all replicas might not fit into one record. A state without a value is exempt, so
    // that a key at its limit can still be deleted.
    if (bytes > (editor.hasValue ? Math.min(frame.bytesMax, store.recordBytesMax) : store.recordBytesMax))
      return new SunwiseError('VERSION_SET_TOO_LARGE', `Cannot store ${bytes} bytes for the key`)
    const growth = bytes - writer.oldMemoryBytes
    // A removal may enlarge the state, which records what was removed. It may still use the space
    // that is reserved for deletes, or a full store could not be emptied.
    const isRemoval = store.found.bytes > 0 && !writes.some(({ edit }) => addsFields(edit))
    const sync = writer.mustSync()
    if (!writer.stage(next, bytes, growth, growth <= 0 || isRemoval, sync)) return 'needsSpace'
    store.useCounter(partition, dot.counter)
    this.#claims.setHolder(frame.keyHash, editor.holder?.id)
    const record = frame.has(RequestFlag.replicated) ? encodeSet(next, actors) : noBytes
    result.createWith(0, encodeOutcomes(outcomes, digest(next, actors), record))
    return writer.respondStaged(0, sync)
  }
}
