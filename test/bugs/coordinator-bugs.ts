/** Deliberate bugs in quorum reads, writes and lists. */

import { keyText } from '../../src/base/bytes.ts'
import { Router } from '../../src/buckets/router.ts'
import { QuorumList } from '../../src/cluster/coordinator/quorum-list.ts'
import { Replications } from '../../src/cluster/coordinator/replications.ts'
import { LocalShards } from '../../src/cluster/replica/local-shards.ts'
import { PeerPackets } from '../../src/cluster/replica/peer-packets.ts'
import { mergePages } from '../../src/cluster/replica/replica-pages.ts'
import { SharedReplicaMap } from '../../src/cluster/replica/shared-replica-map.ts'
import { TopologyReplicaMap } from '../../src/cluster/replica/topology-replica-map.ts'
import { RequestFlag } from '../../src/engine/frames/request-frame.ts'
import { positionBefore } from '../../src/engine/shard/key-range.ts'
import { ShardReader } from '../../src/engine/storage/shard-reader.ts'
import { returnedToWriter } from '../../src/model/versions/version-set.ts'
import type { Bug } from './bug.ts'
import {
  clusterSimTest,
  countsTest,
  deadListsTest,
  failover,
  lists,
  listsOfOthers,
  listsTest,
  ownReads,
  ownReadsOfLosses,
  packetsTest,
  responses,
  scenario,
  slowRepair,
  topologyRegression,
  writesTest,
} from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap, wrapFunction } from './inject.ts'

const median = {
  file: 'test/buckets/available/reads.test.ts',
  name: 'Reads: of three blind versions, the median is the response, and the two later ones vouch for it',
}

export const bugs: readonly Bug[] = [
  {
    name: 'lets workers read partitions that moved away',
    plant() {
      const returned = new WeakMap<SharedReplicaMap, number[]>()
      wrap(SharedReplicaMap, 'at', function (original, partition) {
        const words = returned.get(this) ?? []
        returned.set(this, words)
        words[partition] = original(partition) || (words[partition] ?? 0)
        return words[partition]
      })
    },
    test: ownReads('during moves, nodes respond locally only for partitions that they fully hold'),
  },
  {
    name: 'confirms digests that differ',
    patch: {
      file: 'src/cluster/replica/thread-reads.ts',
      find: 'const isSame = ',
      replace: 'const isSame = true || ',
    },
    test: packetsTest('a replica returns only the records that differ'),
  },
  {
    name: 'confirms digests in a partition that lost data',
    plant() {
      const submitting = during(LocalShards, 'submit')
      stubIf(() => submitting()?.[0].has(RequestFlag.hasDigest), LocalShards, 'isResyncing', false)
    },
    test: packetsTest('a replica that lost its disk does not confirm that a key is absent'),
  },
  {
    name: 'ends a read that races a write without an agreeing quorum',
    patch: { file: 'src/cluster/coordinator/quorum-read.ts', find: 'this.quorum.suffice(same)', replace: 'true' },
    test: median,
  },
  {
    name: 'skips read repair',
    patch: { file: 'src/buckets/available/reads.ts', find: 'merged.stale === 0', replace: 'true' },
    test: slowRepair,
  },
  {
    name: 'counts a failure as an ack',
    patch: {
      file: 'src/cluster/coordinator/replications.ts',
      find: 'this.#countFailure(response, index)',
      replace: 'this.#votes.ack(index, 0)',
    },
    test: scenario('refused.txt'),
  },
  {
    name: 'reports a partial write as not applied',
    patch: {
      file: 'src/cluster/coordinator/replicated-write.ts',
      find: 'withOutcome(error, this.#outcome)',
      replace: "withOutcome(error, this.#outcome === 'partial' ? 'none' : this.#outcome)",
    },
    test: writesTest('a failure has the outcome none only if no replica can have the write'),
  },
  {
    name: 'gives a writer a context that covers unseen siblings',
    plant: () => wrapFunction(returnedToWriter, (_, set) => set),
    test: responses('a writer that continues from its own response keeps siblings that it has not seen'),
  },
  {
    name: 'needs only one ack',
    plant: () =>
      wrap(Replications, 'replicate', (original, entry, ...rest) => {
        entry.level = 1
        original(entry, ...rest)
      }),
    test: failover('fallbacks keep a degraded write while one replica is up, then hand it over'),
  },
  {
    name: 'leaves no hint for a replica that missed a write',
    plant: () => withOptions(Replications, ({ hints }) => ({ hints: overriding(hints, { missed: () => {} }) })),
    test: scenario('refused.txt'),
  },
  {
    name: 'accepts responses to its previous process',
    plant: () => withOptions(PeerPackets, ({ random }) => ({ random: overriding(random, { u32: () => 0 }) })),
    test: clusterSimTest('a restarted node ignores late responses to its previous process'),
  },
  {
    name: 'accepts requests of any epoch',
    plant: () => wrap(TopologyReplicaMap, 'accepts', () => true),
    test: topologyRegression('cached ownership. A coordinator with an old epoch is refused until it updates'),
  },
  {
    name: 'extends a list page to the end of the longest response',
    plant: () =>
      wrapFunction(mergePages, (original, pages) => {
        const end = pages
          .flatMap((page) => page.end ?? [])
          .sort(Buffer.compare)
          .at(-1)
        return original(pages.map((page) => ({ ...page, end })))
      }),
    test: listsOfOthers,
  },
  {
    name: 'lists a key that another replica has skipped as deleted',
    plant: () =>
      wrapFunction(mergePages, (original, pages, isReverse) =>
        original(
          pages.map((page) => ({ ...page, hasSkipped: false })),
          isReverse,
        ),
      ),
    test: deadListsTest('available replicas skip them, and settle the keys on which they differ'),
  },
  {
    name: 'takes a key for deleted because another replica has skipped some',
    plant: () => wrapFunction(positionBefore, (_, key) => key),
    test: deadListsTest('available replicas skip them, and settle the keys on which they differ'),
  },
  {
    name: 'counts the keys of one replica, although the tallies differ',
    patch: {
      file: 'src/cluster/coordinator/agreed-counts.ts',
      find: 'pages.every((page) => isSame(page, tally, end))',
      replace: 'isSame(pages[0]!, tally, end)',
    },
    test: countsTest('available replicas send keys only where they differ'),
  },
  {
    name: 'counts no key of a partition whose tallies differ',
    patch: {
      file: 'src/cluster/coordinator/agreed-counts.ts',
      find: 'this.#listsThrough = { partition, end: reachOf(pages, compareKeys) }',
      replace: 'this.#counts.set(partition, { keys: 0, end: reachOf(pages, compareKeys) })',
    },
    test: countsTest('under all faults, a count has the acknowledged keys and no deleted ones'),
  },
  {
    name: 'takes equal numbers of live keys for equal versions',
    patch: {
      file: 'src/cluster/coordinator/agreed-counts.ts',
      find: '&& tally.low === other.low && tally.high === other.high',
      replace: '',
    },
    test: countsTest('a key that is live on each replica does not count if it is dead in their join'),
  },
  {
    name: 'counts a merging key without joining its siblings',
    patch: { file: 'src/cluster/coordinator/agreed-counts.ts', find: 'tally.withSiblings > 0', replace: 'false' },
    test: countsTest('a merging key does not count if its siblings remove each other'),
  },
  {
    name: 'lists from one replica whatever r is',
    plant: () =>
      wrap(QuorumList, 'list', (original, bucket, options, done) => original(bucket, { ...options, r: 1 }, done)),
    test: lists,
  },
  {
    name: 'lists from the live replicas, however few',
    plant: () =>
      withOptions(QuorumList, ({ replicaMap }) => ({
        replicaMap: () =>
          overriding(replicaMap(), {
            readersOf: (partition, scope) =>
              replicaMap()
                .readersOf(partition, scope)
                .filter((node) => replicaMap().isAlive(node)),
          }),
      })),
    test: listsTest('a page fails with the partition that lacks replicas, unless r requests fewer'),
  },
  {
    name: 'lets workers read a partition that is resyncing',
    plant: () => stubIf(during(Router, 'get'), ShardReader, 'isResyncing', false),
    test: ownReadsOfLosses,
  },
  {
    name: 'runs the operations of a batch on one key concurrently',
    plant() {
      let calls = 0
      wrapFunction(keyText, () => String(calls++))
    },
    test: {
      file: 'test/buckets/router/batch.test.ts',
      name: 'runBatch() applies operations on one key in request order, whatever the order of responses',
    },
  },
]
