import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CatchUp, catchUpCodec } from '../../../src/replication/coordinator/catch-up.ts'
import { SimClock } from '../../sim/sim-clock.ts'

/** Nodes that receive each other's messages at once, except for silent nodes. */
class Peers {
  readonly nodes = new Map<string, CatchUp>()
  readonly silent = new Set<string>()
  /** Pairs `a b`: node a keeps writes for node b. */
  readonly kept = new Set<string>()
  /** Time of the last comparison of each pair. */
  readonly compared = new Map<string, number>()
  /** Drops all messages without telling the sender. */
  isLossy = false
  /**
   * Drops messages between these two nodes only. Each still learns from others that the other is
   * alive.
   */
  cut: readonly string[] = []
  sent = 0
  readonly clock = new SimClock({ monotonicMs: 1000 })

  constructor(names: readonly string[]) {
    for (const name of names) this.start(name)
  }

  get nowMs(): number {
    return this.clock.monotonicMs()
  }

  start(self: string): void {
    const node = new CatchUp({
      self,
      partners: () => new Set([...this.nodes.keys()].filter((name) => name !== self)),
      isAlive: (other) => !this.silent.has(self) && !this.silent.has(other),
      pendingNow: () => (other) => this.kept.has(`${self} ${other}`),
      isCompared: (_partition, other, sinceMs) => (this.compared.get(`${self} ${other}`) ?? -1) >= sinceMs,
      clock: this.clock,
      send: (to, bytes) => {
        this.sent++
        if (this.silent.has(self) || this.silent.has(to)) return false
        const isCut = this.cut.includes(self) && this.cut.includes(to)
        if (!this.isLossy && !isCut) this.nodes.get(to)!.receive(self, bytes)
        return true
      },
    })
    this.nodes.set(self, node)
  }

  /** Lets all nodes tick `polls` times. */
  pass(polls = 2): void {
    for (let poll = 0; poll < polls; poll++) {
      this.clock.advance(100)
      for (const node of this.nodes.values()) node.tick(this.nowMs)
    }
  }

  isBehind(name: string, of: readonly string[] = [...this.nodes.keys()]): boolean {
    return this.nodes.get(name)!.isBehind(0, of)
  }
}

test('CatchUp: a started node is behind until every peer reports no pending writes for it', () => {
  const peers = new Peers(['a', 'b', 'c'])
  peers.kept.add('b a')
  assert.ok(peers.isBehind('a'))
  peers.pass()
  assert.equal(peers.isBehind('a', ['a', 'c']), false)
  assert.ok(peers.isBehind('a'))
  assert.equal(peers.isBehind('b'), false)
  peers.kept.clear()
  peers.pass()
  assert.equal(peers.isBehind('a'), false)
  peers.sent = 0
  peers.pass(100)
  assert.equal(peers.isBehind('a'), false)
  const [pairs, seconds] = [6, 10]
  assert.equal(peers.sent, 2 * pairs * seconds)
})

test('CatchUp: a node is behind while it gets no reports from a peer that is alive', () => {
  const peers = new Peers(['a', 'b', 'c'])
  peers.pass()
  peers.cut = ['a', 'b']
  peers.kept.add('b a')
  peers.pass(40)
  assert.ok(peers.isBehind('a'))
  assert.equal(peers.isBehind('a', ['a', 'c']), false)
  assert.equal(peers.isBehind('c'), false)
  // Node c has the writes that b accepted meanwhile, but perhaps not the last ones.
  peers.compared.set('a c', peers.nowMs)
  peers.pass(1)
  peers.silent.add('b')
  peers.pass()
  assert.ok(peers.isBehind('a'))
  peers.compared.set('a c', peers.nowMs)
  assert.equal(peers.isBehind('a'), false)
  peers.silent.delete('b')
  peers.cut = []
  peers.kept.clear()
  peers.pass(12)
  assert.equal(peers.isBehind('a'), false)
})

test('CatchUp: a node that was paused discards the earlier reports of its peers', () => {
  const peers = new Peers(['a', 'b'])
  peers.pass()
  peers.clock.advance(10_000)
  assert.ok(peers.isBehind('a'))
  peers.pass(20)
  assert.equal(peers.isBehind('a'), false)
  // After a machine has slept, only its wall clock has advanced.
  peers.clock.jumpEpoch(600_000)
  assert.ok(peers.isBehind('a'))
  peers.pass(20)
  assert.equal(peers.isBehind('a'), false)
})

test('CatchUp: a node is behind when a peer returns, until the peer reports again', () => {
  const peers = new Peers(['a', 'b'])
  peers.pass()
  peers.silent.add('b')
  peers.pass()
  assert.equal(peers.isBehind('a'), false)
  peers.silent.delete('b')
  assert.ok(peers.isBehind('a'), 'A peer counts as behind until it was compared')
})

test('CatchUp: a node that may have lost data is behind until it was compared with its peers', () => {
  const peers = new Peers(['a', 'b', 'c'])
  peers.pass()
  peers.nodes.get('a')!.markUncertain()
  peers.pass()
  assert.ok(peers.isBehind('a'))
  assert.equal(peers.isBehind('b'), false)
  peers.compared.set('a b', peers.nowMs)
  assert.ok(peers.isBehind('a'))
  peers.silent.add('c')
  peers.pass()
  assert.equal(peers.isBehind('a'), false, 'After an exchange the peer is not behind')
})

test('CatchUp: a peer reports new pending writes even after a lost connection or a restart', () => {
  const peers = new Peers(['a', 'b'])
  peers.pass()
  peers.isLossy = true
  peers.kept.add('b a')
  peers.pass()
  assert.equal(peers.isBehind('a'), false)
  peers.isLossy = false
  peers.nodes.get('b')!.lost('a')
  peers.pass()
  assert.ok(peers.isBehind('a'))
  peers.kept.clear()
  peers.start('b')
  peers.pass()
  assert.equal(peers.isBehind('a'), false)
  peers.kept.add('b a')
  peers.pass()
  assert.ok(peers.isBehind('a'))
})

test('CatchUp: a node that restarts unnoticed queries its peers for reports', () => {
  const peers = new Peers(['a', 'b'])
  peers.pass()
  peers.start('a')
  assert.ok(peers.isBehind('a'))
  peers.pass()
  assert.equal(peers.isBehind('a'), false)
})

test('CatchUp: while one peer is down, a node is behind a returning peer until both are compared', () => {
  const peers = new Peers(['a', 'b', 'c'])
  peers.pass()
  peers.silent.add('c')
  peers.pass()
  assert.equal(peers.isBehind('a'), false, 'The peer had no hints when it went down')
  peers.compared.set('a b', peers.nowMs)
  peers.silent.add('b')
  peers.pass()
  peers.silent.delete('b')
  peers.pass()
  assert.ok(peers.isBehind('a'), 'The other two replicas may have accepted writes without this node')
  peers.compared.set('a b', peers.nowMs)
  assert.equal(peers.isBehind('a'), false)
  peers.kept.add('b a')
  peers.pass()
  assert.ok(peers.isBehind('a'))
})

test('CatchUp: comparisons from before a node was cut off again do not count', () => {
  const peers = new Peers(['a', 'b', 'c'])
  for (const kept of ['b a', 'c a']) peers.kept.add(kept)
  peers.pass()
  peers.compared.set('a b', peers.nowMs)
  peers.silent.add('a')
  peers.pass()
  peers.silent.add('c')
  peers.pass()
  peers.silent.delete('a')
  peers.kept.clear()
  peers.pass()
  assert.ok(peers.isBehind('a'), 'The other two may have taken writes while it was away')
  peers.compared.set('a b', peers.nowMs)
  assert.equal(peers.isBehind('a'), false)
})

test('CatchUp: ignores malformed messages and messages of unknown nodes', () => {
  const peers = new Peers(['a', 'b'])
  const node = peers.nodes.get('a')!
  const nothing = catchUpCodec.encode('nothing')
  node.receive('b', nothing)
  assert.ok(peers.isBehind('a'), 'The peer does not know this node yet')
  peers.kept.add('b a')
  peers.pass()
  for (const bytes of [[], nothing.subarray(0, -1), nothing.with(0, 0), nothing.with(2, 0), [...nothing, 0]])
    node.receive('b', Uint8Array.from(bytes))
  node.receive('c', nothing)
  assert.ok(peers.isBehind('a'))
  node.receive('b', nothing)
  assert.equal(peers.isBehind('a'), false)
})
