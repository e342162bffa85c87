/** Concurrent writers in the application's process. A put resolves when the kernel has its bytes. */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'

const optionsOf = (settings: Settings) => ({
  ...settings,
  keys: scaled(200_000, settings),
  inFlight: 64,
  isSynced: false,
})

export const unsyncedPut: Case = {
  name: 'unsynced-put',
  title: 'In the process: unsynced write, 64 writers',
  setup: 'Random puts to 200K keys with durability `os`, 64 in flight.',
  unit: 'op/s',
  estimatedSeconds: 16,
  sunwise: (settings) => inChild('sunwise-library', 'put', optionsOf(settings)),
  baselines: [
    { name: 'lmdb', usage: 'put, noSync', target: 2, start: (settings) => inChild('lmdb', 'put', optionsOf(settings)) },
    {
      name: 'Sunwise',
      usage: 'strong bucket',
      start: (settings) => inChild('sunwise-library', 'put', { ...optionsOf(settings), bucket: 'strong' }),
    },
  ],
}
