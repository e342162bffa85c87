/** A member that can fetch the topology, but cannot store it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { withBucket, withoutBucket } from '../../../../src/cluster/topology/buckets.ts'
import type { MetadataChange } from '../../../../src/cluster/topology/topology.ts'
import { changeMetadata } from '../../../../src/cluster/topology/transitions.ts'
import type { SpreadChange } from '../../../../src/member/lifecycle/epoch-gate.ts'
import type { WriteResponse } from '../../../../src/model/requests.ts'
import { toBytes } from '../../../support/bytes.ts'
import { request } from './early-requests.ts'
import { LifecycleCluster, type LifecycleNode } from './lifecycle-cluster.ts'

type Three = [LifecycleNode, LifecycleNode, LifecycleNode]

function changeAt(cluster: LifecycleCluster, node: LifecycleNode, change: MetadataChange): SpreadChange {
  const reply = node.request<SpreadChange>((done) =>
    node.sim.lifecycle.gate!.change(
      (before) => changeMetadata(before, change),
      (spread) => done(undefined, spread),
    ),
  )
  return cluster.wait(reply).result!
}

function putAt(cluster: LifecycleCluster, node: LifecycleNode, name: string) {
  const write = { op: 'put', key: toBytes('key'), value: toBytes('value') } as const
  return cluster.wait(request<WriteResponse>(node, name, (router, bucket, done) => router.mutate(bucket, write, done)))
}

test('A member whose disk hangs follows each change of the buckets (slow)', () => {
  using cluster = new LifecycleCluster('follows')
  const [frozen, healthy] = cluster.found(3) as Three
  const { epoch } = frozen.topology!
  frozen.sim.hangDisk()
  cluster.pass(4000)
  for (const properties of [{}, { conflict: 'merge' }, { consistency: 'strong' }] as const) {
    const { unconfirmed } = changeAt(cluster, healthy, (before) => withBucket(before, 'carts', properties))
    assert.deepEqual(unconfirmed, ['db0'])
    const { error, result } = putAt(cluster, frozen, 'carts')
    assert.deepEqual([error, result?.expiresAtMs], [undefined, undefined])
    changeAt(cluster, healthy, (before) => withBucket(before, 'carts', { ttlMs: 60_000 }))
    assert.equal(typeof putAt(cluster, frozen, 'carts').result?.expiresAtMs, 'number')
    changeAt(cluster, healthy, (before) => withoutBucket(before, 'carts'))
    assert.equal(putAt(cluster, frozen, 'carts').error?.code, 'BUCKET_NOT_FOUND')
  }
  assert.equal(frozen.topology!.epoch, epoch)
  frozen.sim.resumeDisk()
  cluster.settle(cluster.nodes)
  assert.equal(putAt(cluster, frozen, 'carts').error?.code, 'BUCKET_NOT_FOUND')
})

test('A member that crashes before it has stored an epoch fetches it again (slow)', () => {
  using cluster = new LifecycleCluster('crashes')
  const [frozen, healthy] = cluster.found(3) as Three
  frozen.sim.hangDisk()
  changeAt(cluster, healthy, (before) => withBucket(before, 'carts', {}))
  frozen.sim.cutPower()
  frozen.start()
  assert.equal(putAt(cluster, frozen, 'carts').error?.code, 'NOT_READY')
  cluster.settle(cluster.nodes)
  assert.ifError(putAt(cluster, frozen, 'carts').error)
})

test('A member whose disk hangs refuses a change in time, and never makes it (slow)', () => {
  using cluster = new LifecycleCluster('refuses')
  const [frozen] = cluster.found(3) as Three
  frozen.sim.hangDisk()
  // The first change waits until the node knows that its disk hangs.
  for (const limitMs of [2000, 200]) {
    const beganMs = cluster.events.nowMs
    const { outcome } = changeAt(cluster, frozen, (before) => withBucket(before, 'carts', {}))
    assert.deepEqual(outcome.type === 'failed' && [outcome.error.code, outcome.error.outcome], ['NOT_READY', 'none'])
    assert.ok(cluster.events.nowMs - beganMs <= limitMs, `${cluster.events.nowMs - beganMs} ms`)
  }
  frozen.sim.resumeDisk()
  cluster.pass(10_000)
  assert.ok(!cluster.topology!.buckets.some(({ name }) => name === 'carts'))
  assert.equal(changeAt(cluster, frozen, (before) => withBucket(before, 'carts', {})).outcome.type, 'decided')
})

test('A change waits if the disks of all members hang, because no other node could take it (slow)', () => {
  using cluster = new LifecycleCluster('all hang')
  const [first] = cluster.found(3) as Three
  for (const { sim } of cluster.nodes) {
    sim.hangDisk()
    cluster.events.after(12_000, () => sim.resumeDisk())
  }
  cluster.pass(4000)
  assert.equal(changeAt(cluster, first, (before) => withBucket(before, 'carts', {})).outcome.type, 'decided')
})

test('A pause of the process does not count as a disk that hangs (slow)', () => {
  using cluster = new LifecycleCluster('paused')
  const [first] = cluster.found(3) as Three
  first.sim.hangDisk()
  cluster.events.after(100, () => first.sim.pause(3000))
  cluster.events.after(3500, () => first.sim.resumeDisk())
  assert.equal(changeAt(cluster, first, (before) => withBucket(before, 'carts', {})).outcome.type, 'decided')
})

test('An isolated member whose disk hangs still serves what it has (slow)', () => {
  using cluster = new LifecycleCluster('isolated')
  const [frozen, healthy] = cluster.found(3) as Three
  assert.ifError(cluster.wait(healthy.put('key')).error)
  cluster.pass(1000)
  frozen.sim.hangDisk()
  changeAt(cluster, healthy, (before) => withBucket(before, 'carts', {}))
  cluster.isolate(frozen)
  cluster.pass(10_000)
  assert.equal(cluster.wait(frozen.has('key', 'one')).result, true)
})
