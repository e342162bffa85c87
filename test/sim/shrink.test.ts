import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ClusterSim } from './cluster/cluster-sim.ts'
import { faultKinds } from './cluster/faults/fault-kinds.ts'
import { featureKinds } from './cluster/workload.ts'
import { kindOf, shrink, type Trial } from './shrink.ts'

const large: Trial = { operations: 2000, nodes: 7, faults: faultKinds, features: featureKinds }

test('shrink: keeps only what the failure depends on', () => {
  let runs = 0
  const least = shrink(
    large,
    ({ operations, nodes, faults, features }) => {
      runs++
      const isNeeded = faults.includes('kill') && faults.includes('clog') && features.includes('ttl')
      return operations >= 37 && nodes >= 3 && isNeeded
    },
    () => false,
  )
  assert.deepEqual([...least.faults].sort(), ['clog', 'kill'])
  assert.deepEqual(least.features, ['ttl'])
  assert.equal(least.nodes, 3)
  assert.ok(least.operations >= 37 && least.operations < 45, `${least.operations} operations`)
  assert.ok(runs < 400, `${runs} runs`)
})

test('shrink: returns the smallest failing trial so far when time is up', () => {
  let left = 1
  const least = shrink(
    large,
    () => true,
    () => left-- <= 0,
  )
  assert.deepEqual(least, { ...large, operations: 200 })
})

test('shrink: violations of one kind are equal regardless of key and time', () => {
  assert.equal(kindOf('lost write: value 7 of {tag1}key5, acknowledged at 3.0 ms'), 'lost write')
  assert.equal(kindOf('stale read: {tag1}key5 at 7.0 ms without 3'), kindOf('stale read: x at 1.0 ms without 4'))
  assert.notEqual(kindOf('stale read: a at 1'), kindOf('resurrection: value 3 of a'))
})

test('shrink: reduces a run with a falsified history to one operation without faults (slow)', () => {
  const fails = (trial: Trial): boolean => {
    const sim = new ClusterSim({ seed: 'broken history', ...trial })
    // Adds a write that no client made, but that the history records as acknowledged.
    const space = sim.workload.spaceOf(sim.bucket)
    const put = { kind: 'put', context: undefined, ttlMs: undefined } as const
    const record = sim.history.begin({ space, key: '{tag0}key0', ...put, beganMs: 0 })
    Object.assign(record, { outcome: 'acked', endedMs: 1, acks: 1 })
    const { violations } = sim.run()
    sim.dispose()
    return violations.length > 0 && kindOf(violations[0]!) === 'lost write'
  }
  const given: Trial = { operations: 40, nodes: 4, faults: ['loss', 'kill'], features: ['ttl'] }
  assert.ok(fails({ ...given, operations: 1 }))
  const least = shrink(given, fails, () => false)
  assert.deepEqual(least, { operations: 1, nodes: 1, faults: [], features: [] })
})
