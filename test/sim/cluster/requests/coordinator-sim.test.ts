/** The coordinator in a cluster: batches, receipts, sibling limits and wrong clocks. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../../src/base/errors.ts'
import { SipHash } from '../../../../src/base/hashing/siphash.ts'
import { BucketLimits } from '../../../../src/config.ts'
import type {
  DataOperation,
  DataOperationResult,
  Receipt,
  ReceiptNode,
  WriteRequestOptions,
  WriteResponse,
} from '../../../../src/model/requests.ts'
import { partitionOfKey } from '../../../../src/model/slots.ts'
import { decodeContext } from '../../../../src/model/versions/context.ts'
import { putBucket } from '../../../cluster/topology/bucket-changes.ts'
import { ClusterSim } from '../cluster-sim.ts'
import { Channel, tap, tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import { clusterKey, type SimNode } from '../sim-node.ts'

function start(seed: string): ClusterSim {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: ['key'] })
  sim.start()
  sim.pass(1000)
  return sim
}

function put(sim: ClusterSim, at: SimNode, options: WriteRequestOptions): SunwiseError | undefined {
  return new SimClient(sim).attempt(at, 'key', 'value', options).error
}

test('Coordinator: a node with a wrong clock notices that, and still takes writes with a ttl (slow)', () => {
  const sim = start('clock astray')
  const client = new SimClient(sim)
  const [first, second] = sim.replicasOf('key') as [SimNode, SimNode]
  for (const jumpMs of [3_600_000, -7_200_000, 3_600_000]) {
    first.clock.jumpEpoch(jumpMs)
    sim.pass(5000)
    const isWrong = Math.abs(first.clock.epochMs() - second.clock.epochMs()) > 60_000
    for (const { node } of sim.nodes) assert.equal(node.peers.clockSync.isSkewed, isWrong && node === first.node)
    client.put(first, 'key', `${jumpMs}`, { ttlMs: 86_400_000 })
    assert.deepEqual(client.values(second, 'key'), [`${jumpMs}`])
  }
})

test('Router: a context is signed with the key of the cluster', () => {
  const sim = start('signed')
  const key = Buffer.from('key')
  const context = new SimClient(sim).get(sim.nodes[0]!, 'key').context!
  const mac = new SipHash(clusterKey)
  const decoded = decodeContext(mac, context, sim.bucket.id, key, partitionOfKey(key))
  assert.equal(typeof decoded, 'object')
})

test('Coordinator: a batch applies operations on one key in order, at any node (slow)', () => {
  for (const at of [0, 1, 2]) {
    const sim = start(`batch ${at}`)
    const operations: DataOperation[] = []
    for (let round = 0; round < 6; round++) {
      for (let index = 0; index < 10; index++) {
        const key = Buffer.from(`key${index}`)
        operations.push({ op: 'put', key, value: Buffer.from(`${round}`) }, { op: 'get', key })
      }
    }
    let results: readonly DataOperationResult[] | undefined
    sim.nodes[at]!.act(({ router }) =>
      router.batch(sim.bucket, operations, {}, (error, responses) => {
        assert.equal(error, undefined)
        results = responses
      }),
    )
    assert.ok(sim.passUntil(() => results !== undefined, 10_000))
    for (const [index, result] of results!.entries()) {
      assert.ok('response' in result, `operation ${index}`)
      if (result.op !== 'get') continue
      const values = result.response.values.map(({ value }) => Buffer.from(value).toString())
      assert.deepEqual(values, [`${Math.floor(index / 20)}`], `operation ${index}`)
      assert.ok(result.response.receipt.acks >= 2)
    }
  }
})

test('Coordinator: if the first replica is slow, a read requests the value from the next one', () => {
  const sim = new ClusterSim({ seed: 'hedge', nodes: 5, operations: 0, faults: [], keys: ['key'] })
  sim.start()
  sim.pass(1000)
  assert.equal(put(sim, sim.replicasOf('key')[0]!, { w: 'all' }), undefined)
  const at = sim.nodes.find((node) => !sim.replicasOf('key').includes(node))!
  const requested: string[] = []
  tapData(sim, ({ from, to, type }) => {
    if (from === at.name && type === 'read') requested.push(to)
    return true
  })
  let values: readonly string[] | undefined
  at.act(({ router }) =>
    router.get(sim.bucket, Buffer.from('key'), { timeoutMs: 2000 }, (error, response) => {
      assert.equal(error, undefined)
      values = response!.values.map(({ value }) => Buffer.from(value).toString())
    }),
  )
  // The first replica is paused before the request arrives.
  const first = sim.replicasOf('key')[0]!
  first.pause(1500)
  assert.ok(
    sim.passUntil(() => values !== undefined, 1000),
    'The read does not wait for the paused replica',
  )
  assert.deepEqual(values, ['value'])
  assert.deepEqual(
    requested.sort(),
    sim
      .replicasOf('key')
      .map(({ name }) => name)
      .sort(),
    'Each was queried once',
  )
})

test('Coordinator: a write is retried at a replica that refuses it temporarily', () => {
  for (const code of ['WRONG_EPOCH', 'NOT_READY'] as const) {
    const sim = start(`behind ${code}`)
    const [first, second] = sim.replicasOf('key')
    let refused = 0
    const mend = tapData(sim, ({ from, type }) => {
      if (from !== second!.name || type !== 'replicateResult' || refused >= 3) return true
      refused++
      return code
    })
    assert.equal(put(sim, first!, { w: 'all', timeoutMs: 2000 }), undefined)
    assert.equal(refused, 3)
    mend()
    for (const { node } of sim.nodes) assert.equal(node.repair.hints.count, 0, 'No replica missed the write')
    assert.ok(sim.passUntil(() => first!.node.pendingCount === 0, 5000))
  }
})

test('Coordinator: a write that one replica keeps refusing fails at its deadline as partial', () => {
  const sim = start('behind for ever')
  const [first, second] = sim.replicasOf('key')
  tapData(sim, ({ from, type }) => from !== second!.name || type !== 'replicateResult' || 'WRONG_EPOCH')
  const error = put(sim, first!, { w: 'all', timeoutMs: 500 })
  assert.equal(error?.code, 'QUORUM_NOT_MET')
  assert.equal(error?.outcome, 'partial')
  assert.ok(sim.passUntil(() => first!.node.pendingCount === 0, 5000))
})

test('Coordinator: the sibling limit applies to clients but not to repair (slow)', () => {
  const sim = new ClusterSim({ seed: 'siblings', nodes: 3, operations: 0, faults: [], keys: ['key'] })
  // With the small memory of these nodes, the limit of bytes would come first.
  for (const node of sim.nodes) node.versionSetBytesMax = Number.MAX_SAFE_INTEGER
  const client = new SimClient(sim).start()
  const [first, ...others] = sim.replicasOf('key')
  const { context } = client.put(first!, 'key', 'seen', { w: 'all' })
  for (const from of sim.nodes) for (const to of sim.nodes) if (from !== to) sim.network.cut(from.name, to.name)
  const add = (at: SimNode): SunwiseError | undefined => put(sim, at, { context, w: 'one' })
  for (let count = 0; count < BucketLimits.siblingsMax; count++) assert.equal(add(first!), undefined)
  for (const other of others) for (let count = 0; count < 5; count++) assert.equal(add(other), undefined)
  const refused = add(first!)
  assert.deepEqual([refused?.code, refused?.outcome], ['TOO_MANY_SIBLINGS', 'none'])
  sim.network.mend()
  client.settle()
  const count = BucketLimits.siblingsMax + 2 * 5
  for (const node of sim.nodes) {
    assert.equal(client.held(node, 'key')!.split(' ').length, count, `${node.name} has all siblings`)
    assert.equal(add(node)?.code, 'TOO_MANY_SIBLINGS')
  }
  const all = client.get(others[0]!, 'key', { r: 'all' })
  assert.deepEqual([all.values.length, all.receipt.siblings], [count, count])
  client.put(others[0]!, 'key', 'merged', { context: all.context, w: 'all' })
  for (const node of sim.nodes) assert.equal(client.held(node, 'key'), 'merged')
})

/** Returns the receipt with node names instead of ids, sorted. */
function receiptOf(sim: ClusterSim, { receipt }: { readonly receipt: Receipt }): Receipt {
  const nodes = receipt.nodes!.map((each) => ({
    ...each,
    node: sim.nodes.find(({ nodeId }) => nodeId === each.node)!.name,
  }))
  return { ...receipt, nodes: nodes.sort((a, b) => (a.node < b.node ? -1 : 1)) }
}

test('Coordinator: siblings too large for one record can still be read and replaced (nightly)', () => {
  const sim = new ClusterSim({
    seed: 'too large',
    nodes: 3,
    operations: 0,
    faults: [],
    keys: ['key'],
    exchangePauseMs: 100,
  })
  for (const node of sim.nodes) node.versionSetBytesMax = Number.MAX_SAFE_INTEGER
  const client = new SimClient(sim).start()
  const [first, second, third] = sim.replicasOf('key')
  const { context } = client.put(first!, 'key', 'before', { w: 'all' })
  // These nodes have less memory than the allowed minimum. Two of them accept two values each,
  // before they learn of the others.
  const value = 'x'.repeat(0.3 * first!.shard.store.recordBytesMax)
  let ended = 0
  const names = ['a', 'b', 'c', 'd']
  for (const [index, name] of names.entries()) {
    ;(index < 2 ? first! : second!).act(({ router }) =>
      router.mutate(
        sim.bucket,
        { op: 'put', key: Buffer.from('key'), value: Buffer.from(name + value), options: { context, timeoutMs: 5000 } },
        () => {
          ended++
        },
      ),
    )
  }
  assert.ok(sim.passUntil(() => ended === names.length, 30_000))
  sim.pass(60_000)
  for (const node of [first!, second!, third!]) {
    assert.deepEqual(
      client.values(node, 'key', 'all').map((text) => text[0]),
      names,
    )
    assert.ok(client.values(node, 'key', 'quorum').length >= 2)
  }
  const { context: all } = client.get(third!, 'key', { r: 'all' })
  assert.equal(client.put(third!, 'key', 'one', { context: all, w: 'all' }).siblings, 1)
  client.settle()
  for (const node of sim.nodes) assert.equal(client.held(node, 'key'), 'one')
})

test('Coordinator: receipts report nodes, fallbacks, durability, epoch, siblings and repairs (slow)', () => {
  const sim = new ClusterSim({ seed: 'receipt', nodes: 5, operations: 0, faults: [], keys: ['key'] })
  const client = new SimClient(sim).start()
  const [first, second, third] = sim.replicasOf('key')
  const replicas = [first!, second!, third!]
  const nodesOf = (nodes: readonly SimNode[], isDurable = true): readonly ReceiptNode[] =>
    nodes.map(({ name }) => ({ node: name, isFallback: false, isDurable })).sort((a, b) => (a.node < b.node ? -1 : 1))
  const written = client.put(first!, 'key', 'one', { w: 'all' })
  const whole = {
    acks: 3,
    replicas: 3,
    degraded: false,
    durable: true,
    epoch: 1,
    siblings: 1,
    nodes: nodesOf(replicas),
  }
  assert.deepEqual(receiptOf(sim, written), whole)
  client.put(first!, 'key', 'newer', { w: 'all' })
  const sibling = client.put(first!, 'key', 'sibling', { w: 'all', context: written.context })
  assert.deepEqual(receiptOf(sim, sibling), { ...whole, siblings: 2 })
  first!.act((node) =>
    node.change(
      (topology) => putBucket(topology, 'other', {}),
      () => {},
    ),
  )
  sim.pass(1000)
  const { context: merged } = client.get(first!, 'key')
  // One replica does not receive the next write before the read.
  const report = tapData(sim, ({ to, type }) => to !== third!.name || type !== 'replicate')
  client.put(first!, 'key', 'two', { context: merged })
  report()
  const read = client.get(second!, 'key', { r: 'all' })
  assert.deepEqual(receiptOf(sim, read), { ...whole, epoch: 2, repaired: 1 })
  for (const node of [second!, third!]) node.kill()
  sim.passUntilNoticed()
  const stoodIn = receiptOf(sim, client.put(first!, 'key', 'three', { w: 'prefer-quorum' }))
  assert.deepEqual([stoodIn.acks, stoodIn.replicas, stoodIn.degraded, stoodIn.durable], [1, 3, true, true])
  const fallbacks = stoodIn.nodes!.filter(({ isFallback }) => isFallback)
  assert.equal(fallbacks.length, 2)
  assert.ok(!replicas.some(({ name }) => fallbacks.some(({ node }) => node === name)))
  second!.start()
  sim.passUntilNoticed()
  sim.pass(5000)
  // A node syncs its first `os` write, because it must record first that there are unsynced writes.
  client.put(first!, 'key', 'noted', { durability: 'os' })
  const unsynced = receiptOf(sim, client.put(first!, 'key', 'unsynced', { durability: 'os' }))
  assert.deepEqual([unsynced.durable, unsynced.nodes], [false, nodesOf([first!, second!], false)])
})

test('Coordinator: a failure reports how many replicas were needed and available', () => {
  const sim = new ClusterSim({ seed: 'told', nodes: 5, operations: 0, faults: [], keys: ['key'] })
  sim.start()
  sim.pass(1000)
  const replicas = sim.replicasOf('key')
  replicas[2]!.kill()
  sim.passUntilNoticed()
  const origin = sim.nodes.find((node) => !replicas.includes(node))!
  const error = put(sim, origin, { w: 'all' })
  assert.deepEqual([error?.code, error?.outcome], ['QUORUM_NOT_MET', 'none'])
  assert.deepEqual(error?.extra, { needed: 3, acks: 2, replicas: 3 })
})

test('Coordinator: a write takes 4 peer messages on a replica, and 6 on another node', () => {
  const sim = new ClusterSim({ seed: 'count', nodes: 5, operations: 0, faults: [], exchangePauseMs: 1e9 })
  const client = new SimClient(sim).start()
  sim.pass(5000)
  let messages = 0
  tap(sim, ({ channel }) => {
    if (channel === Channel.data) messages++
    return true
  })
  for (const at of sim.nodes) {
    const counted = (what: string, value: string | undefined, options: WriteRequestOptions): WriteResponse => {
      messages = 0
      const response = client.put(at, 'key', value, options)
      sim.pass(200)
      assert.equal(messages, sim.replicasOf('key').includes(at) ? 4 : 6, `${what} at ${at.name}`)
      return response
    }
    counted('A put', 'first', {})
    const { context } = counted('A put with an id', 'second', { identity: { id: 1 + sim.nodes.indexOf(at) } })
    counted('A put with a context', 'third', { context })
    // This one needs a second pass, because a stamp does not replace a write with a context.
    client.put(at, 'key', 'fourth')
    sim.pass(200)
    counted('A delete', undefined, {})
  }
})
