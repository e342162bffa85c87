/** Deliberate bugs in hints, exchanges and the repair budget. */
import { FrameKind } from '../../src/batch/frame.ts'
import { Membership } from '../../src/cluster/membership/membership.ts'
import { AntiEntropy } from '../../src/replication/repair/anti-entropy.ts'
import { HintLoader } from '../../src/replication/repair/hint-loader.ts'
import { HintStore } from '../../src/replication/repair/hint-store.ts'
import { LocalHints } from '../../src/replication/repair/local-hints.ts'
import { PeerProgress } from '../../src/replication/repair/peer-progress.ts'
import { RepairBudget } from '../../src/replication/repair/repair-budget.ts'
import { RepairTracker } from '../../src/replication/repair/repair-tracker.ts'
import { ResyncList } from '../../src/replication/repair/resync-list.ts'
import { RollbackCheck } from '../../src/replication/repair/rollback-check.ts'
import { LocalShards } from '../../src/replication/replica/local-shards.ts'
import { PeerCalls } from '../../src/replication/replica/peer-calls.ts'
import { PeerRequestServer } from '../../src/replication/replica/peer-request-server.ts'
import { ReplicaServer } from '../../src/replication/replica/replica-server.ts'
import type { Bug } from './bug.ts'
import {
  bucketsTest,
  clusterSimTest,
  exchangesTest,
  failover,
  fallbacks,
  hintStoreTest,
  ledgerTest,
  regression,
} from './catchers.ts'
import { during, overriding, stubIf, withOptions, wrap } from './inject.ts'

const restoredDisks = (name: string) => ({
  file: 'test/sim/cluster/restored-disks.test.ts',
  name: `Restored disks: ${name}`,
})

const searchTest = (name: string) => ({
  file: 'test/replication/repair/tree-search.test.ts',
  name: `TreeSearch: ${name}`,
})
const rootsTest = (name: string) => ({
  file: 'test/replication/repair/root-comparison.test.ts',
  name: `compareRoots(): ${name}`,
})

export const bugs: readonly Bug[] = [
  {
    name: 'ignores the log positions of other members',
    plant: () => wrap(PeerProgress, 'recordPosition', () => {}),
    test: restoredDisks('a replica notices that it lost one write that it had just acknowledged'),
  },
  {
    name: 'serves from files that it knows to be old',
    plant: () => wrap(ResyncList, 'addAll', (_, done) => done()),
    test: restoredDisks('reads miss nothing while one node is rolled back again and again'),
  },
  {
    name: 'does not store what it has seen of other members',
    plant: () => wrap(PeerProgress, 'tick', () => {}),
    test: restoredDisks('the other nodes remember a later state across a restart (cutPower)'),
  },
  {
    name: 'accepts data from a member that may know of a rollback',
    plant: () => wrap(RollbackCheck, 'admits', () => true),
    test: restoredDisks('after a network split, no data passes before the node has checked its files'),
  },
  {
    name: 'treats an unknown bucket as deleted in an exchange',
    plant: () => withOptions(AntiEntropy, () => ({ isRetiredBucket: () => true })),
    test: bucketsTest('comparing with a replica that does not know a new bucket loses no data'),
  },
  {
    name: 'hands nothing over from a full disk',
    patch: {
      file: 'src/replication/repair/exchange.ts',
      find: '!lacksCapacity(error.code)) return done(false, false)',
      replace: 'true) return done(false, false)',
    },
    test: {
      file: 'test/sim/cluster/moved-data.test.ts',
      name: 'Moves: a node with a full disk can hand over its data and leave',
    },
  },
  {
    name: 'recurses for each key that fails',
    patch: { file: 'src/replication/repair/exchange.ts', find: 'if (this.#isBeginning)', replace: 'if (false)' },
    test: {
      file: 'test/replication/repair/exchange.test.ts',
      name: 'Exchange: a full node fails thousands of keys without deep recursion',
    },
  },
  {
    name: 'drops an unacknowledged hint',
    patch: {
      file: 'src/replication/repair/hint-store.ts',
      find: "else if (error.reason === 'timeout')",
      replace: "$& this.#drop(hint, 'delivered'); else if (false)",
    },
    test: clusterSimTest('hints reach their targets despite lost messages'),
  },
  {
    name: 'joins dot sets without repairing keys',
    patch: {
      file: 'src/replication/repair/exchange.ts',
      find: 'const difference = this.#keysLeft.pop()',
      replace: 'this.#keysLeft.length = 0; $&',
    },
    test: failover('a replica that missed a write gets it from an exchange if the coordinator dies'),
  },
  {
    name: 'joins dot sets although a key failed',
    patch: {
      file: 'src/replication/repair/exchange.ts',
      find: '#finish(): void {',
      replace: '$& this.lacksHere = false;',
    },
    test: clusterSimTest('an exchange that fails to repair a key does not merge dot sets, so the key survives'),
  },
  {
    name: 'acknowledges a hint before it is written',
    plant: () =>
      wrap(HintStore, 'keep', (original, target, bucketId, key, set, durability, done) => {
        done(undefined, durability === 'sync')
        original(target, bucketId, key, set, durability, () => {})
      }),
    test: hintStoreTest('a fallback acknowledges with the requested durability and survives a power cut'),
  },
  {
    name: 'keeps hints only in memory',
    plant: () =>
      wrap(LocalHints, 'keep', (_, _hint, _set, _durability, _timeoutMs, done) => done(undefined, { isDurable: true })),
    test: fallbacks,
  },
  {
    name: 'does not load hints after a restart',
    plant: () => wrap(HintLoader, 'tick', () => {}),
    test: fallbacks,
  },
  {
    name: 'drops a hint that changed in flight',
    patch: {
      file: 'src/replication/repair/hint-store.ts',
      find: 'hint.revision !== revision) this.#wait(hint, nowMs)',
      replace: 'false) this.#wait(hint, nowMs)',
    },
    test: hintStoreTest('keeps a write that arrives while an earlier hint for its key is delivered'),
  },
  {
    name: 'accepts hints for a lost partition before it knows the deletes',
    plant() {
      const receiving = during(PeerRequestServer, 'receive')
      stubIf(() => receiving()?.[2].kind === FrameKind.replicate, LocalShards, 'isResyncing', false)
    },
    test: regression('a very late hint to a replica that lost its disk does not undo a delete'),
  },
  {
    name: 'gives dirty pairs no priority',
    plant: () => withOptions(AntiEntropy, ({ tracker }) => ({ tracker: overriding(tracker, { dirtyPairs: [] }) })),
    test: exchangesTest('retries a dirty pair until it succeeds without blocking the others'),
  },
  {
    name: 'lets a dirty pair starve a move',
    patch: { file: 'src/replication/repair/anti-entropy.ts', find: '= !this.#isDirtyFirst', replace: '= true' },
    test: exchangesTest('a move and a pair that is always dirty take turns, and routine exchanges go on'),
  },
  {
    name: 'takes trees that are not built for equal',
    patch: { file: 'src/replication/repair/root-comparison.ts', find: 'a.root.length > 0 && ', replace: '' },
    test: rootsTest('trees that are not built are not equal'),
  },
  {
    name: 'searches for writes that are on their way',
    patch: {
      file: 'src/replication/repair/tree-search.ts',
      find: 'this.#options.expectsDifferences)',
      replace: 'true)',
    },
    test: searchTest('writes on their way start no listing, and a missed write does'),
  },
  {
    name: 'ends a search at its first timeout',
    patch: { file: 'src/replication/repair/tree-search.ts', find: '++this.#timeouts < timeoutsMax', replace: 'false' },
    test: searchTest('waits longer for a listing that outlasts the timeout, but not for ever'),
  },
  {
    name: 'trusts leaves that are equal after the peer has restarted',
    patch: { file: 'src/replication/repair/tree-search.ts', find: 'response.bootId !== bootId', replace: 'false' },
    test: searchTest('fails if the peer restarts, even if the leaves are then equal'),
  },
  {
    name: 'drops a hint for lack of space without marking the pair dirty',
    plant: () => stubIf(during(HintStore, 'missed'), RepairTracker, 'markDirty', undefined),
    test: hintStoreTest("beyond its bytes a replica's hint is dropped and counted, a fallback's refused"),
  },
  {
    name: 'drops an old hint that is the only copy',
    patch: {
      file: 'src/replication/repair/hint-store.ts',
      find: 'bucket === undefined || hint.setBytes === 0',
      replace: 'true',
    },
    test: hintStoreTest('keeps an old hint that only a fallback has until one replica accepts it'),
  },
  {
    name: 'floods a returning node with hints',
    patch: {
      file: 'src/replication/repair/hint-store.ts',
      find: 'if (response === undefined) window.shrink()',
      replace: 'if (response === undefined) {}',
    },
    test: hintStoreTest('has more hints in flight while the target takes them, and fewer after failures'),
  },
  {
    name: 'reports a peer as equal after it missed a write',
    plant: () => wrap(RepairTracker, 'missed', () => {}),
    test: ledgerTest('a peer that missed a write is behind until a later exchange succeeds'),
  },
  {
    name: 'clears a dirty flag that is newer than the exchange',
    plant: () =>
      wrap(RepairTracker, 'equal', (original, begun) => original({ ...begun, number: Number.POSITIVE_INFINITY })),
    test: ledgerTest('a dirty flag survives exchanges that fail or started before it'),
  },
  {
    name: 'exceeds the repair budget',
    plant: () =>
      wrap(RepairBudget, 'request', function (_, kind, bytes, go) {
        this.charge(kind, bytes)
        go()
      }),
    test: {
      file: 'test/replication/repair/repair-budget.test.ts',
      name: 'RepairBudget: all kinds of repair together stay within the rate',
    },
  },
  {
    name: 'gives one kind the whole repair budget',
    patch: {
      file: 'src/replication/repair/repair-budget.ts',
      find: 'this.#shares[kind] < this.#shares[next]',
      replace: 'false',
    },
    test: {
      file: 'test/replication/repair/repair-budget.test.ts',
      name: 'RepairBudget: waiting kinds get equal shares, whatever the size and order of their requests',
    },
  },
  {
    name: 'continues exchanges across the restart of a shard',
    plant() {
      withOptions(ReplicaServer, () => ({ bootId: () => 0 }))
      wrap(AntiEntropy, 'cut', () => {})
    },
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: writes that a shard lost after comparing them with a peer are repaired, not deleted',
    },
  },
  {
    name: 'reuses the request ids of exchanges after a restart',
    plant: () => withOptions(PeerCalls, ({ random }) => ({ random: overriding(random, { u32: () => 0 }) })),
    test: exchangesTest('request ids are not reused after a restart'),
  },
  {
    name: 'gossips forever about members that left',
    plant: () => withOptions(Membership, () => ({ isWanted: () => true })),
    test: {
      file: 'test/sim/cluster/shard-loss.test.ts',
      name: 'Cluster: the other nodes forget a member that left and stopped',
    },
  },
]
