/** How fast a fourth node receives its share of the keys, compared with appending them to a file. */
import { type Case, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'

const valueBytes = 100

export const clusterJoin: Case = {
  name: 'cluster-join',
  title: 'Three nodes: a fourth one joins',
  setup: '200K keys of 100 bytes, no limit on the transfer rate. A client sends 1,000 requests per second meanwhile.',
  unit: 'keys/s',
  estimatedSeconds: 200,
  startsEmpty: true,
  sunwise: (settings) =>
    inChild('sunwise-client', 'joiningNode', {
      directory: settings.directory,
      keys: scaled(200_000, settings),
      valueBytes,
      // The join takes many steps even without data. A light load keeps a smoke run short.
      perSecond: settings.isSmoke ? 10 : 1000,
      phaseMs: 1000,
    }),
  baselines: [
    {
      name: 'The disk',
      usage: 'one sync per 256 records',
      target: 0.3,
      start: (settings) => inChild('disk', 'append', { ...settings, recordsPerSync: 256, valueBytes }),
    },
  ],
}
