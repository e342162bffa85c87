/** Deliberate bugs in the commands, lists and memory of a shard. */

import { FrameKind } from '../../src/batch/frame.ts'
import { RequestFlag, RequestFrame } from '../../src/batch/request-frame.ts'
import { AvailableRequests } from '../../src/buckets/available/request.ts'
import { partitionOfKey } from '../../src/cluster/slots.ts'
import { hintBucketId } from '../../src/config.ts'
import { isSoleHolder } from '../../src/replication/replica/shared-routing.ts'
import { mergeHintValues } from '../../src/shard/hint-record.ts'
import { KeyLister } from '../../src/shard/key-lister.ts'
import { PrefixFilter } from '../../src/shard/prefix-filter.ts'
import { Shard } from '../../src/shard/shard.ts'
import { SortedKeysCache } from '../../src/shard/sorted-keys-cache.ts'
import { WaitingCommands } from '../../src/shard/waiting-commands.ts'
import { PartitionDotSets } from '../../src/storage/log/partition-dot-sets.ts'
import { HashIndex } from '../../src/storage/memory/hash-index.ts'
import { SortedKeys } from '../../src/storage/memory/sorted-keys.ts'
import { StagedRecords } from '../../src/storage/memory/staged-records.ts'
import { ShardPartitions } from '../../src/storage/partitions/shard-partitions.ts'
import { isLeftOut, isPurgeable, isPurgeableAlone } from '../../src/storage/purgeable.ts'
import { recordBucket, simpleActor } from '../../src/storage/record.ts'
import { RecordCursor } from '../../src/storage/record-cursor.ts'
import { Purger } from '../../src/storage/space/purger.ts'
import { ShardStore } from '../../src/storage/store.ts'
import { PageReads } from '../../src/storage/tables/page-reads.ts'
import { Seek, TableFinder } from '../../src/storage/tables/table-finder.ts'
import { TableReads } from '../../src/storage/tables/table-reads.ts'
import { apply, MutationKinds } from '../../src/versions/mutation.ts'
import { decodeMutation } from '../../src/versions/mutation-codec.ts'
import { writeNextMetadata } from '../../src/versions/strong/responses.ts'
import { covers } from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import {
  beyondMemory,
  coldKeys,
  fetchingLists,
  filteredLists,
  hintRecord,
  hintStoreTest,
  largeLists,
  listsOfOthers,
  lossTest,
  mergeCommand,
  regression,
  synced,
} from './catchers.ts'
import { during, overriding, stubIf, withArguments, wrap, wrapFunction, wrapGetter } from './inject.ts'

const listsEqualModel = filteredLists(
  'Lists by prefix equal a model while keys are written, deleted, flushed, ingested and recovered',
)

/** Returns a probe that gives the entry that a shard is handling, if it is of one of these kinds. */
function handling(...kinds: number[]): () => RequestFrame | undefined {
  const receiving = during(Shard, 'receive')
  return () => {
    const args = receiving()
    const entry = args && new RequestFrame().moveTo(args[1], args[2], args[3])
    return entry && kinds.includes(entry.kind) ? entry : undefined
  }
}

/** Hides the tables from the writes of a shard: from deletes in available buckets, or from all others. */
function hideTables(fromDeletes: boolean): void {
  const writing = handling(FrameKind.write, FrameKind.apply, FrameKind.step)
  const isDelete = ({ kind, body }: RequestFrame): boolean =>
    kind === FrameKind.write && body[0] === MutationKinds.delete.code
  stubIf(() => writing() && isDelete(writing()!) === fromDeletes, TableFinder, 'seek', Seek.absent)
}

/** Makes a member write like a single node while it believes that it is the only holder of the key. */
function writeAlone(): void {
  const mutating = during(AvailableRequests, 'mutate')
  withArguments(AvailableRequests, (parts) => {
    const isAlone = (): boolean => {
      const key = mutating()?.[1].key
      return key !== undefined && isSoleHolder(parts.sharedRouting.at(partitionOfKey(key)))
    }
    return [
      overriding(parts, {
        get member() {
          return isAlone() ? undefined : parts.member
        },
        get service() {
          return isAlone() ? parts.localShards : parts.service
        },
      }),
    ]
  })
}

const clusterOfOne = (name: string) => ({
  file: 'test/replication/router/cluster-of-one.test.ts',
  name: `Cluster of one: ${name}`,
})
const bothWays = {
  file: 'test/shard/key-writer.test.ts',
  name: 'KeyWriter: entries give the same results and records in place as when they are decoded',
}

function ignoreUnknownOwnDots(): void {
  stubIf(handling(FrameKind.replicate), ShardStore, 'nextCounter', Number.POSITIVE_INFINITY)
}

export const bugs: readonly Bug[] = [
  {
    name: 'hides a rebuilt index from readers',
    patch: {
      file: 'src/storage/memory/hash-index.ts',
      find: 'Atomics.store(this.#partitions, header + 1, fresh)',
      replace: 'Atomics.sub(this.#partitions, header, 1); $&',
    },
    test: {
      file: 'test/storage/memory/memtable-reader-threads.test.ts',
      name: 'MemtableReader finds existing keys while partitions are rebuilt, even with long delays',
    },
  },
  {
    name: 'ignores earlier writes of the same group',
    plant: () => wrap(StagedRecords, 'find', () => 0),
    test: {
      file: 'test/shard/shard.test.ts',
      name: 'Shard: preconditions see earlier commands of the same iteration',
    },
  },
  {
    name: 'ignores If-Match',
    plant: () =>
      wrapFunction(decodeMutation, (original, ...args) => {
        const mutation = original(...args)
        return mutation?.condition
          ? { ...mutation, condition: { ...mutation.condition, ifMatch: undefined } }
          : mutation
      }),
    test: synced,
  },
  {
    name: 'ignores the context of a write',
    plant: () =>
      wrapFunction(apply, (original, set, mutation, ...rest) =>
        original(set, { ...mutation, context: undefined }, ...rest),
      ),
    test: synced,
  },
  {
    name: 'skips the delete of a key that is only in tables',
    plant: () => hideTables(true),
    test: beyondMemory,
  },
  {
    name: 'checks preconditions and contexts against memory only',
    plant: () => hideTables(false),
    test: beyondMemory,
  },
  {
    name: 'lets a write overtake a read of the same cold key',
    plant: () =>
      wrap(WaitingCommands, 'takes', function (original, thread, u8, i32, start) {
        return (u8[start] === FrameKind.read || this.hasParked) && original(thread, u8, i32, start)
      }),
    test: coldKeys,
  },
  {
    name: 'releases a block that is in use',
    patch: {
      file: 'src/shard/waiting-commands.ts',
      find: 'if (this.#mustLoadMore) this.#load(cold)',
      replace: 'if (this.#mustLoadMore) this.#store.tables.finder.release(cold.loaded); $&',
    },
    test: {
      file: 'test/shard/cold-keys.test.ts',
      name: 'Shard: keeps a table block while a command needs it, then reuses its buffer',
    },
  },
  {
    name: 'never releases the buffers of blocks',
    plant: () => wrap(TableFinder, 'release', () => {}),
    test: {
      file: 'test/shard/cold-keys.test.ts',
      name: 'Shard: keeps a table block while a command needs it, then reuses its buffer',
    },
  },
  {
    name: 'does not add new keys to the key order',
    plant: () => stubIf(during(HashIndex, 'insert'), SortedKeys, 'add', undefined),
    test: largeLists('Lists: each iteration visits a bounded number of records, even for a hash tag with many keys'),
  },
  {
    name: 'ends a list at the end of a leaf',
    patch: { file: 'src/shard/key-lister.ts', find: 'if (isEnough ||', replace: 'if (isEnough) break; $&' },
    test: largeLists('Lists of large hash tags miss no key and invent none while keys are written and deleted'),
  },
  {
    name: 'scans a whole large partition for each page',
    plant: () => wrap(SortedKeysCache, 'isNeeded', () => false),
    test: largeLists('Lists: each iteration visits a bounded number of records, even for a hash tag with many keys'),
  },
  {
    name: 'does not count visits in memory',
    patch: { file: 'src/shard/lists.ts', find: 'visited += page.visits + visitsPerPartition', replace: 'visited = 0' },
    test: largeLists('Lists with a prefix that matches no key visit a bounded number of records per iteration'),
  },
  {
    name: 'skips the keys that a slow disk did not deliver',
    plant: () =>
      wrap(PageReads, 'reach', function (original, ...args) {
        const end = original(...args)
        this.isCut = false
        return end
      }),
    test: largeLists('Lists are complete when some disk reads are slow'),
  },
  {
    name: 'blocks a list on a slow disk',
    patch: {
      file: 'src/storage/tables/page-reads.ts',
      find: 'if (isUnreadable ||',
      replace: '$& this.#fetched.size > 0 ||',
    },
    test: largeLists('Lists do not block on reads of a slow disk'),
  },
  {
    name: 'skips a partition whose keys are only in tables',
    plant: () => wrap(TableReads, 'mayHaveKeys', () => false),
    test: fetchingLists('A list on a slow disk fetches the matches of many partitions together'),
  },
  {
    name: 'does not add new keys to the filter of prefixes',
    plant: () => stubIf(during(HashIndex, 'insert'), PrefixFilter, 'add', undefined),
    test: listsEqualModel,
  },
  {
    name: 'leaves the third prefix of a key out of the filter',
    patch: { file: 'src/shard/prefix-filter.ts', find: 'delimiters = 0', replace: 'delimiters = 1' },
    test: listsEqualModel,
  },
  {
    name: 'stops updating the filter of prefixes when no key order is left',
    patch: {
      file: 'src/shard/sorted-keys-cache.ts',
      find: 'this.#wanted.length === 0 && this.#filter === undefined',
      replace: 'this.#wanted.length === 0',
    },
    test: filteredLists('The filter of prefixes shares the memory of key orders, and is dropped when unused'),
  },
  {
    name: 'skips a partition that is not in the filter of prefixes',
    patch: { file: 'src/shard/prefix-filter.ts', find: '=== 0) return true', replace: '=== 0) return false' },
    test: filteredLists('A list finds a prefix in a partition that is too large to enter the filter'),
  },
  {
    name: 'keeps a full filter of prefixes',
    plant: () => wrapGetter(PrefixFilter, 'isFull', () => false),
    test: filteredLists('A list replaces the filter of prefixes when it is full'),
  },
  {
    name: 'searches every partition with keys in memory',
    plant: () => wrap(PrefixFilter, 'mayHaveKeys', () => true),
    test: filteredLists('A list by a delimited prefix searches only the partitions that may have a match'),
  },
  {
    name: 'fetches one partition at a time',
    patch: { file: 'src/shard/lists.ts', find: '++started >= limit', replace: '++started >= 1' },
    test: fetchingLists('A list on a slow disk fetches the matches of many partitions together'),
  },
  {
    name: 'fetches partitions after a full page',
    patch: { file: 'src/shard/lists.ts', find: '!size.isComplete', replace: 'false' },
    test: fetchingLists('A list on a slow disk fetches no partition after the one that fills its page'),
  },
  {
    name: 'fetches blocks beyond the limit of a list',
    patch: { file: 'src/storage/tables/table-reads.ts', find: 'end - first <= blocksMax', replace: 'true' },
    test: fetchingLists('A list on a slow disk fetches only the blocks that its limit and its bounds need'),
  },
  {
    name: 'loses a key when a leaf splits',
    patch: {
      file: 'src/storage/memory/sorted-keys.ts',
      find: 'kept.slice(middle)',
      replace: 'kept.slice(middle, middle > 0 ? -1 : undefined)',
    },
    test: {
      file: 'test/storage/memory/sorted-keys.test.ts',
      name: 'SortedKeys lists all keys in order while keys are added, moved and removed',
    },
  },
  {
    name: 'reuses dots after a power cut',
    patch: {
      file: 'test/sim/cluster/sim-node.ts',
      find: 'if (mayLackWrites) this.#actor',
      replace: 'if (false) this.#actor',
    },
    plant: () => ignoreUnknownOwnDots(),
    test: lossTest('a node that lost unsynced writes reuses no dot while it is cut off'),
  },
  {
    name: 'reuses a counter in a blind write',
    plant() {
      const isWriting = handling(FrameKind.write)
      wrapFunction(covers, (original, ...args) => !isWriting() && original(...args))
      stubIf(isWriting, RecordCursor, 'covers', false)
    },
    test: mergeCommand('a blind write that would reuse a counter is refused, and requests a new actor'),
  },
  {
    name: 'replaces a record in place by one that has not seen it',
    plant: () => wrap(RecordCursor, 'descends', () => true),
    test: bothWays,
  },
  {
    name: 'overwrites a record in place although its stamp is later',
    patch: { file: 'src/buckets/available/apply.ts', find: 'id - stamp.id) <= 0', replace: 'id - stamp.id) === 0' },
    test: bothWays,
  },
  {
    name: 'caches no response of a request that runs in place',
    plant: () =>
      wrapFunction(writeNextMetadata, (original, old, change, ...rest) =>
        original(old, { ...change, hasWriter: false }, ...rest),
      ),
    test: bothWays,
  },
  {
    name: 'drops the expiry of a counter that is incremented in place',
    patch: {
      file: 'src/buckets/strong/in-place-request.ts',
      find: 'if (existed) record',
      replace: 'if (false) record',
    },
    test: { ...bothWays, name: 'KeyWriter: a counter that is incremented in place keeps its expiry' },
  },
  {
    name: 'replaces the versions of a hint instead of merging them',
    plant: () => wrapFunction(mergeHintValues, (_, _held, incoming) => incoming),
    test: hintStoreTest('merges new hints with stored ones that are not loaded yet'),
  },
  {
    name: 'uses a counter of the partition for a hint',
    plant: () =>
      wrap(PartitionDotSets, 'onPublished', function (original, partition, u8, i32, at) {
        original(partition, u8, i32, at)
        if (recordBucket(i32, at) === hintBucketId) this.useCounter(partition, this.nextCounter(partition))
      }),
    test: hintRecord('storing a hint does not change the counter or the dot set of its partition'),
  },
  {
    name: 'adds a hint to the dot set of its partition',
    plant: () =>
      wrap(PartitionDotSets, 'onPublished', function (original, partition, u8, i32, at) {
        original(partition, u8, i32, at)
        if (recordBucket(i32, at) === hintBucketId) this.dotSetOf(partition)?.raiseBase(simpleActor(u8, at), 7)
      }),
    test: hintRecord('storing a hint does not change the counter or the dot set of its partition'),
  },
  {
    name: 'keeps the tombstones of hints',
    plant: () =>
      wrap(Purger, 'isDead', (original, partition, u8, i32, at, epochMs) => {
        return recordBucket(i32, at) !== hintBucketId && original(partition, u8, i32, at, epochMs)
      }),
    test: hintRecord('memory and log reclaim the space of dropped hints'),
  },
  {
    name: 'turns expired values into tombstones although replicas compare them',
    plant: () => {
      const purging = during(Purger, 'tick')
      stubIf(purging, ShardPartitions, 'isCompared', false)
      stubIf(purging, ShardPartitions, 'stableMsOf', undefined)
    },
    test: regression('expiry. Clock skew does not bring expired values back or trigger repairs'),
  },
  {
    name: 'ignores dots of its own actor that it never issued',
    plant: () => ignoreUnknownOwnDots(),
    test: mergeCommand('merging an unknown version of its own actor makes the shard take a new actor'),
  },
  {
    name: 'purges a tombstone before the horizon has passed its stamp',
    plant: () => wrapFunction(isPurgeable, (_, ...args) => isLeftOut(...args)),
    test: {
      file: 'test/shard/replicated-writes.test.ts',
      name: 'Shard: a blind tombstone defeats late writes until the horizon has passed it, and is then purged',
    },
  },
  {
    name: 'purges the tombstone of a sole replica with its stored responses',
    plant: () =>
      wrapFunction(isPurgeableAlone, (original, u8, i32, at) => original(u8, i32, at, Number.POSITIVE_INFINITY)),
    test: {
      file: 'test/buckets/strong/apply.test.ts',
      name: 'Steps: an idempotency record lasts its time, wherever it is, and whatever happens to its key',
    },
  },
  {
    name: 'hides dead keys from other replicas in a list',
    plant: () =>
      wrap(KeyLister, 'firstKeys', (original, partition, range, ...rest) =>
        original(partition, { ...range, withDead: false }, ...rest),
      ),
    test: listsOfOthers,
  },
  {
    name: 'finishes the flush of a shard that has ended',
    patch: { file: 'test/sim/cluster/sim-node.ts', find: 'this.#jobs = undefined', replace: 'if (false) $&' },
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: a shard that ends during a flush recovers the records from its log',
    },
  },
  {
    name: 'writes alone to a partition that has other replicas',
    plant: writeAlone,
    test: clusterOfOne('a thread that has not noticed a new member loses no write'),
  },
  {
    name: 'overwrites a key alone without a look into its tables',
    plant() {
      writeAlone()
      const writing = handling(FrameKind.write)
      stubIf(() => writing()?.has(RequestFlag.replicated) === false, TableFinder, 'seek', Seek.absent)
    },
    test: clusterOfOne('a founder that starts from old files replaces the values in its tables'),
  },
]
