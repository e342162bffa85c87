/**
 * Compares a node with a simple model of a key-value store with contexts (workload/key-model.ts).
 * Some keys are in a strong bucket, and have conditions instead. Runs include clean stops, kills
 * and power cuts at random times.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { expectCoverage } from '../../runner/quotas.ts'
import { fc } from '../../support/property.ts'
import { cases, isFullSize } from '../../tier.ts'
import { StorageWorkload, type StorageWorkloadOptions } from './workload/storage-workload.ts'

const segmentBytes = 16384
const commonEvents = [
  'acknowledged',
  'reads',
  'powerCuts',
  'kills',
  'stops',
  'recycled',
  'siblings',
  'lists',
  'preconditions',
]
const tableEvents = [
  'flushes',
  'compactions',
  'loads',
  'compactionsAtOnce',
  'crashesInJobs',
  'faultsInJobs',
  'fullDisks',
]

type RunOptions = Partial<StorageWorkloadOptions> & Pick<StorageWorkloadOptions, 'durabilities' | 'keys'>

function workloadOf(seed: number, options: RunOptions): StorageWorkload {
  const { exceedsMemory, changesShards, completions, shards } = options
  return new StorageWorkload({
    seed,
    segmentBytes,
    segments: changesShards ? 48 : 24,
    budgetBytes: (exceedsMemory ? 8 : 16) * segmentBytes,
    hasStrongKeys: true,
    drawValueBytes: (random) => random.below(random.chance(1, 8) ? 700 : exceedsMemory ? 400 : 60),
    // A write that depends on a table must read it, which may fail.
    refusalCodes: ['STORE_FULL', 'OVERLOADED', 'DISK_FULL', ...(exceedsMemory ? (['DISK_FAILED'] as const) : [])],
    tables: (random) => ({
      compactionThreads: random.between(1, 3),
      readPolicy: { mayWait: () => random.chance(1, 2), begin: () => 0, end: () => false },
      compresses: shards !== 1,
      // Many small compactions of parts of tables, as in a large store.
      sliceBytesMin: completions === 'immediate' ? 0 : 8192,
      sliceBytesMax: 32_768,
    }),
    ...options,
  })
}

function runModel(name: string, runs: number, steps: number, options: RunOptions): void {
  const { exceedsMemory = false, changesShards = false } = options
  test(`Shard and store: ${name}`, (t) => {
    const sum: Record<string, number> = {}
    fc.assert(
      fc.property(fc.integer(), fc.integer({ min: exceedsMemory ? steps / 2 : 1, max: steps }), (seed, drawn) => {
        const workload = workloadOf(seed, options)
        workload.runWithRandomFaults(drawn)
        for (const [event, count] of Object.entries(workload.tally)) sum[event] = (sum[event] ?? 0) + count
      }),
      // Runs beyond memory are long. Shrinking them would take minutes, and the seed is enough.
      { numRuns: cases(runs), ...(exceedsMemory ? { endOnFailure: true } : {}) },
    )
    t.diagnostic(JSON.stringify(sum))
    const expected = [...commonEvents, ...(exceedsMemory ? tableEvents : []), ...(changesShards ? ['reshards'] : [])]
    for (const event of [...tableEvents, 'reshards'])
      if (!expected.includes(event)) assert.ok(!sum[event], `No ${event}`)
    if (isFullSize) expectCoverage(t, sum, expected)
  })
}

const common = { preallocate: true, completions: 'immediate', shards: 1, keys: 40 } as const

runModel('synced writes equal the model through stops, kills and power cuts (slow)', 20, 1500, {
  ...common,
  durabilities: ['sync'],
})
runModel('writes of all durabilities lose no more than they may (slow)', 20, 1500, {
  ...common,
  durabilities: ['sync', 'interval', 'os'],
})
runModel('writes below sync alone lose no more than they may (slow)', 10, 1500, {
  ...common,
  preallocate: false,
  durabilities: ['os'],
})
runModel('syncs that end later change nothing (slow)', 20, 1500, {
  ...common,
  completions: 'queued',
  durabilities: ['sync', 'os'],
})
const beyondMemory = { ...common, exceedsMemory: true, keys: 400 } as const

runModel('data beyond memory, synced, equals the model (slow)', 6, 6000, { ...beyondMemory, durabilities: ['sync'] })
runModel('data beyond memory, of all durabilities, loses no more than it may (slow)', 6, 6000, {
  ...beyondMemory,
  durabilities: ['sync', 'interval', 'os'],
})
runModel('data beyond memory, with a slow disk and catalog (nightly)', 6, 6000, {
  ...beyondMemory,
  completions: 'queued',
  durabilities: ['sync', 'os'],
})
runModel('data beyond memory in two shards (nightly)', 4, 8000, {
  ...beyondMemory,
  shards: 2,
  keys: 800,
  durabilities: ['sync', 'os'],
})
runModel('data beyond memory, dealt to one to three shards at starts, loses no more than it may (nightly)', 4, 8000, {
  ...beyondMemory,
  shards: 3,
  keys: 800,
  changesShards: true,
  durabilities: ['sync', 'os'],
})
runModel('two shards equal the model (slow)', 10, 1500, {
  ...common,
  shards: 2,
  durabilities: ['sync', 'os'],
})
