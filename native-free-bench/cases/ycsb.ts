/** The YCSB workloads A to F in the application's process, with all data in memory. */
import { type Case, type Settings, scaled } from '../harness/case.ts'
import { type WorkloadName, workloads } from '../load/ycsb.ts'
import { inChild } from '../systems/child-process.ts'

const inFlight = 64

export const ycsb = (Object.keys(workloads) as WorkloadName[]).map((workload): Case => {
  const tags = workload === 'e' ? ' Each scan reads within a `{tag}` of 100 keys.' : ''
  const optionsOf = (settings: Settings) => ({
    ...settings,
    roundMs: 2 * settings.roundMs,
    keys: scaled(100_000, settings),
    valueBytes: 1000,
    workload,
    inFlight,
  })
  return {
    name: `ycsb-${workload}`,
    title: `YCSB ${workload.toUpperCase()}: ${workloads[workload].description}`,
    setup: `In the process. 100K zipfian keys, values of 1,000 bytes, ${inFlight} in flight. Writes are not synced.${tags}`,
    unit: 'op/s',
    estimatedSeconds: 18,
    sunwise: (settings) => inChild('sunwise-library', 'ycsb', optionsOf(settings)),
    baselines: [{ name: 'lmdb', usage: 'noSync', start: (settings) => inChild('lmdb', 'ycsb', optionsOf(settings)) }],
  }
})
