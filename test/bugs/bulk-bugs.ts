/** Deliberate bugs in the loads of a restore. */

import { BulkIngest } from '../../src/engine/storage/partitions/bulk-ingest.ts'
import { Ingests } from '../../src/engine/storage/partitions/ingests.ts'
import type { Bug } from './bug.ts'
import { wrap } from './inject.ts'

const loads = (name: string) => ({ file: 'test/sim/cluster/requests/bulk-sim.test.ts', name: `Loads: ${name}` })
const bulkIngest = 'src/engine/storage/partitions/bulk-ingest.ts'

export const bugs: readonly Bug[] = [
  {
    name: 'loads a table before its dots are in the log',
    patch: { file: bulkIngest, find: 'this.#writeLog(() => store.logControl(', replace: 'true || $&' },
    test: loads('the dots of a failed load become stable, so tombstones can be purged'),
  },
  {
    name: 'loads a table on other replicas without its dots',
    plant: () => wrap(BulkIngest, 'addDots', () => {}),
    test: loads('all replicas of two sites have the rows in tables, durably, and without gaps'),
  },
  {
    name: 'loads a table whose stamp is before the horizon',
    patch: { file: bulkIngest, find: 'this.#stampMs < closedMs', replace: 'false' },
    test: loads('a load that the horizon has passed brings no deleted key back'),
  },
  {
    name: 'loads a table while it attests the dots',
    plant: () => wrap(Ingests, 'isChanging', () => false),
    test: loads('the horizon waits for a load that has its dots'),
  },
  {
    name: 'loads a table without reporting the keys of other replicas',
    patch: {
      file: 'src/cluster/bulk/bulk-receiver.ts',
      find: 'outcome.heldKeys.add(',
      replace: 'if (ranges.length === 0) $&',
    },
    test: loads('a row replaces a tombstone from a fast clock that its first replica lacks'),
  },
  {
    name: 'loads a table with the entries that the first replica has dropped',
    patch: { file: 'src/cluster/bulk/bulk-loads.ts', find: 'heldKeys.size === 0', replace: 'true' },
    test: loads('a key keeps its value if the put after the load never comes'),
  },
  {
    name: 'loads a table while clients write its keys',
    plant: () => wrap(Ingests, 'locks', () => false),
    test: loads('a write that arrives during the job does not hide its row'),
  },
]
