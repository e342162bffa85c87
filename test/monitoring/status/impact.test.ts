import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type BucketLevels, impactsOf, type NodeCondition, unimpaired } from '../../../src/monitoring/status/impact.ts'
import { builtInLevels, partitionsOn } from '../../support/node-report.ts'

const ring = partitionsOn([...'abc'], [...'bcd'], [...'cda'], [...'dab'])
const down = undefined
const stalled = { ...unimpaired, findings: [{ kind: 'diskStalled', detail: '', sinceMs: 0 }] }
const having = (kind: keyof NodeCondition['impaired'], partitions = [0, 1, 2, 3]): NodeCondition => ({
  findings: [],
  impaired: { ...unimpaired.impaired, [kind]: partitions },
})
const own = (levels: Partial<BucketLevels>): BucketLevels[] => [{ ...builtInLevels[0], name: 'own', ...levels }]

function failuresOf(
  cases: Record<string, NodeCondition | undefined>,
  buckets: readonly BucketLevels[] = builtInLevels,
  partitions = ring,
): string {
  const nodes = [...'abcd'].map((nodeId) => ({ nodeId, report: nodeId in cases ? cases[nodeId] : unimpaired }))
  return impactsOf({ partitions, buckets, nodes })
    .map(({ message }) => message)
    .join('; ')
}

test('Impact: one faulty node fails nothing, and a second one fails the partitions that they share', () => {
  for (const [a, expected] of [
    [down, 'reads, writes and deletes fail for 50 %'],
    [having('full'), 'writes that add data fail for 50 %'],
    [stalled, 'writes and deletes fail or are slow for 50 %'],
    [having('resyncing'), 'reads, writes and deletes fail for 50 %'],
    [having('offline', [0, 1]), 'reads, writes and deletes fail for 25 %'],
  ] as const) {
    assert.equal(failuresOf({ a }), '')
    assert.equal(failuresOf({ a, b: down }), `${expected} of the keys in all buckets`)
  }
  assert.equal(failuresOf({ a: having('resyncing'), b: having('resyncing') }), '')
})

test('Impact: each bucket fails by its own levels', () => {
  const two = { a: down, b: down }
  const withAll = [...builtInLevels, ...own({ r: 'all' })]
  assert.equal(failuresOf({ a: down }, withAll), 'reads fail for 75 % of the keys in the bucket "own"')
  assert.equal(failuresOf(two, own({ r: 'one', w: 'one' })), '')
  assert.match(failuresOf(two, own({ sloppy: true })), /^reads fail for 50 %[^;]*$/)
  assert.match(failuresOf(two, own({ consistency: 'strong', r: 'one' })), /^writes and deletes fail for 50 %[^;]*$/)
})

test('Impact: a moving partition also needs a quorum of its new replicas', () => {
  const moving = [{ ...ring[0]!, stage: 'streaming', new: [...'abd'] } as const]
  assert.equal(
    failuresOf({ a: down, d: down }, builtInLevels, moving),
    'reads, writes and deletes fail for all keys in the bucket "strong"; writes and deletes fail for all keys in the bucket "default"',
  )
})
