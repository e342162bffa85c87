/**
 * Handles the compare commands of a shard (command.ts), with which replicas find their differences.
 * Each response reflects one moment, between two groups of writes.
 *
 * The verbs `buildTree` and `leafKeys` read tables. They run in slices between other requests, and
 * respond in a later iteration.
 *
 * A write is **stable** once it is known to be on every replica. A **resync generation** identifies
 * one loss of a partition's data, and is 0 if there is none. An **ingest** writes the chunks of
 * transfers as one table.
 */

import { ByteReader, ByteWriter, noBytes, u32Bytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { DotSet, type DotSetFault } from '../../model/versions/dot-set.ts'
import { treeLeaves, treeNodes } from '../../model/versions/hash-tree.ts'
import { decodeStable, encodeAttested, encodeStable } from '../../model/versions/stability.ts'
import { decodeRanges, encodeRanges } from '../storage/bulk-entries.ts'
import { BulkIngest } from '../storage/partitions/bulk-ingest.ts'
import type { ShardStore } from '../storage/store.ts'
import { CompareVerb, ResyncAction, Trace } from './command.ts'
import { resyncActionIn, traceCountIn, treeNodesIn } from './command-codec.ts'
import { listLeaves } from './leaf-keys.ts'
import { encodeSummary, type PartitionSummary } from './partition-summary.ts'

/**
 * Compare commands that can wait in a shard for a pass over their partition. Further ones get
 * OVERLOADED and are retried.
 */
export const shardComparesPendingMax = 256
/**
 * Maximum number of `attest` commands that wait for a sync. Further ones get an empty response, and
 * their partitions are attested in a later round of stability.
 */
const shardAttestsPendingMax = 1024

type Done = (error: SunwiseError | undefined, result: Uint8Array) => void

export class PartitionCompare {
  readonly #store: ShardStore
  readonly #epochMs: () => number
  /** Queries that wait for a pass. */
  #waiting = 0
  /** Attestations that wait for the disk. */
  #attesting = 0

  constructor(store: ShardStore, epochMs: () => number) {
    this.#store = store
    this.#epochMs = epochMs
  }

  /**
   * Handles a query, now or in a later iteration. Errors are TABLE_CORRUPT, DISK_FAILED,
   * OVERLOADED, UNPROCESSABLE, and NOT_READY if the partition has no other replicas.
   */
  query(verb: number, partition: number, payload: Uint8Array, done: Done): void {
    let result: Uint8Array | undefined
    try {
      result = this.#respond(verb, partition, payload, done)
    } catch (error) {
      if (!(error instanceof SunwiseError)) throw error
      return done(error, noBytes)
    }
    if (result !== undefined) done(undefined, result)
  }

  /** Returns the response, or undefined if `done` will receive it later. */
  #respond(verb: number, partition: number, payload: Uint8Array, done: Done): Uint8Array | undefined {
    // The verbs before the two checks below are not part of an exchange. They must also respond for
    // a partition that has no dot set, or that receives a table.
    if (verb === CompareVerb.trace)
      return Uint8Array.from({ length: traceCountIn(payload) }, (_, index) => this.#trace(partition + index))
    if (verb === CompareVerb.attest) return this.#attest(partition, done)
    if (verb === CompareVerb.isComplete) return this.#isComplete(partition, payload)
    if (verb === CompareVerb.counters) return this.#counters(partition, payload)
    if (verb >= CompareVerb.addChunk) return this.#ingest(verb, partition, payload, done)
    // A partition that receives a table takes no part in exchanges. Otherwise a tombstone could
    // become stable and be purged before the table adds the value that it deletes
    // (engine/storage/partitions/ingests.ts). `resync` is exempt, because it compares no data: it
    // only reports or ends a resync generation.
    if (verb !== CompareVerb.resync && this.#store.ingests.isChanging(partition)) throw changing(partition)
    const dotSet = this.#store.dotSetOf(partition)
    if (dotSet === undefined) throw new SunwiseError('NOT_READY', `Partition ${partition} is not marked as replicated`)
    switch (verb) {
      case CompareVerb.summary:
        return this.#summary(partition, dotSet, payload)
      case CompareVerb.scanSummary:
        return this.#summary(partition, dotSet, payload, {
          highest: this.#store.partitions.dotSets.highestOf(partition).encode(this.#store.actors),
          isComplete: this.#store.partitions.trees.isWatchedFromEmpty(partition),
        })
      case CompareVerb.buildTree:
        return this.#buildTree(partition, done)
      case CompareVerb.children:
        return this.#children(partition, payload)
      case CompareVerb.leafKeys:
        return this.#leafKeys(partition, payload, done)
      case CompareVerb.joinDotSet:
        return this.#join(partition, payload)
      case CompareVerb.resync:
        return this.#resync(partition, payload)
      case CompareVerb.joinStable:
        return this.#joinStable(partition, payload)
      default:
        throw new SunwiseError('UNPROCESSABLE', `Unknown partition query ${verb}`)
    }
  }

  #ingest(verb: number, partition: number, payload: Uint8Array, done: Done): Uint8Array | undefined {
    const { ingests } = this.#store
    const reader = new ByteReader(payload)
    const id = reader.u32()
    switch (verb) {
      case CompareVerb.addChunk: {
        const index = reader.u32()
        const chunk = { partition, bucketId: reader.u32(), checksum: reader.u32() }
        return Uint8Array.of(ingests.add(id, index, chunk, reader.view(reader.remaining)) ? 1 : 0)
      }
      case CompareVerb.ingest:
        ingests.commit(id, reader.u8(), (error) => done(error, noBytes))
        return undefined
      case CompareVerb.load: {
        const load = new BulkIngest(
          this.#store,
          reader.u64(),
          decodeRanges(reader.view(reader.remaining))!,
          this.#epochMs,
        )
        const flags = 0
        ingests.commit(id, flags, (error) => done(error, load.isFirst ? encodeRanges(load.ranges) : noBytes), load)
        return undefined
      }
      case CompareVerb.unmerged:
        return ingests.nextUnmerged(id)
      case CompareVerb.discard:
        ingests.discard(id)
        return noBytes
      default:
        throw new SunwiseError('UNPROCESSABLE', `Unknown partition query ${verb}`)
    }
  }

  #summary(partition: number, dotSet: DotSet, payload: Uint8Array, seen?: PartitionSummary['seen']): Uint8Array {
    const { partitions } = this.#store
    // Join the stable writes before reading the root. Tombstones leave the tree when they become
    // stable, so two replicas with the same data would otherwise have different roots.
    const stable = this.#joinStable(partition, payload)
    return encodeSummary({
      generation: partitions.resyncGeneration(partition),
      root: encodeHashes(partitions.trees.treeOf(partition)?.root()),
      stable,
      dotSet: dotSet.encode(this.#store.actors),
      seen,
    })
  }

  #buildTree(partition: number, done: Done): undefined {
    const later = this.#later(partition, done)
    this.#store.partitions.trees.build(partition, (error, bytesRead) => later(error, u32Bytes(bytesRead)))
  }

  #children(partition: number, payload: Uint8Array): Uint8Array {
    const nodes = treeNodesIn(payload, treeNodes - treeLeaves)
    return encodeHashes(this.#store.partitions.trees.treeOf(partition)?.children(nodes))
  }

  #leafKeys(partition: number, payload: Uint8Array, done: Done): undefined {
    const leaves = treeNodesIn(payload, treeLeaves)
    const later = this.#later(partition, done)
    listLeaves(this.#store, partition, leaves, (error, keys, bytesRead) => later(error, u32Bytes(bytesRead, keys)))
  }

  /** Counts a waiting query until `done` is called. @throws OVERLOADED */
  #later(partition: number, done: Done): Done {
    if (this.#waiting >= shardComparesPendingMax) {
      const message = `Cannot scan the partition now: ${this.#waiting} scans are already waiting; try again`
      throw new SunwiseError('OVERLOADED', message)
    }
    this.#waiting++
    return (error, result) => {
      this.#waiting--
      // An ingest may have begun while the query waited, so repeat the check of `#respond`.
      done(this.#store.ingests.isChanging(partition) ? changing(partition) : error, result)
    }
  }

  #join(partition: number, payload: Uint8Array): Uint8Array {
    const reader = new ByteReader(payload)
    const generation = reader.u32()
    // If this replica has lost data since the comparison began, the other dot set covers writes
    // that are missing here. Joining it would make them look deleted, and repair would never
    // restore them.
    if (generation !== this.#store.partitions.resyncGeneration(partition)) {
      throw new SunwiseError('NOT_READY', `Partition ${partition} has lost data since it was compared`)
    }
    const bytes = reader.raw(reader.remaining)
    const dotSet = DotSet.decode(bytes, 0, bytes.length, this.#indexOf)
    if (typeof dotSet === 'string') throw malformed(dotSet)
    if (!this.#store.partitions.joinDotSet(partition, dotSet)) {
      throw new SunwiseError('OVERLOADED', 'The log has no space just now; try again')
    }
    return noBytes
  }

  #resync(partition: number, payload: Uint8Array): Uint8Array {
    const { partitions } = this.#store
    // A payload is the generation of a resync that is complete. Without one, the command only asks
    // for the current generation.
    if (payload.length === 4) partitions.completeResync(partition, new ByteReader(payload).u32())
    return u32Bytes(partitions.resyncGeneration(partition))
  }

  #trace(partition: number): number {
    const dotSet = this.#store.dotSetOf(partition)
    if (dotSet === undefined) return Trace.alone
    return this.#store.partitions.hasWrites(partition) ? Trace.touched : Trace.untouched
  }

  #counters(partition: number, payload: Uint8Array): Uint8Array {
    const reader = new ByteReader(payload)
    const low = reader.u32()
    const actor = this.#store.actors.find(low, reader.u32())
    const count = reader.u16()
    const result = new ByteWriter(8 * count)
    const { dotSets } = this.#store.partitions
    // An actor that the shard does not know (a negative index) has no writes here.
    for (let each = 0; each < count; each++) result.u64(actor < 0 ? 0 : dotSets.highestCounter(partition + each, actor))
    return result.toBytes()
  }

  #isComplete(partition: number, payload: Uint8Array): Uint8Array {
    const action = resyncActionIn(payload)
    if (action === ResyncAction.end) this.#store.partitions.endResync(partition)
    if (action === ResyncAction.salvage) this.#store.partitions.salvage(partition)
    // This also removes the tables that could not be opened, and not only damaged blocks.
    if (action === ResyncAction.discard) this.#store.partitions.salvage(partition, { mayDiscard: true })
    return Uint8Array.of(this.#store.partitions.isComplete(partition) ? 1 : 0)
  }

  #joinStable(partition: number, payload: Uint8Array): Uint8Array {
    if (payload.length > 0) {
      const stable = decodeStable(payload, this.#indexOf)
      if (typeof stable === 'string') throw malformed(stable)
      this.#store.partitions.joinStable(partition, stable)
      this.#store.times.recordHorizon(stable.horizonMs)
    }
    return encodeStable(this.#store.partitions.trees.stableOf(partition), this.#store.actors)
  }

  /**
   * Reports which writes this replica has (model/versions/stability.ts), once they are synced.
   * Other replicas purge a tombstone when all have attested it. If a crash then undid the delete
   * here, this replica would have the old value again, and no tombstone would be left to remove it.
   */
  #attest(partition: number, done: Done): Uint8Array | undefined {
    const store = this.#store
    const dotSet = store.dotSetOf(partition)
    // A replica that lost data cannot attest anything. A drop or a loss replaces the dot set.
    const isComplete = (): boolean =>
      store.dotSetOf(partition) === dotSet &&
      store.partitions.resyncGeneration(partition) === 0 &&
      !store.ingests.isChanging(partition)
    // New stable writes can restart the build of a tree (purge-list.ts), so a long build might
    // never end.
    const mustWait = store.partitions.trees.isBuilding(partition) || this.#attesting >= shardAttestsPendingMax
    if (dotSet === undefined || !isComplete() || mustWait) return noBytes
    const nowMs = Math.max(0, Math.floor(this.#epochMs()))
    this.#attesting++
    // Staged records have their dots already, but enter the dot set only when they are published.
    store.whenPublished(() => {
      // Check `isComplete` first: a partition that was dropped meanwhile has no dot set.
      const hasGap = !isComplete() || store.partitions.dotSets.hasGap(partition)
      const attested = encodeAttested({ vector: dotSet.bases(), nowMs, hasGap }, store.actors)
      store.whenSynced((error) => {
        this.#attesting--
        done(error, error === undefined && isComplete() ? attested : noBytes)
      })
    })
    return undefined
  }

  readonly #indexOf = (low: number, high: number): number => this.#store.actors.indexOf(low, high)
}

function encodeHashes(hashes: Int32Array | undefined): Uint8Array {
  return hashes === undefined ? noBytes : new Uint8Array(hashes.buffer, hashes.byteOffset, hashes.byteLength)
}

function changing(partition: number): SunwiseError {
  return new SunwiseError('NOT_READY', `Cannot compare partition ${partition}: it is receiving a table; try again`)
}

function malformed(fault: DotSetFault): SunwiseError {
  return new SunwiseError('UNPROCESSABLE', `The dot set is malformed: ${fault}`)
}
