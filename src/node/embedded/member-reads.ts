/**
 * Synchronous reads in an application that is a cluster member. They read this node's own replica,
 * as R=1 does, if the node thread has published that it may respond (shared-replica-map.ts) and the
 * partition is complete. Other keys need the asynchronous read, which queries other nodes.
 */
import { SunwiseError } from '../../base/errors.ts'
import { replicasInWord, type SharedReplicaMap } from '../../cluster/replica/shared-replica-map.ts'
import type { KeyReader } from '../../engine/storage/shard-reader.ts'
import { partitionOfSlot, shardOfPartition, slotOfKey } from '../../model/slots.ts'
import type { LocalReads, ReadBucket } from './local-reads.ts'

export type MemberReadsOptions = {
  readonly reads: Pick<LocalReads, 'get' | 'getInto'>
  readonly sharedReplicaMap: Pick<SharedReplicaMap, 'at'>
  readonly shards: number
  readonly readerOf: (shard: number) => KeyReader
}

export class MemberReads {
  readonly #options: MemberReadsOptions

  constructor(options: MemberReadsOptions) {
    this.#options = options
  }

  /** As `LocalReads.get`. @throws NOT_RESIDENT also if other nodes must be queried */
  get(bucket: ReadBucket, key: Uint8Array, keyBytes: number): Uint8Array | undefined {
    const partition = partitionOfSlot(slotOfKey(key, 0, keyBytes))
    for (;;) {
      const mapWord = this.#mapWordOf(partition)
      const value = this.#options.reads.get(bucket, key, keyBytes)
      if (this.#options.sharedReplicaMap.at(partition) === mapWord) return value
    }
  }

  /** As `LocalReads.getInto`. @throws NOT_RESIDENT also if other nodes must be queried */
  getInto(bucket: ReadBucket, key: Uint8Array, keyBytes: number, into: Uint8Array): number {
    const partition = partitionOfSlot(slotOfKey(key, 0, keyBytes))
    for (;;) {
      const mapWord = this.#mapWordOf(partition)
      const result = this.#options.reads.getInto(bucket, key, keyBytes, into)
      if (this.#options.sharedReplicaMap.at(partition) === mapWord) return result
    }
  }

  /**
   * Returns the partition's word in the shared replica map. The caller compares it again after the
   * read, and repeats the read if it has changed, because the node may have dropped the partition
   * meanwhile.
   * @throws NOT_RESIDENT unless this node may respond from its own replica
   */
  #mapWordOf(partition: number): number {
    const { sharedReplicaMap, readerOf, shards } = this.#options
    const mapWord = sharedReplicaMap.at(partition)
    const isHere = replicasInWord(mapWord) > 0
    if (!isHere || readerOf(shardOfPartition(partition, shards)).isResyncing?.(partition) === true) throw notHere()
    return mapWord
  }
}

function notHere(): SunwiseError {
  const message = 'Cannot read the key from this node alone: other nodes have to be queried; use the asynchronous read'
  return new SunwiseError('NOT_RESIDENT', message)
}
