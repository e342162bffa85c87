/** Deliberate bugs in quorum reads, writes and lists. */

import { keyText } from '../../src/base/bytes.ts'
import { SunwiseError } from '../../src/base/errors.ts'
import { Coordinator } from '../../src/replication/coordinator/coordinator.ts'
import { QuorumList } from '../../src/replication/coordinator/quorum-list.ts'
import { QuorumWrites } from '../../src/replication/coordinator/quorum-write.ts'
import { DotAssigner } from '../../src/replication/coordinator/write-naming.ts'
import { bucketNotHere, isTransientForRead, quorumNotMet } from '../../src/replication/quorum.ts'
import { LocalShards } from '../../src/replication/replica/local-shards.ts'
import { PeerCalls } from '../../src/replication/replica/peer-calls.ts'
import { mergePages } from '../../src/replication/replica/replica-pages.ts'
import { ReplicaServer } from '../../src/replication/replica/replica-server.ts'
import { SharedRouting } from '../../src/replication/replica/shared-routing.ts'
import { TopologyRouting } from '../../src/replication/replica/topology-routing.ts'
import { Forwards } from '../../src/replication/strong/forwards.ts'
import { Promises } from '../../src/replication/strong/promises.ts'
import { ShardReader } from '../../src/storage/shard-reader.ts'
import { emptyVersionSet, isSameDigest, returnedToWriter } from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import {
  allFaults,
  bucketsTest,
  clusterSimTest,
  failover,
  lists,
  listsOfOthers,
  listsTest,
  ownReads,
  ownReadsOfLosses,
  responses,
  scenario,
  slowRepair,
  topologyRegression,
} from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap, wrapFunction, wrapGetter } from './inject.ts'

const readGroupsTest = (name: string) => ({
  file: 'test/sim/cluster/read-groups.test.ts',
  name: `Read groups: ${name}`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'lets workers read partitions that moved away',
    plant() {
      const returned = new WeakMap<SharedRouting, number[]>()
      wrap(SharedRouting, 'at', function (original, partition) {
        const words = returned.get(this) ?? []
        returned.set(this, words)
        words[partition] = original(partition) || (words[partition] ?? 0)
        return words[partition]
      })
    },
    test: ownReads('during moves, nodes respond locally only for partitions that they fully hold'),
  },
  {
    name: 'lets workers read a lost partition before its shard knows of the loss',
    plant: () => wrap(SharedRouting, 'publish', (original, topology, self) => original(topology, self, () => true)),
    test: ownReadsOfLosses,
  },
  {
    name: 'signs contexts on workers with the wrong key',
    plant: () => wrapGetter(SharedRouting, 'clusterKey', (key) => new Uint8Array(key.length)),
    test: {
      file: 'test/node/member/member-runner.test.ts',
      name: 'Workers serve r=1 reads while node threads are stuck, with contexts valid on all nodes',
    },
  },
  {
    name: 'reports an unknown bucket as deleted',
    plant: () => wrapFunction(bucketNotHere, (original, id) => original(id, true)),
    test: bucketsTest('a forwarded write completes once the coordinator learns of the bucket'),
  },
  {
    name: 'confirms digests that differ',
    plant: () => {
      const isConfirming = during(ReplicaServer, 'receive')
      wrapFunction(isSameDigest, (original, a, b) => isConfirming()?.[1].type === 'confirm' || original(a, b))
    },
    test: readGroupsTest('only the keys that differ are read in full'),
    foundBySeed: 1_000_000,
  },
  {
    name: 'confirms a record of an earlier term',
    plant: () => wrap(Promises, 'isLatest', () => true),
    test: readGroupsTest('a replica does not confirm a strong record once it has promised a later term'),
  },
  {
    name: 'confirms digests in a partition that lost data',
    plant: () => stubIf(during(LocalShards, 'readNow'), LocalShards, 'isResyncing', false),
    test: readGroupsTest('a replica that lost its disk does not confirm that a key is absent'),
  },
  {
    name: 'skips read repair',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: '!isSameDigest(responses.get(node)!.digest, target)',
      replace: 'false',
    },
    test: slowRepair,
  },
  {
    name: 'does not wait for read repair',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'responses.size - repairing.size',
      replace: 'responses.size',
    },
    test: slowRepair,
    foundBySeed: 1_000_000,
  },
  {
    name: 'ignores differing responses',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'isSameDigest(response.digest, whole.digest)',
      replace: 'true',
    },
    test: allFaults,
  },
  {
    name: 'counts a failure as an ack',
    patch: {
      file: 'src/replication/coordinator/write-acks.ts',
      find: 'group.waiting.delete(from)',
      replace: '$&; if (result instanceof SunwiseError) result = { isDurable: false }',
    },
    test: scenario('refused.txt'),
  },
  {
    name: 'reports a partial write as not applied',
    plant: () =>
      wrapFunction(quorumNotMet, (original, needed, acks, replicas, outcome) =>
        original(needed, acks, replicas, outcome === 'partial' ? 'none' : outcome),
      ),
    test: allFaults,
  },
  {
    name: 'reports an unacknowledged forwarded write as not applied',
    plant: () =>
      wrap(Forwards, 'send', (original, bucket, partition, request, deadlineMs, signal, done) =>
        original(bucket, partition, request, deadlineMs, signal, (error, written) =>
          done(
            error?.code === 'TIMEOUT' ? new SunwiseError('TIMEOUT', error.message, { outcome: 'none' }) : error,
            written,
          ),
        ),
      ),
    test: {
      file: 'test/sim/cluster/strong-sim.test.ts',
      name: 'Strong buckets: a write whose leader never responds fails with an unknown outcome',
    },
  },
  {
    name: 'gives a writer a context that covers unseen siblings',
    plant: () => wrapFunction(returnedToWriter, (_, set) => set),
    test: responses('a writer that continues from its own response keeps siblings that it has not seen'),
  },
  {
    name: 'forgets which version a write created',
    plant: () => wrapFunction(returnedToWriter, (original, set) => original(set, set.versions[0])),
    test: responses('a writer that continues from its own response keeps siblings that it has not seen'),
  },
  {
    name: 'does not fetch the last write of a client before the next one',
    plant: () =>
      withOptions(QuorumWrites, ({ reads }) => ({
        reads: {
          read: (bucket, key, level, deadlineMs, done) =>
            reads.read(bucket, key, level, deadlineMs, (error, found) =>
              done(error, found && { ...found, set: emptyVersionSet }),
            ),
        },
      })),
    test: responses('a replica that missed the last write of a client fetches it before the next write'),
  },
  {
    name: 'leaves no hint before the deadline',
    patch: {
      file: 'src/replication/coordinator/write-acks.ts',
      find: 'if (group.hasResponded) this.#storeHints(group) } }',
      replace: '} }',
    },
    test: failover('an acked write leaves a hint for a silent replica long before its deadline'),
  },
  {
    name: 'needs only one ack',
    patch: {
      file: 'src/replication/coordinator/write-group.ts',
      find: 'count >= acksNeeded(level, nodes.length)',
      replace: 'count >= 1',
    },
    test: failover('fallbacks keep a sloppy write while one replica is up, then hand it over'),
  },
  {
    name: 'reports an unacknowledged local write as not applied',
    patch: {
      file: 'src/replication/replica/local-shards.ts',
      find: "? 'none' : 'unknown'",
      replace: "? 'none' : 'none'",
    },
    test: allFaults,
  },
  {
    name: 'reports a write that a silent replica may have named as not applied',
    plant: () =>
      wrap(DotAssigner, 'assignDot', (original, request, nodes, deadlineMs, done) =>
        original(request, nodes, deadlineMs, (named) => done({ ...named, mayHaveDuplicates: false })),
      ),
    test: {
      file: 'test/replication/coordinator/quorum-write.test.ts',
      name: 'QuorumWrites: a failure has the outcome none only if no replica can have the write',
    },
  },
  {
    name: 'leaves no hint for a replica that missed a write',
    plant: () => withOptions(QuorumWrites, ({ hints }) => ({ hints: overriding(hints, { missed: () => {} }) })),
    test: scenario('refused.txt'),
  },
  {
    name: 'accepts responses to its previous process',
    plant: () => withOptions(PeerCalls, ({ random }) => ({ random: overriding(random, { u32: () => 0 }) })),
    test: clusterSimTest('a restarted node ignores late responses to its previous process'),
  },
  {
    name: 'counts former replicas in a receipt',
    patch: {
      file: 'src/replication/coordinator/write-group.ts',
      find: '!replicaNodes.includes(ack.node)) continue',
      replace: '!replicaNodes.includes(ack.node)) { nodes.push(ack); continue }',
    },
    test: scenario('stale-epoch-write.txt'),
  },
  {
    name: 'accepts requests of any epoch',
    plant: () => wrap(TopologyRouting, 'accepts', () => true),
    test: topologyRegression('cached ownership. A coordinator with an old epoch is refused until it updates'),
  },
  {
    name: 'does not retry a read after an epoch mismatch',
    plant: () => wrapFunction(isTransientForRead, () => false),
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
    name: 'applies the cursor key to later partitions',
    patch: {
      file: 'src/replication/coordinator/quorum-list.ts',
      find: 'partitions[0] === list.partition ?',
      replace: 'true ?',
    },
    test: listsOfOthers,
  },
  {
    name: 'skips the rest of a partition after a page',
    patch: {
      file: 'src/replication/coordinator/quorum-list.ts',
      find: 'list.after = key',
      replace: '$&; list.partition++',
    },
    test: lists,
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
      withOptions(QuorumList, ({ routing }) => ({
        routing: () =>
          overriding(routing(), {
            readersOf: (partition) =>
              routing()
                .readersOf(partition)
                .filter((node) => routing().isAlive(node)),
          }),
      })),
    test: listsTest('a page fails with the partition that lacks replicas, unless r requests fewer'),
  },
  {
    name: 'lists a partition that has moved away',
    plant() {
      const receiving = during(ReplicaServer, 'receive')
      const isList = () => receiving()?.[1].type === 'list'
      stubIf(isList, TopologyRouting, 'accepts', true)
      stubIf(isList, TopologyRouting, 'holds', true)
    },
    test: listsTest('an epoch mismatch is retried, and malformed responses of replicas are rejected'),
  },
  {
    name: 'counts a late stale response',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'read.waiting.delete(from)',
      replace: '$&; if (!(response instanceof SunwiseError)) read.responses.set(from, response)',
    },
    test: {
      file: 'test/replication/coordinator/quorums.test.ts',
      name: 'Quorums: a late, stale replica counts for a read only after it was repaired',
    },
  },
  {
    name: 'lets workers read a partition that is resyncing',
    plant: () => stubIf(during(LocalShards, 'readNow'), ShardReader, 'isResyncing', false),
    test: ownReadsOfLosses,
  },
  {
    name: 'responds from a partition that was dropped during the read',
    plant() {
      const reading = during(Coordinator, 'get')
      const firstSeen = new WeakMap<object, number>()
      wrap(SharedRouting, 'at', (original, partition) => {
        const read = reading() ?? {}
        if (!firstSeen.has(read)) firstSeen.set(read, original(partition))
        return firstSeen.get(read)!
      })
    },
    test: {
      file: 'test/replication/coordinator/own-reads.test.ts',
      name: 'A worker does not respond from partitions that are incomplete, moved away or being dropped',
    },
  },
  {
    name: 'runs the operations of a batch on one key concurrently',
    plant() {
      let calls = 0
      wrapFunction(keyText, () => String(calls++))
    },
    test: {
      file: 'test/replication/coordinator/batch.test.ts',
      name: 'runBatch() applies operations on one key in request order, whatever the order of responses',
    },
  },
]
