/** Quorum reads that begin together compare their digests in one message. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import { digestsPerListMax } from '../../../src/replication/replica/digest-list.ts'
import { decodePeerMessage, type PeerMessage } from '../../../src/replication/replica/peer-message.ts'
import type { ReadOptions, ReadResponse } from '../../../src/replication/requests.ts'
import { nextTerm } from '../../../src/replication/strong/term.ts'
import { ClusterSim, type ClusterSimOptions } from './cluster-sim.ts'
import { Channel, tap } from './message-tap.ts'
import { SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

const keys = Array.from({ length: 20 }, (_, index) => `key${index}`)

/** A cluster without exchanges, in which every replica has every key with the value `old`. */
class Fixture {
  readonly sim: ClusterSim
  readonly client: SimClient
  readonly nodes: readonly [SimNode, SimNode, SimNode]
  /** The data messages since the last reads began. */
  messages: (PeerMessage & { readonly to: string })[] = []
  isLost: (message: PeerMessage, to: string) => boolean = () => false

  constructor(seed: string, options: Partial<ClusterSimOptions> = {}) {
    this.sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys, exchangePauseMs: 1e9, ...options })
    this.client = new SimClient(this.sim).start()
    this.nodes = this.sim.replicasOf(keys[0]!) as [SimNode, SimNode, SimNode]
    for (const key of keys) this.client.put(this.nodes[0], key, 'old')
    this.sim.pass(1000)
    tap(this.sim, ({ channel, body, to }) => {
      const message = channel === Channel.data ? decodePeerMessage(body) : undefined
      if (message !== undefined) this.messages.push({ ...message, to })
      return message === undefined || !this.isLost(message, to)
    })
  }

  /** Begins all reads at once, and waits for their responses. */
  read(at: SimNode, names: readonly string[], options: ReadOptions = {}): ReadResponse[] {
    this.messages = []
    const responses: ReadResponse[] = []
    let left = names.length
    at.act(({ router }) => {
      for (const [index, name] of names.entries()) {
        router.get(this.client.bucketAt(at), Buffer.from(name), options, (error, response) => {
          assert.equal(error, undefined)
          responses[index] = response!
          left--
        })
      }
    })
    assert.ok(this.sim.passUntil(() => left === 0, 10_000))
    return responses
  }

  count(type: PeerMessage['type']): number {
    return this.messages.filter((message) => message.type === type).length
  }

  /** The keys that were read in full. */
  get readKeys(): string[] {
    return [...new Set(this.messages.flatMap((each) => (each.type === 'read' ? Buffer.from(each.key).toString() : [])))]
  }
}

const textOf = ({ values }: ReadResponse): string => values.map(({ value }) => Buffer.from(value).toString()).join()

for (const consistency of ['available', 'strong'] as const) {
  test(`Read groups: reads of an unchanged ${consistency} bucket take one message and its response`, () => {
    const fixture = new Fixture(`unchanged ${consistency}`, { consistency })
    for (const at of fixture.nodes) {
      const responses = fixture.read(at, [...keys, 'absent'])
      assert.deepEqual(responses.map(textOf), [...keys.map(() => 'old'), ''])
      assert.equal(fixture.messages.map(({ type }) => type).join(), 'confirm,confirmResponse')
      const other = fixture.sim.nodes.find(({ name }) => name === fixture.messages[0]!.to)!
      for (const { receipt, values } of responses) {
        const { acks, replicas, durable, siblings, linearizable, nodes } = receipt
        assert.deepEqual([acks, replicas, durable, siblings], [2, 3, true, values.length])
        assert.equal(linearizable, consistency === 'strong' ? true : undefined)
        assert.equal(nodes!.map(({ node }) => node).join(), `${at.nodeId},${other.nodeId}`)
      }
    }
  })
}

test('Read groups: only the keys that differ are read in full', () => {
  for (const r of ['quorum', 'all'] as const) {
    const fixture = new Fixture(`differ ${r}`)
    const [writer, , stale] = fixture.nodes
    fixture.isLost = ({ type }, to) => type === 'merge' && to === stale.name
    fixture.client.put(writer, 'key3', 'new')
    fixture.client.delete(writer, 'key7')
    fixture.sim.pass(10)
    fixture.isLost = () => false
    const expected = keys.map((key) => ({ key3: 'new', key7: '' })[key] ?? 'old')
    assert.deepEqual(fixture.read(stale, keys, { r }).map(textOf), expected)
    assert.deepEqual(fixture.readKeys, ['key3', 'key7'])
    assert.equal(fixture.count('confirm'), r === 'all' ? 2 : 1)
  }
})

test('Read groups: with r=all, one replica that differs is enough for a full read', () => {
  for (const position of [1, 2]) {
    const fixture = new Fixture(`one differs ${position}`)
    fixture.isLost = ({ type }) => type === 'merge'
    fixture.client.put(fixture.nodes[position]!, 'key3', 'new', { w: 1 })
    fixture.sim.pass(10)
    fixture.isLost = () => false
    assert.deepEqual(fixture.read(fixture.nodes[0], ['key2', 'key3'], { r: 'all' }).map(textOf), ['old', 'new'])
  }
})

test('Read groups: a silent replica delays a group only until the next one is asked', () => {
  const fixture = new Fixture('silent')
  let silent: string | undefined
  fixture.isLost = ({ type }, to) => {
    if (type === 'confirm') silent ??= to
    return to === silent
  }
  const beganMs = fixture.sim.events.nowMs
  assert.ok(fixture.read(fixture.nodes[0], keys).every((response) => textOf(response) === 'old'))
  assert.ok(fixture.sim.events.nowMs - beganMs < 200, `${fixture.sim.events.nowMs - beganMs} ms`)
  assert.deepEqual([fixture.count('confirm'), fixture.count('read')], [2, 0])
  assert.equal(fixture.nodes[0].node.coordinator.pendingBytes, 0)
})

test('Read groups: keys with different replicas form different groups', () => {
  const fixture = new Fixture('five nodes', { nodes: 5 })
  const [at] = fixture.nodes
  const own = keys.filter((key) => fixture.sim.replicasOf(key).includes(at))
  const replicasOf = (key: string): string[] => fixture.sim.replicasOf(key).map(({ nodeId }) => nodeId)
  const sets = new Set(own.map((key) => replicasOf(key).sort().join()))
  assert.ok(sets.size > 1 && sets.size < own.length)
  const responses = fixture.read(at, own)
  assert.deepEqual([fixture.count('confirm'), fixture.count('read')], [sets.size, 0])
  for (const [index, { receipt }] of responses.entries())
    assert.ok(receipt.nodes!.every(({ node }) => replicasOf(own[index]!).includes(node)))
})

test('Read groups: a group has a largest size, and the memory of all groups a limit', () => {
  const fixture = new Fixture('limits', { valueBytes: 4000 })
  const [at] = fixture.nodes
  fixture.read(at, new Array(2 * digestsPerListMax + 1).fill('key0'))
  assert.deepEqual([fixture.count('confirm'), fixture.count('read')], [3, 0])
  fixture.client.put(at, 'key0', 'x'.repeat(4000), { w: 'all' })
  for (const _round of ['first', 'after the memory was released']) {
    assert.ok(fixture.read(at, new Array(1000).fill('key0')).every(({ values }) => values[0]!.value.length === 4000))
    assert.ok(fixture.count('read') > 0 && fixture.count('read') < 100, `${fixture.count('read')} full reads`)
  }
})

test('Read groups: a replica does not confirm a strong record once it has promised a later term', () => {
  for (const isOwn of [true, false]) {
    const fixture = new Fixture(`promised ${isOwn}`, { consistency: 'strong' })
    const [at, ...others] = fixture.nodes
    const partition = partitionOfKey(Buffer.from('key0'))
    for (const { node } of isOwn ? [at] : others)
      node.promises.learn(partition, nextTerm(node.promises.of(partition), 0))
    assert.deepEqual(fixture.read(at, ['key0', 'key1']).map(textOf), ['old', 'old'])
    assert.ok(fixture.readKeys.includes('key0') && !fixture.readKeys.includes('key1'), fixture.readKeys.join())
  }
})

test('Read groups: a replica that lost its disk does not confirm that a key is absent', () => {
  const fixture = new Fixture('lost disk')
  const [holder, lost, stale] = fixture.nodes
  fixture.isLost = ({ type }, to) => type === 'merge' && to === stale.name
  const key = '{key0}new'
  fixture.client.put(holder, key, 'new')
  lost.loseDisk()
  // The replica cannot resync, and it responds before the one that has the key.
  fixture.isLost = ({ type }, to) =>
    ['compare', 'list'].includes(type) ||
    (type === 'merge' && to !== holder.name) ||
    (type === 'confirm' && to === holder.name)
  lost.start()
  assert.ok(fixture.sim.passUntil(() => lost.node.topology !== undefined && stale.node.isAlive(lost.nodeId), 20_000))
  fixture.sim.pass(1000)
  const { isLost } = fixture
  fixture.isLost = (message, to) => (message.type !== 'merge' || fixture.count('read') === 0) && isLost(message, to)
  assert.deepEqual(fixture.read(stale, [key]).map(textOf), ['new'])
  assert.ok(fixture.messages.some((each) => each.type === 'confirmResponse' && each.areSame.join() === '0'))
})
