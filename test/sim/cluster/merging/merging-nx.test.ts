/** Tests SET NX in merging buckets, in simulated clusters. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { FrameKind } from '../../../../src/engine/frames/frame.ts'
import { seeds } from '../../../tier.ts'
import type { ClusterSimOptions } from '../cluster-sim.ts'
import { hasKind } from '../packets.ts'
import { nxPrefix, profileOf } from '../profile.ts'
import { type Attempt, fillDisk, refuseEntries } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'
import { assertNoViolations, Cluster, key } from './merging-cluster.ts'
import { setNx } from './merging-workload.ts'

const won = 'won'
const lost = 'PRECONDITION_FAILED none'
const unknown = 'PRECONDITION_FAILED unknown'

class NxCluster extends Cluster {
  readonly origin = this.replicas[0]
  readonly others = this.sim.nodes.filter((node) => node !== this.origin)

  constructor(options: Partial<ClusterSimOptions> = {}) {
    super('nx', { features: ['nx'], exchangePauseMs: 1e9, ...options })
  }

  outcomesOf(attempts: readonly Attempt[]): string[] {
    assert.ok(this.sim.passUntil(() => attempts.every(({ isDone }) => isDone), 20_000))
    return attempts.map(({ error }) => (error === undefined ? won : `${error.code} ${error.outcome}`))
  }

  nx(at: SimNode, value: string, ttlMs?: number): string {
    return this.outcomesOf([this.send(at, setNx(value, ttlMs))])[0]!
  }

  isolateOrigin(): void {
    for (const { name } of this.others) {
      this.sim.network.cut(name, this.origin.name)
      this.sim.network.cut(this.origin.name, name)
    }
  }

  /** Lets no edit of another node reach the origin in the next `ms`. They arrive afterwards. */
  delayEdits(ms: number): void {
    const { network, events } = this.sim
    const { deliver } = network
    const untilMs = events.nowMs + ms
    network.deliver = (from, to, bytes) => {
      const isLate = to === this.origin.name && hasKind(bytes, FrameKind.edit)
      events.after(isLate ? Math.max(0, untilMs - events.nowMs) : 0, () => deliver(from, to, bytes))
    }
  }

  /** Isolates the origin as the next edit reaches it. The returned function delivers that edit. */
  holdNextEdit(): () => void {
    const { sim, origin } = this
    const { deliver } = sim.network
    let release = (): void => assert.fail('The origin must be asked first')
    sim.network.deliver = (from, to, bytes) => {
      if (to !== origin.name || !hasKind(bytes, FrameKind.edit)) return deliver(from, to, bytes)
      release = () => deliver(from, to, bytes)
      sim.network.deliver = deliver
      this.isolateOrigin()
    }
    return () => {
      const stored = sim.held(origin, key)
      release()
      sim.pass(20)
      assert.notDeepEqual(sim.held(origin, key), stored, 'The origin must decide on the late copy')
    }
  }

  /** Ends all network partitions, and reads the key from all replicas. That repairs them. */
  heal(): string[] {
    this.sim.network.mend()
    this.sim.passUntilNoticed()
    return this.client.values(this.origin, key, 'all')
  }
}

type Faults = Record<string, (cluster: NxCluster) => void>

const loads: Faults = {
  healthy: () => {},
  slow: (cluster) => cluster.delayEdits(1800),
  overloaded: ({ sim, origin }) => {
    const overloaded = new SunwiseError('OVERLOADED', 'Refused by the test', { outcome: 'none' })
    let edits = 0
    const end = refuseEntries(origin, ({ kind }) => (kind === FrameKind.edit && ++edits !== 3 ? overloaded : undefined))
    sim.events.after(3000, end)
  },
  'behind a full send queue': ({ sim: { network, events }, origin }) => {
    const send = network.send.bind(network)
    const untilMs = events.nowMs + 1000
    network.send = (from, to, bytes) =>
      (to !== origin.name || !hasKind(bytes, FrameKind.edit) || events.nowMs > untilMs) && send(from, to, bytes)
  },
}

for (const [name, load] of Object.entries(loads)) {
  test(`SET NX: one of 500 wins and totals are distinct if the origin is ${name} (slow)`, () => {
    using cluster = new NxCluster({ nodes: 5 })
    const { nodes } = cluster.sim
    const callers = Array.from({ length: 500 }, (_, index) => nodes[index % nodes.length]!)
    load(cluster)
    const outcomes = cluster.outcomesOf(callers.map((at, index) => cluster.send(at, setNx(String(index)))))
    assert.deepEqual(
      outcomes.filter((outcome) => outcome !== lost),
      [won],
    )
    const winner = outcomes.indexOf(won)
    for (const at of nodes) assert.deepEqual(cluster.client.values(at, key), [String(winner)])
    load(cluster)
    const totals = cluster.totalsOf(callers.map((at) => cluster.begin(at, 'increment', '1')))
    assert.deepEqual(
      totals.sort((a, b) => a - b),
      callers.map((_, index) => winner + index + 1),
    )
  })
}

test('SET NX: no delay makes a second origin (slow)', () => {
  for (const delayMs of [3500, 20_000]) {
    using cluster = new NxCluster()
    const { sim, origin, others } = cluster
    cluster.delayEdits(delayMs)
    // The others miss the origin's own write, so a SET NX would win there.
    const end = others.map((node) =>
      refuseEntries(node, ({ kind }) => (kind === FrameKind.replicate ? 'silent' : undefined)),
    )
    const attempts = others.map((at) => cluster.send(at, setNx('0')))
    sim.pass(50)
    cluster.write(origin, 'increment', '1', { w: 'one' })
    sim.pass(50)
    for (const each of end) each()
    const loser = delayMs < 5000 ? unknown : 'TIMEOUT unknown'
    assert.deepEqual(cluster.outcomesOf(attempts), [loser, loser])
  }
})

test('SET NX: a loser reads the winner whose replication is held up', () => {
  using cluster = new NxCluster()
  const { sim, origin } = cluster
  const [, second, third] = cluster.replicas
  const { deliver } = sim.network
  // The loser's read misses the winner, so no read repair spreads it.
  sim.network.deliver = (from, to, bytes) => {
    const isHeld =
      from === origin.name ? hasKind(bytes, FrameKind.replicate) : to === origin.name && hasKind(bytes, FrameKind.read)
    if (!isHeld) deliver(from, to, bytes)
  }
  const winner = cluster.send(origin, setNx('winner'))
  sim.pass(50)
  assert.deepEqual([cluster.nx(third, 'loser'), winner.isDone], [lost, false])
  origin.kill()
  for (const at of [third, second]) assert.deepEqual(cluster.client.values(at, key), ['winner'])
})

const failures: Faults = {
  'is killed': ({ origin }) => origin.kill(),
  'is paused': ({ origin }) => origin.pause(10_000),
  'is isolated': (cluster) => cluster.isolateOrigin(),
  'has a stalled disk': ({ origin }) => origin.hangDisk(),
  'has a full disk': ({ origin }) => fillDisk(origin),
  'responds to pings, but has lost the request': ({ sim, origin }) =>
    sim.events.after(
      500,
      refuseEntries(origin, () => 'silent'),
    ),
}

for (const [name, fail] of Object.entries(failures)) {
  test(`SET NX: no request fails if the origin ${name} (slow)`, () => {
    using cluster = new NxCluster({ nodes: 4 })
    const { others } = cluster
    fail(cluster)
    const attempts = others.map((at) => cluster.send(at, setNx('0')))
    const increments = others.map((at) => cluster.begin(at, 'increment', '1'))
    // Only a full disk says that it has not applied the first copy.
    const loser = name === 'has a full disk' ? lost : unknown
    assert.deepEqual(cluster.outcomesOf(attempts).sort(), [loser, loser, won])
    cluster.totalsOf(increments)
    for (const at of others) assert.deepEqual([cluster.nx(at, '0'), cluster.client.values(at, key)], [lost, ['3']])
  })
}

test('SET NX: each site has a winner even while they are connected, and the later value survives (slow)', () => {
  using cluster = new NxCluster({ nodes: 4, sites: [2, 2], exchangePauseMs: 100 })
  const { sim } = cluster
  const bySite = ['east', 'west'].map((site) => {
    sim.pass(10)
    return sim.sites.nodesIn(site).map((at) => cluster.send(at, setNx(site)))
  })
  for (const attempts of bySite) assert.deepEqual(cluster.outcomesOf(attempts).sort(), [lost, won])
  cluster.assertEverywhere(['west'])
})

for (const verb of ['received', 'missed']) {
  test(`SET NX: the late copy of a winner undoes no delete that its replica has ${verb}`, () => {
    using cluster = new NxCluster()
    const [, second, third] = cluster.replicas
    const release = cluster.holdNextEdit()
    assert.equal(cluster.nx(third, 'value'), won)
    cluster.write(second, 'delete')
    if (verb === 'received') cluster.heal()
    release()
    assert.deepEqual(cluster.heal(), [])
  })
}

test('SET NX: a hedged loser is unknown, because its late copy can still win after a delete', () => {
  using cluster = new NxCluster()
  const [, second, third] = cluster.replicas
  assert.equal(cluster.nx(second, 'winner'), won)
  const release = cluster.holdNextEdit()
  assert.equal(cluster.nx(third, 'late'), unknown)
  cluster.write(second, 'delete')
  assert.deepEqual(cluster.heal(), [])
  release()
  assert.deepEqual(cluster.heal(), ['late'])
})

test('SET NX: a winner stays although its late copy loses', () => {
  using cluster = new NxCluster()
  const [origin, , third] = cluster.replicas
  const release = cluster.holdNextEdit()
  assert.equal(cluster.nx(third, '100'), won)
  cluster.write(origin, 'increment', '1', { w: 'one' })
  release()
  assert.deepEqual(cluster.heal(), ['101'])
})

test('SET NX: a late winner erases no increments that it has not seen', () => {
  using cluster = new NxCluster({ degrades: true })
  const [origin, second] = cluster.replicas
  cluster.isolateOrigin()
  for (const at of [second, origin])
    assert.deepEqual([cluster.nx(at, '0'), cluster.write(at, 'increment', '5')], [won, 5])
  assert.deepEqual(cluster.heal(), ['10'])
})

for (const skewMs of [-2000, 2000]) {
  test(`SET NX: a counter expires after a crash and a network partition, with a clock ${skewMs} ms off (slow)`, () => {
    using cluster = new NxCluster({ degrades: true })
    const { sim } = cluster
    const [origin, second, third] = cluster.replicas
    origin.jumpClock(skewMs)
    // In the second window, the origin has the expired counter of the first.
    for (let window = 0; window < 2; window++) {
      cluster.isolateOrigin()
      assert.equal(cluster.nx(third, '0', 30_000), won)
      second.cutPower()
      // The origin has missed the SET, so its increment creates a key without an expiry.
      for (const at of [third, origin]) assert.equal(cluster.write(at, 'increment', '1'), 1)
      second.start()
      assert.deepEqual(cluster.heal(), ['2'])
      for (const node of sim.nodes) node.leap(32_000)
      for (const at of sim.nodes) assert.deepEqual(cluster.client.values(at, key), [])
    }
  })
}

test('SET NX: as in Redis, an increment after the expiry creates a counter that never expires', () => {
  using cluster = new NxCluster()
  const [origin, second] = cluster.replicas
  assert.equal(cluster.nx(second, '0', 200), won)
  // The origin's clock decides, so the key may still exist for the client's node.
  origin.jumpClock(200)
  assert.deepEqual(cluster.client.values(second, key), ['0'])
  cluster.write(second, 'increment', '1')
  assert.equal(cluster.client.get(second, key).values[0]!.expiresAtMs, undefined)
})

test('SET NX: random runs keep all guarantees (slow)', () => {
  for (const number of seeds(4)) assertNoViolations(profileOf(nxPrefix + number, 200))
})
