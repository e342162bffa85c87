/** YCSB's workload E in the application's process, with all data in memory. */
import { type Case, type Settings, type Start, scaled } from '../harness/case.ts'
import { inChild } from '../systems/child-process.ts'

const inFlight = 64
export const scannedKeys = 100_000

const optionsOf = (settings: Settings) => ({
  ...settings,
  roundMs: 2 * settings.roundMs,
  keys: scaled(scannedKeys, settings),
  valueBytes: 1000,
  inFlight,
})

function sunwise(isUntagged = false): Start {
  return (settings) => inChild('sunwise-library', 'ycsb', { ...optionsOf(settings), isUntagged })
}

const taggedScans: Case = {
  name: 'ycsb-e',
  title: 'YCSB E: 95 % short scans, 5 % inserts',
  setup:
    `In the process. 100K zipfian keys, values of 1,000 bytes, ${inFlight} in flight. Writes are not synced. ` +
    'Each scan reads within a `{tag}` of 100 keys.',
  unit: 'op/s',
  estimatedSeconds: 18,
  sunwise: sunwise(),
  baselines: [{ name: 'lmdb', usage: 'noSync', start: (settings) => inChild('lmdb', 'ycsb', optionsOf(settings)) }],
}

const untaggedScans: Case = {
  name: 'ycsb-e-untagged',
  title: 'YCSB E without tags',
  setup: 'As `ycsb-e`, but each scan lists a prefix such as `42:` instead of `{42}`.',
  unit: 'op/s',
  estimatedSeconds: 30,
  sunwise: sunwise(true),
  baselines: [{ name: 'Sunwise', usage: 'with a tag', start: sunwise() }],
}

export const ycsb: readonly Case[] = [taggedScans, untaggedScans]
