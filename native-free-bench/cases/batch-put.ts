/** One writer in the application's process awaits one batch after another. Nothing is synced. */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'

const optionsOf = (settings: Settings) => ({ ...settings, keys: scaled(200_000, settings), batchSize: 1000 })

export const batchPut: Case = {
  name: 'batch-put',
  title: 'In the process: unsynced write in batches',
  setup: 'Random puts to 200K keys with durability `os`, 1,000 per batch. Each put counts as an operation.',
  unit: 'op/s',
  estimatedSeconds: 12,
  sunwise: (settings) => inChild('sunwise-library', 'batchPut', optionsOf(settings)),
  baselines: [
    {
      name: 'LevelDB',
      usage: 'classic-level batch',
      target: 2,
      start: (settings) => inChild('level', 'batchPut', optionsOf(settings)),
    },
  ],
}
