import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type BucketLevels,
  impactsOf,
  type NodeCondition,
  unimpaired,
} from '../../../../src/node/monitoring/status/impact.ts'
import { builtInLevels, partitionsOn } from '../../../support/node-report.ts'

const ring = partitionsOn([...'abc'], [...'bcd'], [...'cda'], [...'dab'])
const down = undefined
const stalled = { ...unimpaired, findings: [{ kind: 'diskStalled', detail: '', tag: undefined, sinceMs: 0 }] }
const having = (kind: keyof NodeCondition['impaired'], partitions = [0, 1, 2, 3]): NodeCondition => ({
  findings: [],
  impaired: { ...unimpaired.impaired, [kind]: partitions },
})
const strict = builtInLevels.map((bucket): BucketLevels => ({ ...bucket, r: 'quorum', w: 'quorum' }))
const own = (levels: Partial<BucketLevels>): BucketLevels[] => [{ ...strict[0]!, name: 'own', ...levels }]

function failuresOf(
  cases: Record<string, NodeCondition | undefined>,
  buckets: readonly BucketLevels[] = strict,
  partitions = ring,
): string {
  const siteOf = (nodeId: string): string => (nodeId < 'p' ? 'east' : nodeId < 'x' ? 'west' : 'north')
  const nodes = [...'abcdpqrx'].map((nodeId) => ({
    nodeId,
    site: siteOf(nodeId),
    report: nodeId in cases ? cases[nodeId] : unimpaired,
  }))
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
  const withAll = [...strict, ...own({ r: 'all' })]
  assert.equal(failuresOf({ a: down }, withAll), 'reads fail for 75 % of the keys in the bucket "own"')
  assert.equal(failuresOf(two, own({ r: 'one', w: 'one' })), '')
  assert.match(
    failuresOf(two, own({ w: 'prefer-quorum' })),
    /^reads fail for 50 %[^;]*; writes and deletes are degraded for 50 %[^;]*$/,
  )
  assert.match(failuresOf(two, own({ consistency: 'strong', r: 'one' })), /^writes and deletes fail for 50 %[^;]*$/)
})

test('Impact: a moving partition also needs a quorum of its new replicas', () => {
  const moving = [{ ...ring[0]!, stage: 'streaming', new: [...'abd'] } as const]
  assert.equal(
    failuresOf({ a: down, d: down }, strict, moving),
    'reads, writes and deletes fail for all keys in the bucket "strong"; writes and deletes fail for all keys in the bucket "default"',
  )
})

test('Impact: the default level is degraded by silent replicas only, and fails without any', () => {
  const effectsOf = (cases: Parameters<typeof failuresOf>[0]): string =>
    failuresOf(cases, [builtInLevels[0]], ring.slice(0, 1)).replaceAll(' for all keys in the bucket "default"', '')
  assert.equal(effectsOf({ a: down }), '')
  assert.equal(effectsOf({ a: down, b: down }), 'reads, writes and deletes are degraded')
  assert.equal(effectsOf({ a: down, b: having('resyncing') }), 'reads, writes and deletes are degraded')
  assert.equal(effectsOf({ a: down, b: having('full') }), 'writes that add data fail')
  assert.equal(effectsOf({ a: down, b: having('offline') }), 'reads, writes and deletes fail')
  assert.equal(effectsOf({ a: down, b: down, c: having('resyncing') }), 'reads, writes and deletes fail')
  assert.equal(effectsOf({ a: down, b: down, c: down }), 'reads, writes and deletes fail')
})

const twoSites = partitionsOn([...'abcpqr'])
const [eastDown, westDown] = [
  { a: down, b: down, c: down, d: down },
  { p: down, q: down, r: down },
]

test('Impact: during a cut, only strong buckets outside their home and levels of all sites fail', () => {
  assert.equal(failuresOf(westDown, builtInLevels, twoSites), '')
  assert.equal(
    failuresOf(eastDown, builtInLevels, twoSites),
    'reads, writes and deletes fail for all keys in the bucket "strong", for clients of the site "west"',
  )
  assert.equal(
    failuresOf(westDown, own({ w: 'each' }), twoSites),
    'writes and deletes fail for all keys in the bucket "own", for clients of the site "east"',
  )
  const spanning = [{ ...partitionsOn([...'abcpqrx'])[0]!, oldSpans: true, newSpans: true } as const]
  assert.equal(failuresOf(eastDown, builtInLevels, spanning), '')
})

test('Impact: each site is degraded by its own replicas', () => {
  assert.equal(
    failuresOf({ p: down, q: down }, builtInLevels, twoSites),
    'reads, writes and deletes are degraded for all keys in the bucket "default", for clients of the site "west"',
  )
  assert.equal(
    failuresOf({ a: down, b: down }, builtInLevels, twoSites),
    'reads, writes and deletes fail for all keys in the bucket "strong"; ' +
      'reads, writes and deletes are degraded for all keys in the bucket "default", for clients of the site "east"',
  )
})
