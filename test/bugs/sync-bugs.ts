/** Deliberate bugs that leave out a sync of a real file. The simulated disk cannot see them. */

import { HostDisk } from '../../src/os/disk/disk.ts'
import type { Bug } from './bug.ts'
import { wrap } from './inject.ts'

const clusterPowerCuts = {
  file: 'test/process/cluster/power-cuts.test.ts',
  name: 'A cluster on ext4 loses no acknowledged write and no backup when all nodes lose power',
}

export const bugs: readonly Bug[] = [
  {
    name: 'does not sync a real directory',
    plant: () => wrap(HostDisk, 'syncDirectory', (_, _path, done) => done(undefined)),
    test: {
      file: 'test/os/disk/disk.test.ts',
      name: 'HostDisk on xfs: renames and removals survive a power cut once their directories are synced',
    },
  },
  {
    name: 'does not sync a real log',
    patch: { file: 'src/os/disk/disk.ts', find: ' sync(done: Done): void {', replace: '$& return done(undefined);' },
    test: clusterPowerCuts,
  },
  {
    name: 'reports an export or a backup as complete without syncing its file',
    patch: { file: 'src/cli/data/exporter.ts', find: 'await handle.sync()', replace: '' },
    // The tests of power cuts do not catch this bug.
    test: {
      file: 'test/cli/data/export-command.test.ts',
      name: 'An export and a backup are synced in full before they get their names',
    },
  },
]
