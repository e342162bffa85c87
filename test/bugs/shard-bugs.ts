/** Deliberate bugs in the commands, lists and memory of a shard. */

import { AvailableRequests } from '../../src/buckets/available/request.ts'
import { isSoleHolder } from '../../src/cluster/replica/shared-replica-map.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { RequestFrame } from '../../src/engine/frames/request-frame.ts'
import { DeadRanges } from '../../src/engine/shard/dead-ranges.ts'
import { mergeHintValues } from '../../src/engine/shard/hint-record.ts'
import { KeyLister } from '../../src/engine/shard/key-lister.ts'
import { PrefixFilter } from '../../src/engine/shard/prefix-filter.ts'
import { Shard } from '../../src/engine/shard/shard.ts'
import { WaitingCommands } from '../../src/engine/shard/waiting-commands.ts'
import { HashIndex } from '../../src/engine/storage/memory/hash-index.ts'
import { SortedKeys } from '../../src/engine/storage/memory/sorted-keys.ts'
import { StagedRecords } from '../../src/engine/storage/memory/staged-records.ts'
import { isLeftOut, isPurgeable } from '../../src/engine/storage/purgeable.ts'
import { RecordCursor } from '../../src/engine/storage/record-cursor.ts'
import { ShardStore } from '../../src/engine/storage/store.ts'
import { Seek, TableFinder } from '../../src/engine/storage/tables/reads/table-finder.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { isRevivable } from '../../src/model/versions/merging/state-codec.ts'
import { apply, MutationKinds } from '../../src/model/versions/mutation.ts'
import { decodeMutation } from '../../src/model/versions/mutation-codec.ts'
import type { Bug } from './bug.ts'
import {
  beyondMemory,
  coldKeys,
  deadListsTest,
  filteredLists,
  hintStoreTest,
  largeLists,
  listsOfOthers,
  lossTest,
  mergeCommand,
  synced,
} from './catchers.ts'
import { during, overriding, stubIf, withArguments, wrap, wrapFunction } from './inject.ts'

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
      return key !== undefined && isSoleHolder(parts.sharedReplicaMap.at(partitionOfKey(key)))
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
  file: 'test/buckets/router/cluster-of-one.test.ts',
  name: `Cluster of one: ${name}`,
})
const bothWays = {
  file: 'test/engine/shard/key-writer.test.ts',
  name: 'KeyWriter: entries give the same results and records in place as when they are decoded',
}

function ignoreUnknownOwnDots(): void {
  stubIf(handling(FrameKind.replicate), ShardStore, 'nextCounter', Number.POSITIVE_INFINITY)
}

export const bugs: readonly Bug[] = [
  {
    name: 'hides a rebuilt index from readers',
    patch: {
      file: 'src/engine/storage/memory/hash-index.ts',
      find: 'Atomics.store(this.#partitions, header + 1, fresh)',
      replace: 'Atomics.sub(this.#partitions, header, 1); $&',
    },
    test: {
      file: 'test/engine/storage/memory/memtable-reader-threads.test.ts',
      name: 'MemtableReader finds existing keys while partitions are rebuilt, even with long delays',
    },
  },
  {
    name: 'ignores earlier writes of the same group',
    plant: () => wrap(StagedRecords, 'find', () => 0),
    test: {
      file: 'test/engine/shard/shard.test.ts',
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
      file: 'src/engine/shard/waiting-commands.ts',
      find: 'if (this.#mustLoadMore) this.#load(cold)',
      replace: 'if (this.#mustLoadMore) this.#store.tables.finder.release(cold.loaded); $&',
    },
    test: {
      file: 'test/engine/shard/cold-keys.test.ts',
      name: 'Shard: keeps a table block while a command needs it, then reuses its buffer',
    },
  },
  {
    name: 'does not add new keys to the key order',
    plant: () => stubIf(during(HashIndex, 'insert'), SortedKeys, 'add', undefined),
    test: largeLists('Lists: each iteration visits a bounded number of records, even for a hash tag with many keys'),
  },
  {
    name: 'does not add new keys to the filter of prefixes',
    plant: () => stubIf(during(HashIndex, 'insert'), PrefixFilter, 'add', undefined),
    test: listsEqualModel,
  },
  {
    name: 'reuses dots after a power cut',
    patch: {
      file: 'test/sim/cluster/sim-node.ts',
      find: 'if (mayLackWrites) this.actor',
      replace: 'if (false) this.actor',
    },
    plant: () => ignoreUnknownOwnDots(),
    test: lossTest('a node that lost unsynced writes reuses no dot while it is cut off'),
  },
  {
    name: 'replaces a record in place by one that has not seen it',
    plant: () => wrap(RecordCursor, 'descends', () => true),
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
    name: 'ignores dots of its own actor that it never issued',
    plant: () => ignoreUnknownOwnDots(),
    test: mergeCommand('merging an unknown version of its own actor makes the shard take a new actor'),
  },
  {
    name: 'purges a tombstone before the horizon has passed its stamp',
    plant: () => wrapFunction(isPurgeable, (_, ...args) => isLeftOut(...args)),
    test: {
      file: 'test/engine/shard/replicated-writes.test.ts',
      name: 'Shard: a blind tombstone defeats late writes until the horizon has passed it, and is then purged',
    },
  },
  {
    name: 'hides dead keys from other replicas in a list',
    plant: () =>
      wrap(KeyLister, 'firstKeys', (original, partition, range, ...rest) => {
        const page = original(partition, { ...range, withDead: false }, ...rest)
        return page && { ...page, skipped: 0 }
      }),
    test: listsOfOthers,
  },
  {
    name: 'jumps over a range of deleted keys after one was written again',
    plant: () => wrap(DeadRanges, 'shorten', () => {}),
    test: {
      file: 'test/engine/shard/list-dead.test.ts',
      name: 'Lists over deleted keys stay right while keys are written, deleted and flushed',
    },
  },
  {
    name: 'skips a merging state in a list although a join revives it',
    plant: () => wrapFunction(isRevivable, () => false),
    test: deadListsTest('a merging key is listed if it is dead on each replica, but their join is not'),
  },
  {
    name: 'writes alone to a partition that has other replicas',
    plant: writeAlone,
    test: clusterOfOne('a thread that has not noticed a new member loses no write'),
  },
]
