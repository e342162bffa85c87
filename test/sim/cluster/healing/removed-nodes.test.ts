/** What happens to the data of a node that an operator has removed, one case at a time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Forgetter } from '../../../../src/cluster/healing/forgetter.ts'
import { refusal } from '../../../../src/cluster/topology/topology.ts'
import { changeHealAfter } from '../../../../src/cluster/topology/transitions.ts'
import { toBytes } from '../../../support/bytes.ts'
import { keyOf, type LifecycleNode } from '../lifecycle/lifecycle-cluster.ts'
import { purgeMs, UnattendedCluster } from './unattended-cluster.ts'

const keys = Array.from({ length: 40 }, (_, index) => keyOf(index))
const [deleted, kept] = [keys.slice(0, 30), keys.slice(30)]

class RemovalCluster extends UnattendedCluster {
  constructor(seed: string, size: number, clusterVersion?: number) {
    super(seed)
    if (clusterVersion !== undefined) this.build = { oldest: 1, newest: clusterVersion }
    this.foundWith(new Array(size).fill({}), (before) => changeHealAfter(before, 0))
  }

  get first(): LifecycleNode {
    return this.nodes[0]!
  }

  get last(): LifecycleNode {
    return this.nodes.at(-1)!
  }

  /** Returns the keys whose write has succeeded. */
  write(node: LifecycleNode, op: 'put' | 'delete', some: readonly string[]): string[] {
    const bucket = node.sim.node.bucket(node.topology!.buckets.find(({ name }) => name === 'default')!.id)!
    const replies = some.map((key) => {
      const write = { op, key: toBytes(key), value: toBytes(key), options: {} }
      return node.request((done) => node.router().mutate(bucket, write, done))
    })
    return some.filter((_, index) => this.wait(replies[index]!).error === undefined)
  }

  /** Lets the last node take writes that no other has, and stop. Returns their keys. */
  stopWithOwnWrites(): string[] {
    const mend = this.separate([this.last])
    this.pass(5000)
    const written = this.write(this.last, 'put', keys)
    this.stop(this.last)
    mend()
    this.pass(5000)
    assert.ok(deleted.some((key) => written.includes(key)) && kept.some((key) => written.includes(key)))
    return written
  }

  remove(nodes: readonly LifecycleNode[], force = false): void {
    const nodeIds = nodes.map(({ nodeId }) => nodeId)
    assert.ifError(this.wait(this.first.change({ type: 'remove', nodeIds, force })).error)
    this.until('they have left', () => nodes.every((node) => !node.isIn(this.topology)))
  }

  deleteAndWait(): void {
    assert.deepEqual(this.write(this.first, 'delete', deleted), deleted)
    this.pass(2 * purgeMs)
  }

  get present(): string[] {
    return keys.filter((key) => this.wait(this.first.has(key, 'all')).result)
  }
}

for (const [size, lost] of [
  [3, 1],
  [3, 2],
  [6, 5],
] as const) {
  test(`Removed nodes: no deleted key returns with one of ${lost} that were removed from ${size} (slow)`, () => {
    using cluster = new RemovalCluster('returns', size)
    const written = cluster.stopWithOwnWrites()
    const removed = cluster.nodes.slice(-lost)
    for (const node of removed) cluster.stop(node)
    cluster.pass(10_000)
    cluster.remove(removed, lost > 1)
    cluster.deleteAndWait()
    cluster.resume(cluster.last)
    cluster.until('it has handed over its data', () => cluster.last.state === 'removed')
    assert.deepEqual(
      cluster.present,
      kept.filter((key) => written.includes(key)),
    )
    assert.deepEqual([cluster.topology!.evicted, cluster.topology!.unreplaced], [[], []])
  })
}

for (const clusterVersion of [1, 2]) {
  test(`Removed nodes: in cluster version ${clusterVersion}, no tombstone waits for a node that has left in order (slow)`, () => {
    using cluster = new RemovalCluster('leaves', 4, clusterVersion)
    const { first, last } = cluster
    cluster.write(last, 'put', keys)
    assert.ifError(cluster.wait(first.change({ type: 'leave', nodeIds: [last.nodeId] })).error)
    cluster.until('it has handed over its data', () => last.state === 'removed', 1)
    assert.deepEqual([last.topology!.removedWithData, last.topology!.removed], [[], [last.nodeId]])
    cluster.pass(5000)
    assert.deepEqual(cluster.write(last, 'delete', deleted), deleted, 'It forwards requests')
    assert.deepEqual(cluster.present, kept)
  })
}

test('Removed nodes: a second removal by force ends the day, and the data then waits for an operator (slow)', () => {
  using cluster = new RemovalCluster('given up', 3)
  const written = cluster.stopWithOwnWrites()
  cluster.remove([cluster.last])
  cluster.remove([cluster.last], true)
  assert.equal(cluster.standingOf(cluster.last), 'unknown')
  cluster.resume(cluster.last)
  cluster.until('it waits', () => cluster.last.state === 'forgotten')
  cluster.pass(5000)
  assert.deepEqual(cluster.present, [])
  cluster.remove([cluster.last])
  cluster.until('it has handed over its data', () => cluster.last.state === 'removed')
  assert.deepEqual(cluster.present, written)
})

test('Removed nodes: cluster version 1 forgets a node that is down, until an operator accepts its data (slow)', (t) => {
  using cluster = new RemovalCluster('version 1', 3, 1)
  // During an upgrade, the driver may run a release that forgets no removed node.
  const { next } = Forgetter.prototype
  t.mock.method(Forgetter.prototype, 'next', function (this: Forgetter, ...inputs: Parameters<typeof next>) {
    return inputs[2] ? refusal('NO_CHANGE', '') : next.apply(this, inputs)
  })
  cluster.stopWithOwnWrites()
  cluster.remove([cluster.last])
  cluster.deleteAndWait()
  cluster.resume(cluster.last)
  cluster.pass(10_000)
  assert.deepEqual([cluster.present, cluster.last.state], [[], 'forgotten'])
  cluster.remove([cluster.last])
  cluster.until('it has handed over its data', () => cluster.last.state === 'removed')
  assert.deepEqual(cluster.present.slice(-kept.length), kept)
})

test('Removed nodes: the data of one that an earlier release has removed waits, even if all start together (slow)', (t) => {
  using cluster = new RemovalCluster('earlier release', 3, 1)
  const neverForgets = t.mock.method(Forgetter.prototype, 'next', () => refusal('NO_CHANGE', ''))
  const neverLooks = t.mock.method(Forgetter.prototype, 'observe', () => {})
  cluster.stopWithOwnWrites()
  cluster.remove([cluster.last])
  cluster.deleteAndWait()
  for (const node of cluster.nodes) cluster.stop(node)
  for (const node of cluster.nodes) cluster.resume(node)
  // The data must be refused even before the cluster has decided to forget the node.
  cluster.pass(10_000)
  assert.deepEqual([cluster.present, cluster.standingOf(cluster.last)], [[], 'removed'])
  for (const { mock } of [neverForgets, neverLooks]) mock.restore()
  cluster.until('it waits', () => cluster.last.state === 'forgotten')
  cluster.remove([cluster.last])
  cluster.until('it has handed over its data', () => cluster.last.state === 'removed')
})
