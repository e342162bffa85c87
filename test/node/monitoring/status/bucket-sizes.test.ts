import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { PartitionState } from '../../../../src/cluster/topology/topology.ts'
import { noUsage } from '../../../../src/engine/storage/bucket-usage.ts'
import { bucketSharesOf, bucketSizesAt, type UsageReport } from '../../../../src/node/monitoring/status/bucket-sizes.ts'
import { builtInLevels } from '../../../support/node-report.ts'

const bucket = builtInLevels[0]!

/** Returns the estimate of node a. Each text has the replicas of one partition, such as `abc`. */
function keysAt(replicas: readonly string[], keysByNode: Record<string, number>, resyncing: number[] = []): number {
  const partitions = replicas.map(
    (text): PartitionState => ({ stage: 'stable', old: [...text], new: [...text], since: 0, minEpoch: 0 }),
  )
  const nodes = Object.entries(keysByNode).map(([nodeId, keys]) => {
    const impaired = { offline: [], full: [], resyncing: nodeId === 'a' ? resyncing : [] }
    return { nodeId, report: { usage: [{ ...noUsage(bucket.id), keys }], impaired, backlogs: [] } }
  })
  return bucketSizesAt('a', { partitions, nodes, buckets: [bucket], receivers: new Set() })[0]!.keys
}

test('A node uses the older reports of others for the size of a bucket only if it lacks data', () => {
  assert.equal(keysAt(['abc'], { a: 90, b: 0, c: 0 }), 90)
  assert.equal(keysAt(['abc'], { a: 0, b: 90, c: 90 }, [0]), 90)
  assert.equal(keysAt(['ab', 'bc'], { a: 0, b: 90, c: 90 }), 90)
})

test('The copies that a move has made, or has yet to drop, do not add to the size of a bucket', () => {
  const usage = [{ ...noUsage(bucket.id), keys: 90 }]
  const report = { usage, impaired: { offline: [], full: [], resyncing: [0] }, backlogs: [] }
  const nodes = [...'abc'].map((nodeId) => ({ nodeId, report }))
  for (const [from, to] of [
    ['a', 'abc'],
    ['abc', 'a'],
    ['ab', 'bc'],
  ] as const) {
    for (const stage of ['streaming', 'writeBothReadNew', 'cleanUp'] as const) {
      const partitions = [{ stage, old: [...from], new: [...to], since: 0, minEpoch: 0 }]
      const input = { partitions, nodes, buckets: [bucket], receivers: new Set<string>() }
      const sum = nodes.reduce((keys, { nodeId }) => keys + bucketSharesOf(nodeId, input)[0]!.keys, 0)
      assert.deepEqual([bucketSizesAt('a', input)[0]!.keys, sum], [90, 90], `${from} to ${to} at ${stage}`)
    }
  }
})

test('The share of a node leaves out the partitions that it has yet to hand over', () => {
  const partitions = ['a', 'b', 'b'].map(
    (nodeId): PartitionState => ({ stage: 'stable', old: [nodeId], new: [nodeId], since: 0, minEpoch: 0 }),
  )
  const backlogs = [{ kind: 'leftOver', left: 2 }] as unknown as UsageReport['backlogs']
  const report = {
    usage: [{ ...noUsage(bucket.id), keys: 90 }],
    impaired: { offline: [], full: [], resyncing: [] },
    backlogs,
  }
  const input = { partitions, nodes: [{ nodeId: 'a', report }], buckets: [bucket], receivers: new Set<string>() }
  assert.equal(bucketSharesOf('a', input)[0]!.keys, 30)
})
