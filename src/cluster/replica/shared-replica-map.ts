/**
 * Tells every thread of this node which partitions it may read from the local replica, without
 * asking the node thread. The node thread writes the replica map to shared memory, according to the
 * topology. Readers never wait for it: they query the node thread about partitions that are not
 * published.
 *
 *   0 u8[16] key of the cluster, for contexts: written before any thread knows a bucket
 *  16 u32 for each partition, 0: query the node thread
 *       bits 0-2   number of replicas in this site that serve reads. This node is one of them
 *       bit 3      the cluster has no other member, and no other node ever held the partition
 *       bit 4      other sites have replicas, too
 *       bit 5      the partition moves
 *       bits 6-31  epoch of the topology
 *
 * One word describes a partition, so no reader sees half of an update. All words are cleared before
 * the node adopts another epoch. A reader checks the word before and after its read. If it is the
 * same, the read finished before any effect of a new epoch, such as dropping data that moved away.
 * Shards record in their own memory whether they are running and which data they lack
 * (engine/storage/tables/reads/partition-flags.ts).
 */
import { assert } from '../../base/assert.ts'
import { acksNeeded, readSet } from '../../cluster/topology/replica-sets.ts'
import { siteLookupOf } from '../../cluster/topology/sites.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import { Limits } from '../../config.ts'
import type { QuorumLevel } from '../../model/requests.ts'

const keyBytes = 16
const countBits = 3
const countMask = 2 ** countBits - 1
const soleBit = 1 << countBits
const otherSitesBit = soleBit << 1
const movingBit = otherSitesBit << 1
const epochShift = countBits + 3
const epochBits = 32 - epochShift
const firstEpoch = 1

export class SharedReplicaMap {
  static readonly bytes = keyBytes + 4 * Limits.partitions
  readonly #key: Uint8Array
  readonly #words: Uint32Array
  /**
   * If this map never changes, all partitions have the same word, which is kept here to save atomic
   * loads. Otherwise this is 0.
   */
  #fixed = 0

  constructor(memory = new SharedArrayBuffer(SharedReplicaMap.bytes)) {
    this.#key = new Uint8Array(memory, 0, keyBytes)
    this.#words = new Uint32Array(memory, keyBytes, Limits.partitions)
  }

  /** Returns the shared replica map of a node that is in no cluster. */
  static ofOne(clusterKey: Uint8Array, epoch: number): SharedReplicaMap {
    const sharedReplicaMap = new SharedReplicaMap()
    sharedReplicaMap.clusterKey = clusterKey
    sharedReplicaMap.#fixed = wordOf(epoch, soleBit, 1)
    return sharedReplicaMap
  }

  /** A copy of the cluster's key. */
  get clusterKey(): Uint8Array {
    assert(this.#key.some(Boolean), "No request may run before the node has its cluster's key")
    return this.#key.slice()
  }

  set clusterKey(key: Uint8Array) {
    this.#key.set(key)
  }

  /** Returns the word of a partition. 0: it is not published. */
  at(partition: number): number {
    return this.#fixed || Atomics.load(this.#words, partition)
  }

  /** Clears the shared replica map. Readers query the node thread about every partition. */
  clear(): void {
    for (let partition = 0; partition < Limits.partitions; partition++) Atomics.store(this.#words, partition, 0)
  }

  /**
   * Publishes the partitions that this node may serve reads for. Returns false if it left out some
   * that the node holds, because they are not complete.
   */
  publish({ epoch, partitions, members }: Topology, self: string, isComplete: (partition: number) => boolean): boolean {
    const siteOf = siteLookupOf({ members })
    const site = siteOf(self)
    const hasOneSite = members.every((member) => member.site === site)
    let isAll = true
    for (let partition = 0; partition < partitions.length; partition++) {
      const state = partitions[partition]!
      const readers = readSet(state)
      const isReader = readers.includes(self)
      // An epoch that does not fit into the word cannot be published. Reads then take the slow
      // path.
      const isPublished = isReader && epoch < 2 ** epochBits && isComplete(partition)
      if (isReader && !isPublished) isAll = false
      // A partition that is unchanged since the first epoch has never moved. Only then does a
      // strong read use this replica without asking a leader (buckets/strong/strong-get.ts).
      const isSole = members.length === 1 && readers.length === 1 && state.since === firstEpoch
      const near = hasOneSite ? readers.length : readers.filter((node) => siteOf(node) === site).length
      const flags =
        (isSole ? soleBit : 0) |
        (near < readers.length ? otherSitesBit : 0) |
        (state.stage === 'stable' ? 0 : movingBit)
      Atomics.store(this.#words, partition, isPublished ? wordOf(epoch, flags, near) : 0)
    }
    return isAll
  }
}

/** Returns how many replicas of this site serve reads, or 0 if this node is not one of them. */
export function replicasInWord(word: number): number {
  return word & countMask
}

/**
 * Whether this node's replica alone meets a level. While a partition moves, its only replica is not
 * a quorum, because the record must be on the other side of the move too
 * (buckets/available/reads.ts).
 */
export function isOneEnough(word: number, level: QuorumLevel): boolean {
  if ((word & movingBit) !== 0) return level === 'one' || level === 1
  const needsOtherSites = (word & otherSitesBit) !== 0 && (level === 'each' || level === 'all')
  return !needsOtherSites && acksNeeded(level, replicasInWord(word)) === 1
}

export function epochInWord(word: number): number {
  return word >>> epochShift
}

export function isSoleHolder(word: number): boolean {
  return (word & soleBit) !== 0
}

function wordOf(epoch: number, flags: number, readers: number): number {
  return ((epoch << epochShift) | flags | readers) >>> 0
}
