/** Concurrent writers in the application's process. Each put is on disk before it resolves. */
import { type Baseline, type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'
import * as rocksdb from '../systems/rocksdb.ts'

export const writers = 64

const optionsOf = (settings: Settings) => ({
  ...settings,
  keys: scaled(200_000, settings),
  inFlight: writers,
  isSynced: true,
})

export const rocksdbSyncedPut: Baseline = {
  name: 'RocksDB',
  usage: 'db_bench fillrandom, synced',
  program: 'db_bench',
  target: 3,
  start: (settings) => rocksdb.syncedPut({ ...settings, threads: writers, keys: settings.isSmoke ? 10 : 1000 }),
}

export const syncedPut: Case = {
  name: 'synced-put',
  title: `In the process: synced write, ${writers} writers`,
  setup: `Random puts with durability \`sync\`, ${writers} in flight. db_bench has ${writers} threads.`,
  unit: 'op/s',
  estimatedSeconds: 30,
  sunwise: (settings) => inChild('sunwise-library', 'put', optionsOf(settings)),
  baselines: [
    rocksdbSyncedPut,
    { name: 'lmdb', usage: 'put, synced', target: 2, start: (settings) => inChild('lmdb', 'put', optionsOf(settings)) },
    {
      name: 'The disk',
      usage: 'one sync per record',
      target: 10,
      start: (settings) => inChild('disk', 'append', settings),
    },
    {
      name: 'Sunwise',
      usage: 'strong bucket',
      start: (settings) => inChild('sunwise-library', 'put', { ...optionsOf(settings), bucket: 'strong' }),
    },
  ],
}
