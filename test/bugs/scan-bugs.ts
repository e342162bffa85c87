/** Deliberate bugs in the scans of backups and exports. */
import { Router } from '../../src/buckets/router.ts'
import { UndoLogs } from '../../src/buckets/strong/undo-logs.ts'
import { ConfirmCall } from '../../src/cluster/bulk/confirm.ts'
import { RepairTracker } from '../../src/cluster/repair/repair-tracker.ts'
import { PartitionTrees } from '../../src/engine/storage/partitions/partition-trees.ts'
import { DotSet } from '../../src/model/versions/dot-set.ts'
import type { Bug } from './bug.ts'
import { withArguments, wrap } from './inject.ts'

const scans = (name: string) => ({ file: 'test/sim/cluster/requests/scans.test.ts', name: `Scans: ${name}` })
const lagging = scans('a replica whose dot set lags after a restart is not taken to lack its writes')

export const bugs: readonly Bug[] = [
  {
    name: 'scans without the dots beyond a gap',
    plant: () =>
      wrap(DotSet, 'tops', function () {
        return this.bases()
      }),
    test: scans('a write beyond a gap in the dots of a replica counts'),
  },
  {
    name: 'scans by a dot set that lags',
    plant: () => wrap(PartitionTrees, 'isWatchedFromEmpty', () => true),
    test: lagging,
  },
  {
    name: 'scans by an exchange from before a restart',
    plant: () =>
      wrap(RepairTracker, 'hasReceived', function (_, partition, peer) {
        return this.exchangedIn(partition, peer, false) > 0
      }),
    test: lagging,
  },
  {
    name: 'scans by the dots of a transferred partition',
    patch: {
      file: 'src/engine/storage/partitions/partition-trees.ts',
      find: 'this.#watchedFromEmpty.delete(partition)',
      replace: '',
    },
    test: scans('a replica that a transfer has filled does not claim to know its highest dots'),
  },
  {
    name: 'scans a strong replica that no majority confirms',
    plant: () => withArguments(ConfirmCall, (parts, request, done) => [parts, { ...request, level: 1 }, done]),
    test: scans('a strong record that has lost to a chosen one is not shown'),
  },
  {
    name: 'scans a partition with only tombstones without its leader',
    plant: () =>
      wrap(Router, 'list', (original, bucket, options, done) =>
        original(bucket, { ...options, withDeleted: false }, (error, page) =>
          done(error, page && { ...page, skippedKeys: 0 }),
        ),
      ),
    test: scans('a transaction that its dead leader left half done is shown whole'),
  },
  {
    name: 'scans without undoing later transactions',
    plant: () => wrap(UndoLogs, 'record', () => {}),
    test: scans('transactions stay whole while pages come from any node, and nodes fail'),
  },
]
