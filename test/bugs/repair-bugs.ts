/** Deliberate bugs in hints, exchanges and the repair budget. */

import { AntiEntropy } from '../../src/cluster/repair/anti-entropy.ts'
import { HintStore } from '../../src/cluster/repair/hint-store.ts'
import { LocalHints } from '../../src/cluster/repair/local-hints.ts'
import { PeerProgress } from '../../src/cluster/repair/peer-progress.ts'
import { RepairBudget } from '../../src/cluster/repair/repair-budget.ts'
import { RepairTracker } from '../../src/cluster/repair/repair-tracker.ts'
import { ResyncList } from '../../src/cluster/repair/resync-list.ts'
import { LocalShards } from '../../src/cluster/replica/local-shards.ts'
import { PeerRequestServer } from '../../src/cluster/replica/peer-request-server.ts'
import { ReplicaServer } from '../../src/cluster/replica/replica-server.ts'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import type { Bug } from './bug.ts'
import { bucketsTest, clusterSimTest, fallbacks, hintStoreTest, regression } from './catchers.ts'
import { during, stubIf, withOptions, wrap } from './inject.ts'

const restoredDisks = (name: string) => ({
  file: 'test/sim/cluster/repair/restored-disks.test.ts',
  name: `Restored disks: ${name}`,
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
    test: restoredDisks('a node notices its rollback after restarts and writes without any witness'),
  },
  {
    name: 'treats an unknown bucket as deleted in an exchange',
    plant: () => withOptions(AntiEntropy, () => ({ isRetiredBucket: () => true })),
    test: bucketsTest('comparing with a replica that does not know a new bucket loses no data'),
  },
  {
    name: 'drops an unacknowledged hint',
    patch: {
      file: 'src/cluster/repair/hint-store.ts',
      find: "else if (error.reason === 'timeout')",
      replace: "$& this.#drop(hint, 'delivered'); else if (false)",
    },
    test: clusterSimTest('hints reach their targets despite lost messages'),
  },
  {
    name: 'joins dot sets although a key failed',
    patch: {
      file: 'src/cluster/repair/exchange.ts',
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
    name: 'accepts hints for a lost partition before it knows the deletes',
    plant() {
      const receiving = during(PeerRequestServer, 'receive')
      stubIf(() => receiving()?.[2].kind === FrameKind.replicate, LocalShards, 'isResyncing', false)
    },
    test: regression('a very late hint to a replica that lost its disk does not undo a delete'),
  },
  {
    name: 'drops a hint for lack of space without marking the pair dirty',
    plant: () => stubIf(during(HintStore, 'missed'), RepairTracker, 'markDirty', undefined),
    test: hintStoreTest("beyond its bytes a replica's hint is dropped and counted, a fallback's refused"),
  },
  {
    name: 'drops an old hint that is the only copy',
    patch: {
      file: 'src/cluster/repair/hint-store.ts',
      find: 'bucket === undefined || hint.setBytes === 0',
      replace: 'true',
    },
    test: hintStoreTest('keeps an old hint that only a fallback has until one replica accepts it'),
  },
  {
    name: 'exceeds the repair budget',
    plant: () =>
      wrap(RepairBudget, 'request', function (_, kind, bytes, go) {
        this.charge(kind, bytes)
        go()
      }),
    test: {
      file: 'test/cluster/repair/repair-budget.test.ts',
      name: 'RepairBudget: all kinds of repair together stay within the rate',
    },
  },
  {
    name: 'continues exchanges across the restart of a shard',
    plant() {
      withOptions(ReplicaServer, () => ({ bootId: () => 0 }))
      wrap(AntiEntropy, 'cut', () => {})
    },
    test: {
      file: 'test/sim/cluster/repair/shard-loss.test.ts',
      name: 'Cluster: writes that a shard lost after comparing them with a peer are repaired, not deleted',
    },
  },
]
