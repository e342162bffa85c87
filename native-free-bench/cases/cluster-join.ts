/** How fast a fourth node receives its share of the keys, compared with appending them to a file. */
import { type Case, scaled } from '../harness/case.ts'
import { inChild } from '../harness/child-process.ts'

function join(name: string, title: string, keys: number, valueBytes: number): Case {
  const data = `${keys / 1000}K keys of ${valueBytes.toLocaleString('en-US')} bytes`
  return {
    name,
    title,
    setup: `${data}, no limit on the transfer rate. A client sends 1,000 requests per second meanwhile.`,
    unit: 'keys/s',
    estimatedSeconds: 200,
    startsEmpty: true,
    sunwise: (settings) =>
      inChild('sunwise-client', 'joiningNode', {
        directory: settings.directory,
        keys: scaled(keys, settings),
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
}

export const clusterJoin = join('cluster-join', 'Three nodes: a fourth one joins', 200_000, 100)
export const clusterJoin1kb = join('cluster-join-1kb', 'Three nodes: a fourth one joins, 1 KB', 200_000, 1000)
