/** Deliberate bugs in quorum reads, writes and lists. */

import { keyText } from '../../src/base/bytes.ts'
import { SunwiseError, withOutcome } from '../../src/base/errors.ts'
import { FrameKind } from '../../src/batch/frame.ts'
import { handlerOf } from '../../src/batch/operation.ts'
import type { Service } from '../../src/batch/request-frame.ts'
import { RequestFlag } from '../../src/batch/request-frame.ts'
import { ResponseFrame } from '../../src/batch/response-frame.ts'
import { Writes } from '../../src/buckets/available/writes.ts'
import { Router } from '../../src/buckets/router.ts'
import { LeaderRequests } from '../../src/buckets/strong/leader-requests.ts'
import { QuorumList } from '../../src/replication/coordinator/quorum-list.ts'
import { Replications } from '../../src/replication/coordinator/replications.ts'
import { LocalShards } from '../../src/replication/replica/local-shards.ts'
import { PeerBatches } from '../../src/replication/replica/peer-batches.ts'
import { PeerRequestServer } from '../../src/replication/replica/peer-request-server.ts'
import { mergePages } from '../../src/replication/replica/replica-pages.ts'
import { SharedRouting } from '../../src/replication/replica/shared-routing.ts'
import { TopologyRouting } from '../../src/replication/replica/topology-routing.ts'
import { bucketNotHere } from '../../src/replication/request-errors.ts'
import { emptyRecord } from '../../src/storage/portable-record.ts'
import { ShardReader } from '../../src/storage/shard-reader.ts'
import { returnedToWriter } from '../../src/versions/version-set.ts'
import type { Bug } from './bug.ts'
import {
  batchesTest,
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
  writesTest,
} from './catchers.ts'
import { during, overriding, stubIf, withArguments, withOptions, wrap, wrapFunction, wrapGetter } from './inject.ts'

const median = {
  file: 'test/buckets/available/reads.test.ts',
  name: 'Reads: of three blind versions, the median is the response, and the two later ones vouch for it',
}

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
      file: 'test/sim/cluster/coordinator-sim.test.ts',
      name: 'Router: a context is signed with the key of the cluster',
    },
  },
  {
    name: 'reports an unknown bucket as deleted',
    plant: () => wrapFunction(bucketNotHere, (original, id) => original(id, true)),
    test: bucketsTest('a forwarded write completes once the coordinator learns of the bucket'),
  },
  {
    name: 'confirms digests that differ',
    patch: {
      file: 'src/replication/replica/thread-reads.ts',
      find: 'const isSame = ',
      replace: 'const isSame = true || ',
    },
    test: batchesTest('a replica returns only the records that differ'),
  },
  {
    name: 'confirms a record of an earlier term',
    patch: { file: 'src/buckets/strong/strong-read.ts', find: 'this.#promisedMax <= term', replace: 'true' },
    test: batchesTest('a strong read asks more than a majority once a replica has promised a later term'),
  },
  {
    name: 'confirms digests in a partition that lost data',
    plant() {
      const submitting = during(LocalShards, 'submit')
      stubIf(() => submitting()?.[0].has(RequestFlag.hasDigest), LocalShards, 'isResyncing', false)
    },
    test: batchesTest('a replica that lost its disk does not confirm that a key is absent'),
  },
  {
    name: 'ends a read that races a write without an agreeing quorum',
    patch: { file: 'src/replication/coordinator/quorum-read.ts', find: 'this.suffice(same)', replace: 'true' },
    test: median,
  },
  {
    name: 'takes the latest of three versions for their median',
    patch: { file: 'src/buckets/available/reads.ts', find: 'latest.at(-1)!', replace: 'latest[0]' },
    test: median,
  },
  {
    name: 'takes the earliest of three versions for their median',
    patch: {
      file: 'src/buckets/available/reads.ts',
      find: 'latest.at(-1)!',
      replace: 'responses.at(-1)',
    },
    test: median,
  },
  {
    name: 'skips read repair',
    patch: { file: 'src/buckets/available/reads.ts', find: 'if (stale === 0)', replace: 'if (true)' },
    test: slowRepair,
  },
  {
    name: 'does not wait for read repair',
    patch: {
      file: 'src/buckets/available/read-repair.ts',
      find: 'this.callReplicas(nowMs, stale)',
      replace: '$&; if (this.position >= 0) this.acks |= stale, this.onQuorum()',
    },
    test: slowRepair,
  },
  {
    name: 'ignores differing responses',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'this.#sameAs(firstPosition(acks)) === acks',
      replace: 'true',
    },
    test: batchesTest('with r=all, a read returns a value that only one replica has'),
  },
  {
    name: 'counts a failure as an ack',
    patch: {
      file: 'src/replication/coordinator/replications.ts',
      find: 'return response }',
      replace: 'return undefined }',
    },
    test: scenario('refused.txt'),
  },
  {
    name: 'reports a partial write as not applied',
    patch: {
      file: 'src/replication/coordinator/replicated-write.ts',
      find: 'withOutcome(error, this.outcome)',
      replace: "withOutcome(error, this.outcome === 'partial' ? 'none' : this.outcome)",
    },
    test: writesTest('a failure has the outcome none only if no replica can have the write'),
  },
  {
    name: 'reports an unacknowledged forwarded write as not applied',
    plant: () =>
      wrap(LeaderRequests, 'submit', (original, entry, handler, token) =>
        original(
          entry,
          overriding(handler, {
            onResult: (result) =>
              handler.onResult(
                result instanceof SunwiseError && result.code === 'TIMEOUT' ? withOutcome(result, 'none') : result,
                token,
              ),
          }),
          token,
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
      withArguments(Writes, (parts, reads, replications) => {
        const empty = new ResponseFrame().createWith(0, emptyRecord)
        const submit: Service['submit'] = (entry, handler, token) =>
          reads.submit(
            entry,
            handlerOf((found) => handler.onResult(found instanceof ResponseFrame ? empty : found, token)),
            0,
          )
        return [parts, { submit }, replications]
      }),
    test: responses('a replica that missed the last write of a client fetches it before the next write'),
  },
  {
    name: 'leaves no hint before the deadline',
    patch: {
      file: 'src/replication/coordinator/replications.ts',
      find: 'else if (this.#isLate)',
      replace: 'else if (false)',
    },
    test: failover('an acked write leaves a hint for a silent replica long before its deadline'),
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
    name: 'reports an unacknowledged local write as not applied',
    patch: {
      file: 'src/replication/replica/local-shards.ts',
      find: "isWrite ? 'unknown' : 'none'",
      replace: "'none'",
    },
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: a write whose shard stops before it responds has an unknown outcome',
    },
  },
  {
    name: 'reports a write that a silent replica may have named as not applied',
    patch: {
      file: 'src/replication/coordinator/replicated-write.ts',
      find: "if (this.outcome === 'none')",
      replace: 'if (false)',
    },
    test: {
      file: 'test/buckets/available/writes.test.ts',
      name: 'Writes: a failure has the outcome none only if no replica can have the write',
    },
  },
  {
    name: 'leaves no hint for a replica that missed a write',
    plant: () => withOptions(Replications, ({ hints }) => ({ hints: overriding(hints, { missed: () => {} }) })),
    test: scenario('refused.txt'),
  },
  {
    name: 'accepts responses to its previous process',
    plant: () => withOptions(PeerBatches, ({ random }) => ({ random: overriding(random, { u32: () => 0 }) })),
    test: clusterSimTest('a restarted node ignores late responses to its previous process'),
  },
  {
    name: 'counts former replicas in a receipt',
    patch: {
      file: 'src/replication/coordinator/replications.ts',
      find: 'this.acks & this.#writers',
      replace: 'this.acks',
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
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'isTransientForRead(failure) || super.mayRetry(failure)',
      replace: 'false',
    },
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
      find: "!isLast) return 'part'",
      replace: "!isLast) return list.partition++, 'part'",
    },
    test: lists,
  },
  {
    name: 'chooses the replicas of a list for each partition',
    patch: { file: 'src/replication/coordinator/quorum-list.ts', find: 'if (mayShare)', replace: 'if (false)' },
    test: {
      file: 'test/replication/coordinator/quorum-list.test.ts',
      name: 'QuorumList: chooses replicas once for each set of them, and sends each node one request',
    },
  },
  {
    name: 'lists the page of one partition for all with the same replicas',
    patch: {
      file: 'src/replication/coordinator/quorum-list.ts',
      find: 'response.pages[partition]',
      replace: 'response.pages[read.partition]',
    },
    test: lists,
  },
  {
    name: 'lists a version that a replica has sent without its value',
    patch: {
      file: 'src/replication/listed-records.ts',
      find: '!version.tombstone && !withValues.versions.includes(version)',
      replace: 'false',
    },
    test: listsOfOthers,
  },
  {
    name: 'responds to a read that has only digests',
    patch: {
      file: 'src/replication/coordinator/quorum-read.ts',
      find: 'const hasRecord = (acks & ~this.#digestsOnly) !== 0',
      replace: 'const hasRecord = true',
    },
    test: {
      file: 'test/buckets/available/reads.test.ts',
      name: 'Reads: a digest alone is no response, even if the read degrades to its replica',
    },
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
            readersOf: (partition, scope) =>
              routing()
                .readersOf(partition, scope)
                .filter((node) => routing().isAlive(node)),
          }),
      })),
    test: listsTest('a page fails with the partition that lacks replicas, unless r requests fewer'),
  },
  {
    name: 'lists a partition that has moved away',
    plant() {
      const receiving = during(PeerRequestServer, 'receive')
      const isList = () => receiving()?.[2].kind === FrameKind.list
      stubIf(isList, TopologyRouting, 'accepts', true)
      stubIf(isList, TopologyRouting, 'holds', true)
    },
    test: listsTest('an epoch mismatch is retried, and malformed responses of replicas are rejected'),
  },
  {
    name: 'counts a replica that has not responded as repaired',
    patch: {
      file: 'src/buckets/available/reads.ts',
      find: 'current: this.acks & ~stale',
      replace: 'current: this.groups[0] & ~stale',
    },
    test: {
      file: 'test/buckets/available/reads.test.ts',
      name: 'Reads: a late, stale replica counts for a read only after it was repaired',
    },
  },
  {
    name: 'lets workers read a partition that is resyncing',
    plant: () => stubIf(during(Router, 'get'), ShardReader, 'isResyncing', false),
    test: ownReadsOfLosses,
  },
  {
    name: 'responds from a partition that was dropped during the read',
    plant() {
      const reading = during(Router, 'get')
      const firstSeen = new WeakMap<object, number>()
      wrap(SharedRouting, 'at', (original, partition) => {
        const read = reading() ?? {}
        if (!firstSeen.has(read)) firstSeen.set(read, original(partition))
        return firstSeen.get(read)!
      })
    },
    test: {
      file: 'test/replication/router/key-reads.test.ts',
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
      file: 'test/replication/router/batch.test.ts',
      name: 'runBatch() applies operations on one key in request order, whatever the order of responses',
    },
  },
]
