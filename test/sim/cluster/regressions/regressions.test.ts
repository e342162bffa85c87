/**
 * Famous bugs of similar databases, each with the steps that showed it elsewhere. In Riak's kv679,
 * a replica loses its state, and the clock of a key goes backward. A later write then gets the dot
 * of an earlier one, and is taken for old.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../../src/config.ts'
import { RequestFlag } from '../../../../src/engine/frames/request-frame.ts'
import { ClusterSim, type ClusterSimOptions } from '../cluster-sim.ts'
import { tapData } from '../message-tap.ts'
import { SimClient } from '../sim-client.ts'
import type { SimNode } from '../sim-node.ts'

/** Disables exchanges between replicas for the duration of a test. */
const neverMs = 1e9
const key = '{tag}key'

function simCluster(seed: string, options: Partial<ClusterSimOptions> = {}): SimClient {
  const sim = new ClusterSim({ seed, nodes: 3, operations: 0, faults: [], keys: [key], ...options })
  return new SimClient(sim).start()
}

/** A node that has just started waits this long for the others before it degrades. */
const afterStartMs = 10_000

function kill(client: SimClient, ...nodes: readonly SimNode[]): void {
  for (const node of nodes) node.kill()
  client.sim.passUntilNoticed()
}

function start(client: SimClient, ...nodes: readonly SimNode[]): void {
  for (const node of nodes) node.start()
  client.sim.passUntilNoticed()
}

const upNodes = ({ sim }: SimClient): SimNode[] => sim.nodes.filter((node) => node.isUp)
const sumOf = (client: SimClient, of: (node: SimNode['node']) => number): number =>
  upNodes(client).reduce((sum, { node }) => sum + of(node), 0)

test('Regression: kv679 lost clock. A coordinator that lost its disk does not reuse dots (slow)', () => {
  for (const exchangePauseMs of [100, neverMs]) {
    const client = simCluster(`lost clock ${exchangePauseMs}`, { exchangePauseMs })
    const { sim } = client
    const [first, second] = sim.replicasOf(key)
    for (let count = 0; count < 5; count++) {
      const { context } = client.get(first!, key)
      client.put(first!, key, `early ${count}`, { context, w: 'all' })
    }
    first!.loseDisk()
    first!.start()
    sim.passUntilNoticed()
    client.put(first!, key, 'later')
    assert.ok(client.values(second!, key).includes('later'))
    if (exchangePauseMs === 100) client.settle()
    else client.get(second!, key, { r: 'all' })
    for (const node of sim.replicasOf(key)) assert.ok(client.held(node, key)!.includes('later'), node.name)
    assert.ok(!client.values(second!, key, 'all').includes('early 3'), 'The replaced value does not return')
  }
})

test('Regression: a blind write replaces the old value at a coordinator that lost its disk', () => {
  const client = simCluster('blind write', { exchangePauseMs: neverMs })
  const { sim } = client
  const [first, second] = sim.replicasOf(key)
  client.put(first!, key, 'early', { w: 'all' })
  first!.loseDisk()
  first!.start()
  sim.passUntilNoticed()
  client.put(first!, key, 'later')
  assert.deepEqual(client.values(second!, key), ['later'])
})

test('Regression: kv679 lost clock. A coordinator that lost unsynced writes takes a new actor (slow)', () => {
  const client = simCluster('lost writes', { durability: 'os' })
  const { sim } = client
  const [first, second] = sim.replicasOf(key)
  client.put(first!, key, 'kept', { w: 'all' })
  for (let count = 0; count < 5; count++) {
    const { context } = client.get(first!, key)
    client.put(first!, key, `early ${count}`, { context })
  }
  first!.cutPower()
  first!.start()
  sim.passUntilNoticed()
  client.put(first!, key, 'later')
  client.settle()
  assert.ok(client.values(second!, key, 'all').includes('later'))
})

test('Regression: kv679 fallbacks. An old clock from a fallback does not undo later writes (slow)', () => {
  const client = simCluster('fallback clocks', { nodes: 6, degrades: true, exchangePauseMs: neverMs })
  const { sim } = client
  const [first, ...others] = sim.replicasOf(key)
  const fallbacks = sim.nodes.filter((node) => !sim.replicasOf(key).includes(node))
  const write = (value: string): void => {
    const { context } = client.get(first!, key, { r: 1 })
    client.put(first!, key, value, { context })
  }
  kill(client, ...others)
  write('bob')
  write('jim')
  // The fallbacks have the old clock, and do not hand it over yet.
  kill(client, ...fallbacks)
  start(client, ...others)
  write('jon')
  write('joe')
  kill(client, ...others)
  first!.loseDisk()
  start(client, first!, ...fallbacks)
  sim.pass(5000)
  // At the default level, a resyncing replica never responds alone.
  client.put(first!, key, 'anne', { w: 'one' })
  start(client, ...others)
  sim.pass(60_000)
  const shown = client.values(first!, key, 'all')
  assert.ok(shown.includes('anne') && shown.includes('joe'), `${shown}`)
  assert.ok(!shown.includes('bob') && !shown.includes('jim') && !shown.includes('jon'), `${shown}`)
})

test('Regression: kv679 fallbacks, the other order. A primary that lost its disk loses no write (slow)', () => {
  const client = simCluster('fallback order', {
    nodes: 5,
    replicationFactor: 2,
    degrades: true,
    exchangePauseMs: neverMs,
  })
  const { sim } = client
  const [first, second] = sim.replicasOf(key)
  const [one, two, three] = sim.nodes.filter((node) => !sim.replicasOf(key).includes(node))
  const write = (at: SimNode, value: string): void => {
    const { context } = client.get(at, key, { r: 1 })
    client.put(at, key, value, { context })
  }
  kill(client, second!, two!, three!)
  write(first!, 'alice')
  kill(client, one!)
  start(client, two!)
  write(first!, 'bob')
  write(first!, 'charlie')
  kill(client, two!, first!)
  start(client, second!, three!)
  sim.pass(afterStartMs)
  write(second!, 'dave')
  // The first primary loses its disk, and receives the hint of the third fallback.
  first!.loseDisk()
  start(client, first!)
  sim.pass(10_000)
  start(client, one!)
  sim.pass(10_000)
  write(first!, 'emma')
  start(client, two!)
  sim.pass(30_000)
  const shown = client.values(first!, key, 'all')
  assert.ok(shown.includes('emma') && shown.includes('charlie'), `${shown}`)
  assert.ok(!shown.includes('alice') && !shown.includes('bob'), `${shown}`)
})

test('Regression: doomstone. An old tombstone from a fallback does not delete a new value (slow)', () => {
  const client = simCluster('doomstone', { nodes: 4, degrades: true })
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  const fallback = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  for (const value of ['bob', 'phil', 'pete']) client.put(first!, key, value, { w: 'all' })
  kill(client, second!, third!)
  client.delete(first!, key)
  assert.deepEqual(fallback.node.repair.hints.counts(), [[second!.nodeId, 1]], 'The fallback has it')
  kill(client, fallback)
  start(client, second!, third!)
  client.passHorizon()
  const isForgotten = (): boolean => [first!, second!, third!].every((node) => client.held(node, key) === undefined)
  assert.ok(client.recycleUntil(isForgotten), 'All primaries purge the tombstone')
  client.put(first!, key, 'jon')
  start(client, fallback)
  client.settle()
  assert.deepEqual(client.values(second!, key, 'all'), ['jon'])
  for (const node of [first!, second!, third!]) assert.equal(client.held(node, key), 'jon')
})

test('Regression: doomstone. An old tombstone from a crashed replica does not delete a new value (slow)', () => {
  const client = simCluster('crashed doomstone')
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  client.put(first!, key, 'bob', { w: 'all' })
  client.delete(first!, key, { w: 'all' })
  client.passHorizon()
  // From now on it misses what the others learn.
  third!.kill()
  sim.passUntilNoticed()
  assert.equal(
    client.recycleUntil(() => [first!, second!].every((node) => client.held(node, key) === undefined)),
    true,
  )
  client.put(first!, key, 'jon')
  assert.equal(client.held(second!, key), 'jon')
  start(client, third!)
  client.settle()
  for (const node of [first!, second!, third!]) assert.equal(client.held(node, key), 'jon')
})

test('Regression: a very late hint to a replica that lost its disk does not undo a delete (slow)', () => {
  const client = simCluster('late hint', { nodes: 4, degrades: true })
  const { sim } = client
  // The only fallback keeps the write for the first replica that is gone.
  const [first, third, second] = sim.replicasOf(key)
  const fallback = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  kill(client, second!, third!)
  client.put(first!, key, 'old')
  assert.deepEqual(fallback.node.repair.hints.counts(), [[third!.nodeId, 1]])
  kill(client, fallback)
  start(client, second!, third!)
  client.settle()
  assert.equal(client.held(third!, key), 'old')
  client.delete(first!, key, { w: 'all' })
  client.passHorizon()
  const isForgotten = (): boolean => [first!, second!, third!].every((node) => client.held(node, key) === undefined)
  assert.ok(client.recycleUntil(isForgotten), 'All replicas purge the tombstone')
  third!.kill()
  third!.loseDisk()
  sim.passUntilNoticed()
  // At first it reaches only the fallback, and no node that knows of the delete.
  for (const node of [first!, second!]) {
    sim.network.cut(node.name, third!.name)
    sim.network.cut(third!.name, node.name)
  }
  third!.start()
  fallback.start()
  sim.pass(30_000)
  assert.ok(
    !Buffer.from(sim.held(third!, key, undefined, true)).includes('old'),
    'The replica does not store the deleted value',
  )
  assert.equal(fallback.node.repair.hints.count, 1)
  sim.network.mend()
  client.settle()
  assert.deepEqual(client.values(third!, key, 'all'), [])
  assert.equal(client.held(third!, key), undefined)
  assert.equal(fallback.node.repair.hints.count, 0)
})

test('Regression: gc grace. Deletes hold although a replica was down for weeks (slow)', () => {
  const client = simCluster('away')
  const { sim } = client
  const keys = Array.from({ length: 20 }, (_, index) => `{tag}away${index}`)
  const [first, second, third] = sim.replicasOf(key)
  // The horizon keeps the tombstones of blind writes. Those of the other half depend on dots alone.
  const contextOf = (each: string) => (keys.indexOf(each) % 2 === 0 ? undefined : client.get(first!, each).context)
  for (const each of keys) client.put(first!, each, 'old', { w: 'all', context: contextOf(each) })
  client.settle()
  kill(client, third!)
  for (const each of keys) client.delete(first!, each, { context: contextOf(each) })
  // A month passes, hints grow too old, and memory is recycled many times.
  for (const { clock } of sim.nodes) clock.jumpEpoch(30 * 86_400_000)
  sim.pass(60_000)
  client.recycleUntil(() => false)
  for (const each of keys)
    assert.deepEqual(
      [client.held(first!, each), client.held(second!, each)],
      ['†', '†'],
      'The tombstone stays while one replica lacks it',
    )
  start(client, third!)
  assert.deepEqual(client.values(third!, keys[0]!), [])
  client.settle()
  for (const each of keys) {
    assert.deepEqual(client.values(third!, each, 'all'), [])
    assert.notEqual(client.held(third!, each), 'old')
  }
  client.passHorizon()
  const isForgotten = (): boolean =>
    keys.every((each) => sim.nodes.every((node) => client.held(node, each) === undefined))
  assert.ok(client.recycleUntil(isForgotten), 'Tombstones are purged once all replicas have them')
})

test('Regression: repair for ever. After many incarnations, replicas converge and repair stops (slow)', () => {
  const client = simCluster('incarnations', { durability: 'os' })
  const { sim } = client
  const keys = Array.from({ length: 24 }, (_, index) => `{tag${index % 3}}key${index}`)
  for (let round = 0; round < 24; round++) {
    const node = sim.nodes[round % 3]!
    for (const each of keys.slice(round % 4)) {
      const at = sim.random.pick(sim.nodes)
      if (sim.random.chance(1, 4)) client.delete(at, each)
      else client.put(at, each, `${round}`)
    }
    if (round % 6 === 5) node.loseDisk()
    else node.cutPower()
    sim.pass(sim.random.below(400))
    node.start()
    sim.passUntilNoticed()
  }
  client.settle()
  const before = sumOf(client, ({ repair }) => repair.exchanges.keysRepaired + repair.exchanges.differing)
  const ended = sumOf(client, ({ repair }) => repair.exchanges.ended)
  sim.pass(30_000)
  assert.ok(sumOf(client, ({ repair }) => repair.exchanges.ended) > ended + 50)
  assert.equal(
    sumOf(client, ({ repair }) => repair.exchanges.keysRepaired + repair.exchanges.differing),
    before,
    'No repairs',
  )
  for (const { node } of sim.nodes) {
    const states = node.repair.backlogs.repairStatus().map(({ state, equalAsOfMs }) => [state, equalAsOfMs! > 0])
    assert.ok(states.length >= 6 && states.every(([state, isProved]) => state === 'equal' && isProved))
  }
})

test('Regression: expiry. Clock skew does not bring expired values back or trigger repairs (slow)', () => {
  const client = simCluster('expiry')
  const { sim } = client
  const keys = Array.from({ length: 30 }, (_, index) => `{tag${index % 2}}ttl${index}`)
  // The clocks differ as much as goes unnoticed. One node restarts in between, and reads all data
  // again.
  for (const [index, { clock }] of sim.nodes.entries()) clock.jumpEpoch(index * 15_000)
  for (const each of keys) client.put(sim.nodes[0]!, each, 'short', { ttlMs: 5000, w: 'all' })
  client.settle()
  const repairsOf = (node: SimNode): number => node.node.repair.exchanges.keysRepaired
  const before = sim.nodes.map(repairsOf)
  sim.pass(40_000)
  sim.nodes[1]!.kill()
  sim.nodes[1]!.start()
  before[1] = 0
  sim.pass(200_000)
  for (const each of keys) assert.deepEqual(client.values(sim.nodes[1]!, each, 'all'), [])
  assert.deepEqual(sim.nodes.map(repairsOf), before, 'Purging causes no repair')
  const isForgotten = (): boolean =>
    keys.every((each) => sim.nodes.every((node) => client.held(node, each) === undefined))
  assert.ok(client.recycleUntil(isForgotten), 'All replicas purge a value that has expired on all nodes')
  client.settle()
  const after = sim.nodes.map(repairsOf)
  sim.pass(20_000)
  assert.deepEqual(sim.nodes.map(repairsOf), after)
  for (const each of keys) assert.deepEqual(client.values(sim.nodes[2]!, each, 'all'), [])
})

test('Regression: times to live that overflow. A large ttl expires neither early nor late (slow)', () => {
  const client = simCluster('overflow')
  const { sim } = client
  const taken: string[] = []
  for (const bits of [31, 32, 41, 48, 53]) {
    for (const ttlMs of [2 ** bits - 1, 2 ** bits, 2 ** bits + 1]) {
      const each = `{tag${taken.length % 4}}${ttlMs}`
      let said: string | undefined
      sim.nodes[1]!.act(({ router }) =>
        router.mutate(
          sim.bucket,
          { op: 'put', key: Buffer.from(each), value: Buffer.from(each), options: { ttlMs, w: 'all' } },
          (error) => {
            said = error?.code ?? 'taken'
          },
        ),
      )
      assert.ok(sim.passUntil(() => said !== undefined, 5000))
      assert.equal(said, ttlMs > Limits.ttlMsMax ? 'BAD_TTL' : 'taken', `${ttlMs} ms`)
      if (said === 'taken') taken.push(each)
      else assert.equal(client.held(sim.nodes[0]!, each), undefined)
    }
  }
  assert.ok(taken.length >= 6)
  sim.pass(60_000)
  client.settle()
  for (const each of taken) for (const node of sim.nodes) assert.deepEqual(client.values(node, each, 'all'), [each])
  // One day before and one day after a ttl of 2^31 ms ends.
  const ends = 2 ** 31
  for (const { clock } of sim.nodes) clock.jumpEpoch(ends - 86_400_000)
  assert.equal(taken.filter((each) => client.values(sim.nodes[2]!, each).length > 0).length, taken.length)
  for (const { clock } of sim.nodes) clock.jumpEpoch(2 * 86_400_000)
  const left = taken.filter((each) => client.values(sim.nodes[2]!, each).length > 0)
  assert.deepEqual(left, taken.slice(3), 'Only the values with the short expiry are gone')
})

/** Counts the hints in flight to a node. Returns the maximum in the first 100 ms and overall. */
function watchHintsTo(client: SimClient, target: SimNode): { first: number; all: number } {
  const { sim } = client
  const most = { first: 0, all: 0 }
  const underWay = new Set<string>()
  let beganMs = Number.POSITIVE_INFINITY
  tapData(sim, ({ from, to, entry, result }) => {
    if (entry?.has(RequestFlag.handoff) && to === target.name) {
      beganMs = Math.min(beganMs, sim.events.nowMs)
      underWay.add(`${from} ${entry.id}`)
      most.all = Math.max(most.all, underWay.size)
      if (sim.events.nowMs < beganMs + 100) most.first = most.all
    } else if (result !== undefined && from === target.name) underWay.delete(`${to} ${result.id}`)
    return true
  })
  return most
}

test('Regression: a repair run includes a node that has only just started (slow)', () => {
  const client = simCluster('repair at once', { exchangePauseMs: neverMs })
  const { sim } = client
  const keys = Array.from({ length: 60 }, (_, index) => `{tag${index % 30}}repair${index}`)
  for (const each of keys) client.put(sim.nodes[0]!, each, each, { w: 'all' })
  const [requested, , late] = sim.nodes
  kill(client, late!)
  start(client, late!)
  const nodes = sim.nodes.map(({ nodeId }) => nodeId)
  let reports = 0
  requested!.act(({ reports: reported }) =>
    reported.gather(nodes, { startsRepair: true }, ({ size }) => (reports = size)),
  )
  assert.ok(
    sim.passUntil(() => reports === nodes.length, 2000),
    'Every node sends a report',
  )
  assert.equal(late!.node.repair.replicaManager.hasScanned, false, 'The node has not checked its partitions yet')
  const isThrough = ({ repair }: SimNode['node']): boolean =>
    repair.replicaManager.hasScanned && repair.tracker.dirtyCount === 0
  assert.ok(sim.passUntil(() => sim.nodes.every(({ node }) => isThrough(node)), 60_000))
  for (const { name, node } of sim.nodes) {
    const statuses = node.repair.backlogs.repairStatus()
    assert.ok(statuses.length >= 30, name)
    assert.ok(
      statuses.every(({ state, equalAsOfMs = 0 }) => state === 'equal' && equalAsOfMs > 0),
      name,
    )
  }
})

test('Regression: hint storm. Hints are handed over slowly, and exchanges repair the rest (slow)', () => {
  const client = simCluster('storm', { hintBytesMax: 60_000, exchangePauseMs: neverMs })
  const { sim } = client
  const keys = Array.from({ length: 400 }, (_, index) => `{tag${index % 8}}storm${index}`)
  const sleeper = sim.nodes[2]!
  kill(client, sleeper)
  for (const each of keys) client.put(sim.nodes[0]!, each, each)
  const kept = sumOf(client, ({ repair }) => repair.hints.count)
  const dropped = sumOf(client, ({ repair }) => repair.hints.counters.droppedFull)
  assert.ok(kept > 50 && dropped > 50, `${kept} kept, ${dropped} dropped`)
  assert.ok(sumOf(client, ({ repair }) => repair.hints.bytes) <= 2 * 60_000)
  assert.ok(sumOf(client, ({ repair }) => repair.tracker.dirtyCount) > 0)
  const dirty = sim.nodes[0]!.node.repair.backlogs.repairStatus().filter(({ peer }) => peer === sleeper.nodeId)
  assert.ok(dirty.some(({ state }) => state === 'dirty'))
  const most = watchHintsTo(client, sleeper)
  start(client, sleeper)
  sim.pass(20_000)
  assert.ok(most.first >= 1 && most.first <= 24, `${most.first} hints at a time at first`)
  assert.ok(most.all <= 64, `${most.all} hints at a time`)
  assert.equal(
    sumOf(client, ({ repair }) => repair.hints.count),
    0,
  )
  assert.equal(
    sumOf(client, ({ repair }) => repair.tracker.dirtyCount),
    0,
    'Dirty partitions were compared',
  )
  for (const each of keys) assert.equal(client.held(sleeper, each), each)
})

test('Regression: hints of a holder that was restarted reach their target (slow)', () => {
  const client = simCluster('holder', { nodes: 5, degrades: true, exchangePauseMs: neverMs })
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  kill(client, second!, third!)
  client.put(first!, key, 'value')
  const holders = sim.nodes.filter((node) => node.isUp && node.node.repair.hints.count > 0)
  assert.ok(holders.length >= 2)
  for (const holder of holders) holder.cutPower()
  if (first!.isUp) first!.kill()
  sim.pass(1000)
  for (const holder of holders) if (!holder.isUp) holder.start()
  start(client, second!, third!)
  sim.pass(20_000)
  for (const node of [second!, third!]) assert.equal(client.held(node, key), 'value')
  assert.equal(
    sumOf(client, ({ repair }) => repair.hints.count),
    0,
  )
})

test('Regression: a replica that lost its disk does not spread deletes (slow)', () => {
  const client = simCluster('emptiness')
  const { sim } = client
  const keys = Array.from({ length: 60 }, (_, index) => `{tag${index % 3}}key${index}`)
  for (const each of keys) client.put(sim.nodes[0]!, each, each, { w: 'all' })
  client.settle()
  for (let round = 0; round < 3; round++) {
    const node = sim.nodes[round]!
    node.loseDisk()
    node.start()
    sim.pass(300)
    client.settle()
    for (const each of keys) for (const other of sim.nodes) assert.equal(client.held(other, each), each)
  }
})

test('Regression: flipped bits. A replica with damaged tables reports them until it is repaired (slow)', () => {
  const keys = Array.from({ length: 400 }, (_, index) => `{tag${index % 4}}key${index}`)
  const client = simCluster('flipped bits', { keys })
  const { sim } = client
  const [first, second, bad] = sim.nodes
  for (const each of keys) client.put(first!, each, each.padEnd(100), { w: 'all' })
  sim.pass(5000)
  bad!.kill()
  const tables = bad!.disk.paths().filter((path) => path.endsWith('.sst'))
  assert.ok(tables.length > 0)
  for (const path of tables) {
    const { length } = bad!.disk.contentsOf(path)
    for (let offset = 100; offset < length; offset += 2000) bad!.disk.flipBit(path, offset, offset % 8)
  }
  const saidOf = (each: string): string => {
    let said: string | undefined
    bad!.act(({ replicas }) =>
      replicas.own.read(
        { bucketId: 1, key: Buffer.from(each) },
        { purpose: 'client', timeoutMs: 1000 },
        (error, held) => {
          said = error?.code ?? Buffer.from(held!.set).toString('latin1')
        },
      ),
    )
    assert.ok(sim.passUntil(() => said !== undefined, 5000))
    if (said === 'RESYNCING') said = 'TABLE_CORRUPT'
    assert.ok(said === 'TABLE_CORRUPT' || said!.includes(each), 'A damaged replica never reports a key as missing')
    return said!
  }
  bad!.start()
  const refused = keys.filter((each) => saidOf(each) === 'TABLE_CORRUPT').length
  assert.ok(refused > 0, 'A read hits the damage')
  sim.passUntilNoticed()
  sim.pass(60_000)
  for (const each of keys) {
    for (const node of [first!, second!]) assert.equal(client.held(node, each)?.trim(), each, node.name)
    assert.deepEqual(client.values(first!, each), [each.padEnd(100)])
    assert.notEqual(saidOf(each), 'TABLE_CORRUPT', `${each} is back`)
  }
})

test('Regression: repair for ever. After members came and went, replicas converge and repair stops (slow)', () => {
  const keys = Array.from({ length: 12 }, (_, index) => `{tag${index % 3}}key${index}`)
  const client = simCluster('comings and goings', { nodes: 4, members: 3, keys })
  const { sim } = client
  const write = (value: string): void => {
    const members = sim.nodes.filter(({ name }) => sim.memberNames.includes(name))
    for (const each of keys) client.put(sim.random.pick(members), each, value)
  }
  for (const [index, change] of [() => sim.join('n3'), () => sim.leave('n0')].entries()) {
    write(`${index}`)
    const { epoch } = sim.topology
    change()
    assert.ok(
      sim.passUntil(() => sim.topology.epoch > epoch && sim.isAtRest, 600_000),
      sim.explain(),
    )
  }
  write('last')
  client.settle()
  const work = (): number => sumOf(client, ({ repair }) => repair.exchanges.keysRepaired + repair.exchanges.differing)
  const before = work()
  sim.pass(20_000)
  assert.equal(work(), before, 'No repairs')
  for (const each of keys) for (const node of sim.replicasOf(each)) assert.equal(client.held(node, each), 'last')
})

test('Regression: the last remaining replica discards tombstones and expired values (slow)', () => {
  const client = simCluster('left alone', { nodes: 2 })
  const { sim } = client
  client.put(sim.nodes[0]!, key, 'early', { w: 'all' })
  client.settle()
  sim.leave('n1')
  assert.ok(sim.passUntil(() => sim.isAtRest && sim.memberNames.length === 1, 600_000))
  const [only] = sim.nodes
  client.put(only!, '{tag}ttl', 'short', { ttlMs: 5000 })
  client.delete(only!, key)
  sim.pass(300_000)
  const isForgotten = (): boolean => [key, '{tag}ttl'].every((each) => client.held(only!, each) === undefined)
  assert.ok(client.recycleUntil(isForgotten))
})

test('Regression: clock set back. The last write wins over an older one that arrives late (slow)', () => {
  const client = simCluster('clock set back', { nodes: 4, degrades: true, conflict: 'lww' })
  const { sim } = client
  const [first, second, third] = sim.replicasOf(key)
  const fallback = sim.nodes.find((node) => !sim.replicasOf(key).includes(node))!
  kill(client, first!, second!)
  client.put(third!, key, 'late')
  assert.notEqual(fallback.node.repair.hints.count, 0)
  // Now only the fallback has the value.
  kill(client, fallback, third!)
  third!.loseDisk()
  start(client, first!, second!, third!)
  sim.pass(afterStartMs)
  client.put(first!, key, 'old', { w: 'all' })
  client.delete(first!, key, { w: 'all' })
  client.passHorizon()
  const isForgotten = (): boolean => [first!, second!, third!].every((node) => client.held(node, key) === undefined)
  assert.ok(client.recycleUntil(isForgotten), 'All replicas purge the tombstone')
  // All clocks are set back, so that no node considers its own clock wrong.
  for (const { clock } of sim.nodes) clock.jumpEpoch(-3_600_000)
  kill(client, first!)
  start(client, first!)
  client.put(first!, key, 'new', { w: 'all' })
  start(client, fallback)
  client.settle()
  assert.equal(fallback.node.repair.hints.count, 0, 'The late hint was delivered')
  for (const node of [first!, second!, third!]) assert.equal(client.held(node, key), 'new')
})
