import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { PartitionState } from '../../../../src/cluster/topology/topology.ts'
import { noUsage } from '../../../../src/engine/storage/bucket-usage.ts'
import { bucketSizesAt } from '../../../../src/node/monitoring/status/bucket-sizes.ts'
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
