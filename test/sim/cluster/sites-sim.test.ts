/** Tests clusters in several sites, with round trips of 80 ms between them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dataBodyStart } from '../../../src/cluster/replica/peer-network.ts'
import { changeHome, changeMembers, forceRemove } from '../../../src/cluster/topology/transitions.ts'
import { ThreadLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { ReceivedPacket } from '../../../src/engine/frames/packet.ts'
import { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { toBytes } from '../../support/bytes.ts'
import { cases, seed as firstSeed } from '../../tier.ts'
import { ClusterSim, type ClusterSimOptions } from './cluster-sim.ts'
import { tapData } from './message-tap.ts'
import { profileOf } from './profile.ts'
import { sitesPrefix } from './profiles/sites-profile.ts'
import { fillDisk, requestChange, SimClient } from './sim-client.ts'
import type { SimNode } from './sim-node.ts'

/** Disables routine exchanges. */
const neverMs = 1e9
const roundTripMs = 80
const keys = Array.from({ length: 30 }, (_, index) => `{tag${index % 5}}key${index}`)

type Sites = { sim: ClusterSim; client: SimClient; east: readonly SimNode[]; west: readonly SimNode[] }

function inSites(seed: string, sites = [3, 3], options: Partial<ClusterSimOptions> = {}): Sites {
  const nodes = sites.reduce((sum, size) => sum + size, 0)
  const sim = new ClusterSim({
    seed,
    nodes,
    sites,
    operations: 0,
    faults: [],
    keys,
    exchangePauseMs: neverMs,
    ...options,
  })
  const client = new SimClient(sim).start()
  sim.pass(3000)
  return { sim, client, east: sim.sites.nodesIn('east'), west: sim.sites.nodesIn('west') }
}

function roundTripsOf(sim: ClusterSim, request: () => unknown): number {
  const beganMs = sim.events.nowMs
  request()
  return Math.floor((sim.events.nowMs - beganMs) / roundTripMs)
}

/** Counts the records that arrive in another site from now on. */
function countCrossings({ network, sites }: ClusterSim): { count: number } {
  const { deliver } = network
  const crossings = { count: 0 }
  const packet = new ReceivedPacket()
  network.deliver = (from, to, bytes) => {
    if (sites.of(from) !== sites.of(to) && packet.load(bytes, dataBodyStart)) {
      for (let frame = packet.next(); frame !== undefined; frame = packet.next())
        if (frame instanceof RequestFrame && frame.kind === FrameKind.replicate) crossings.count++
    }
    deliver(from, to, bytes)
  }
  return crossings
}

const lagOf = (nodes: readonly SimNode[]): number =>
  Math.max(
    ...nodes.filter(({ isUp }) => isUp).flatMap(({ node }) => node.repair.siteLags.list().map(({ lagMs }) => lagMs)),
  )

function passUntilAtRest(sim: ClusterSim, meanwhile: () => void): void {
  for (let rounds = 0; rounds < 4 || !sim.isAtRest; rounds++) {
    assert.ok(rounds < 5000, sim.explain())
    meanwhile()
    sim.pass(200)
  }
}

test('Local levels need no round trip to the other site, and each and all need one (slow)', () => {
  const { sim, client, east, west } = inSites('levels')
  for (const at of [east[0]!, west[1]!]) {
    for (const level of ['one', 'prefer-quorum', 'quorum', 3, 'each', 'all'] as const) {
      const key = `${at.name} ${level}`
      const trips = [() => client.put(at, key, 'x', { w: level }), () => client.get(at, key, { r: level })]
      const expected = level === 'each' || level === 'all' ? 1 : 0
      assert.deepEqual(
        trips.map((request) => roundTripsOf(sim, request)),
        [expected, expected],
        key,
      )
    }
  }
  const receipts = (['quorum', 'each', 'all'] as const).map((r) => client.get(east[0]!, 'absent', { r }).receipt)
  assert.deepEqual(receipts.map(({ acks, replicas }) => `${acks} of ${replicas}`).with(1, 'each'), [
    '2 of 3',
    'each',
    '6 of 6',
  ])
  assert.ok(receipts[1]!.acks >= 4 && receipts[1]!.replicas === 6)
})

test('A delete at each removes the write of its context, which has not left the other site', () => {
  const { client, east, west } = inSites('not yet crossed', [3, 3], { conflict: 'siblings' })
  const { context: none } = client.get(east[0]!, 'key')
  client.put(east[0]!, 'key', 'sibling', { context: none, w: 'all' })
  const { context } = client.put(east[0]!, 'key', 'own', { context: none })
  client.delete(west[0]!, 'key', { context, w: 'each' })
  assert.deepEqual(client.values(east[0]!, 'key', 'all'), ['sibling'])
})

test('A write crosses to each other site once, and reaches all its replicas (slow)', () => {
  const { sim, client, east } = inSites('once', [4, 3, 3])
  const crossings = countCrossings(sim)
  for (const [index, key] of keys.entries()) client.put(east[index % 4]!, key, 'value')
  assert.ok(lagOf(east) < roundTripMs + 20)
  sim.pass(500)
  assert.deepEqual([crossings.count, lagOf(sim.nodes)], [2 * keys.length, 0])
  for (const key of keys) for (const node of sim.replicasOf(key)) assert.equal(client.held(node, key), 'value')
})

for (const [how, hintBytesMax] of [
  ['hints', undefined],
  ['exchanges if the hints overflow', 1300],
] as const) {
  test(`Both sites go on during a cut, report its lag, and catch up by ${how} (slow)`, () => {
    const { sim, client, east, west } = inSites(how, [4, 3], hintBytesMax === undefined ? {} : { hintBytesMax })
    const contexts = keys.map((key) => client.put(east[0]!, key, 'common', { w: 'all' }).context)
    sim.sites.cutOff('west')
    for (const [index, key] of keys.entries()) {
      for (const [value, nodes] of [
        ['east', east],
        ['west', west],
      ] as const) {
        const put = () => client.put(nodes[index % nodes.length]!, key, value, { context: contexts[index] })
        assert.equal(roundTripsOf(sim, put), 0)
      }
    }
    sim.pass(60_000)
    for (const nodes of [east, west]) assert.ok(Math.abs(lagOf(nodes) - 60_000) < 3000, `The lag is ${lagOf(nodes)} ms`)
    const { error } = client.attempt(east[0]!, 'other', 'x', { w: 'each' })
    assert.deepEqual([error?.code, error?.outcome, error?.extra?.['site']], ['QUORUM_NOT_MET', 'none', 'west'])
    const crossings = countCrossings(sim)
    let mayCompare = hintBytesMax === undefined
    tapData(sim, ({ type }) => mayCompare || type !== 'summarize')
    sim.network.mend()
    if (!mayCompare) {
      sim.pass(20_000)
      assert.ok(lagOf(east) > 75_000, `Only the hints have arrived, but the lag is ${lagOf(east)} ms`)
      mayCompare = true
    }
    assert.ok(sim.passUntil(() => lagOf(sim.nodes) === 0, 60_000))
    // A lag of 0 promises that every local quorum has the writes.
    for (const key of keys)
      for (const at of [east[0]!, west[2]!]) assert.deepEqual(client.values(at, key), ['east', 'west'])
    if (hintBytesMax === undefined) assert.equal(crossings.count, 2 * keys.length)
  })
}

test('Writes that a crash of a whole site kept from crossing count as lag, and arrive (slow)', () => {
  const { sim, client, east, west } = inSites('crash')
  sim.sites.cutOff('west')
  client.put(east[0]!, 'key', 'value')
  for (const node of east) node.kill()
  for (const node of east) node.start()
  sim.pass(20_000)
  assert.ok(lagOf(east) > 15_000)
  sim.network.mend()
  assert.ok(sim.passUntil(() => lagOf(east) === 0, 60_000))
  assert.deepEqual(client.values(west[0]!, 'key'), ['value'])
})

test('A link that is too slow for the writes turns them into hints, and fails none (nightly)', () => {
  const { sim, client, east, west } = inSites('slow link', [3, 3], { linkMs: 600 })
  const count = 6000
  for (let first = 0; first < count; first += 500) {
    const attempts = Array.from({ length: 500 }, (_, index) => client.begin(east[0]!, `{tag}${first + index}`, 'x'))
    // This is less than a round trip. The simulated shards are small, and stall while they flush.
    assert.ok(sim.passUntil(() => attempts.every(({ isDone }) => isDone), 1000))
    assert.ok(attempts.every(({ error }) => error === undefined))
  }
  assert.ok(east[0]!.node.repair.hints.counts().some(([target]) => target === 'site:west'))
  assert.ok(sim.passUntil(() => lagOf(east) === 0, 300_000))
  for (let index = 0; index < count; index += 97) assert.deepEqual(client.values(west[0]!, `{tag}${index}`), ['x'])
})

test('A replica that lost its disk resyncs within its site while the other is cut off (slow)', () => {
  const { sim, client, east } = inSites('resync', [3, 3], { exchangePauseMs: 100 })
  client.put(east[0]!, 'key', 'value', { w: 'all' })
  sim.sites.cutOff('west')
  east[0]!.kill()
  east[0]!.loseDisk()
  east[0]!.start()
  sim.pass(15_000)
  assert.deepEqual(client.values(east[0]!, 'key', 3), ['value'])
})

test('A strong write takes no round trip at home and one from elsewhere, and only the home goes on during a cut (slow)', () => {
  const { sim, client, east, west } = inSites('home', [3, 3], { consistency: 'strong' })
  client.put(east[0]!, 'key', 'first')
  const trips = [...east, ...west].map((at) => roundTripsOf(sim, () => client.put(at, 'key', at.name)))
  assert.deepEqual(trips, [0, 0, 0, 1, 1, 1])
  sim.pass(500)
  sim.sites.cutOff('west')
  sim.pass(5000)
  client.put(east[1]!, 'key', 'during')
  const { error } = client.attempt(west[0]!, 'key', 'refused')
  assert.deepEqual([error?.code, error?.outcome, error?.extra?.['site']], ['QUORUM_NOT_MET', 'none', 'east'])
  assert.deepEqual(client.values(west[0]!, 'key', 'one'), [west[2]!.name])
})

test('Strong buckets that span three sites survive the loss of any (slow)', () => {
  for (const lost of ['east', 'west', 'north']) {
    const { sim, client } = inSites(lost, [3, 3, 1], { consistency: 'strong', spans: true })
    const [at] = sim.sites.nodesIn(lost)
    for (const key of keys.slice(0, 5)) client.put(at!, key, 'acknowledged')
    for (const node of sim.sites.nodesIn(lost)) node.kill()
    const survivor = sim.nodes.find(({ isUp }) => isUp)!
    for (const key of keys.slice(0, 5)) assert.deepEqual(client.values(survivor, key), ['acknowledged'])
    client.put(survivor, 'key', 'later')
  }
})

test('A leader is not displaced because the link to it is slow', () => {
  const { sim, client } = inSites('far leader', [2, 2, 1], { consistency: 'strong', spans: true, linkMs: 150 })
  const partition = partitionOfKey(toBytes('key'))
  const [leader] = sim.replicasOf('key') as [SimNode]
  client.put(leader, 'key', 'first')
  const term = leader.node.promisedTerms.of(partition)
  for (const at of sim.nodes) client.put(at, 'key', at.name)
  assert.equal(leader.node.promisedTerms.of(partition), term)
})

test('The home moves without a failed request, also with writes that have not crossed yet (slow)', () => {
  const { sim, client, east, west } = inSites('move', [3, 3], { consistency: 'strong', hintBytesMax: 1 })
  // Neither relays nor hints bring these writes to the new home.
  const { send } = east[0]!.node.coordinator.siteLinks
  for (const { node } of east) node.coordinator.siteLinks.send = () => {}
  for (const key of keys) client.put(east[0]!, key, 'old home')
  for (const { node } of east) node.coordinator.siteLinks.send = send
  requestChange(west[0]!, (before) => changeHome(before, 'west', false))
  let count = 0
  passUntilAtRest(sim, () => {
    client.put(sim.nodes[count % 6]!, 'counter', String(++count))
    assert.deepEqual(client.values(sim.nodes[(count + 2) % 6]!, 'counter'), [String(count)])
  })
  sim.sites.cutOff('east')
  sim.pass(5000)
  for (const key of keys) assert.deepEqual(client.values(west[0]!, key), ['old home'])
})

test('A site is added and removed under writes, and takes none with it (nightly)', () => {
  const { sim, client, east, west } = inSites('add and remove', [3, 3], { members: 3 })
  for (const key of keys) client.put(east[0]!, key, 'early')
  sim.changeMembers(west.map(({ name }) => ({ type: 'join', ...sim.joiner(name) })))
  sim.pass(1000)
  let count = 0
  const writeAtWest = (): void => {
    if (!sim.topology.members.some(({ site, state }) => site === 'west' && state !== 'leaving')) return
    client.put(west[count % 3]!, 'counter', String(++count))
    assert.deepEqual(client.values(west[count % 3]!, 'counter'), [String(count)])
  }
  passUntilAtRest(sim, writeAtWest)
  for (const key of keys) for (const node of west) assert.equal(client.held(node, key), 'early')
  for (const { node } of west) node.coordinator.siteLinks.send = () => {}
  writeAtWest()
  requestChange(east[0]!, (before) =>
    changeMembers(
      before,
      west.map(({ nodeId }) => ({ type: 'leave', nodeId })),
    ),
  )
  passUntilAtRest(sim, () => {})
  assert.deepEqual([sim.memberNames.length, client.values(east[0]!, 'counter')], [3, [String(count)]])
})

test('After a lost home was removed by force, the other site serves the strong buckets (slow)', () => {
  const { sim, client, east, west } = inSites('lost home', [3, 3], { consistency: 'strong' })
  client.put(east[0]!, 'key', 'crossed')
  sim.pass(500)
  for (const node of east) node.kill()
  const lost = east.map(({ nodeId }) => nodeId)
  west[0]!.act(({ topologyLog }) =>
    topologyLog.force(
      (before) => forceRemove(before, ...lost),
      () => {},
    ),
  )
  sim.pass(5000)
  assert.deepEqual([sim.topology.home, sim.isAtRest, client.values(west[1]!, 'key')], ['west', true, ['crossed']])
  client.put(west[2]!, 'key', 'later')
})

function checkSeeds(first: number, count: number): void {
  for (let number = first; number < first + count; number++) {
    const sim = new ClusterSim(profileOf(sitesPrefix + number, 100))
    assert.deepEqual(sim.run().violations, [], `npm run sim -- --seed ${sitesPrefix}${number} --ops 100`)
    sim.dispose()
  }
}

test('Random runs with sites break no guarantee', () => checkSeeds(firstSeed, cases(4)))

test('Further random runs with sites break no guarantee (slow)', () => checkSeeds(firstSeed + cases(4), cases(24)))

test('A home that lost all its disks does not end its resync while the other site is cut off (nightly)', () => {
  const { sim, client, east } = inSites('empty home', [3, 3], { consistency: 'strong', exchangePauseMs: 100 })
  client.put(east[0]!, 'key', 'old')
  sim.pass(2000)
  for (const node of east) node.kill()
  for (const node of east) node.loseDisk()
  for (const node of east) node.start()
  assert.ok(sim.passUntil(() => east.every(({ node }) => node.topology !== undefined), 20_000))
  sim.sites.cutOff('west')
  sim.pass(15_000)
  assert.ok(client.attempt(east[0]!, 'key', 'new', { ifNoneMatch: '*' }).error, 'The key does not look absent')
  sim.network.mend()
  sim.pass(20_000)
  assert.deepEqual(client.values(east[0]!, 'key', 'quorum'), ['old'])
})

test('A site catches up through another relay if one has a full disk (slow)', () => {
  const { sim, client, east, west } = inSites('full relay')
  const many = east.flatMap((at) => Array.from({ length: 100 }, (_, index) => ({ at, key: `{t}${at.name} ${index}` })))
  sim.sites.cutOff('west')
  sim.pass(4000)
  for (const { at, key } of many) client.begin(at, key, 'value')
  sim.pass(500)
  fillDisk(west[0]!)
  sim.network.mend()
  assert.ok(sim.passUntil(() => many.every(({ key }) => client.held(west[1]!, key) === 'value'), 8000))
})

test('A cut shows as lag if the strong buckets span sites (slow)', () => {
  const { sim, client, east } = inSites('spanning lag', [3, 3, 1], { consistency: 'strong', spans: true })
  sim.sites.cutOff('west')
  sim.pass(4000)
  client.put(east[0]!, 'key', 'value')
  sim.pass(5000)
  assert.ok(lagOf(east) > 4000)
})

const losses: Record<string, (sites: Sites) => void> = {
  'the node that took it dies': ({ sim, client, east }) => {
    sim.sites.cutOff('west')
    client.put(east[0]!, 'key', 'value')
    east[0]!.kill()
  },
  'its relay dies, which was the only replica there': ({ sim, client, east, west }) => {
    for (const node of west.slice(1)) node.kill()
    sim.pass(5000)
    client.put(east[0]!, 'key', 'value')
    sim.pass(1000)
    west[0]!.kill()
  },
}
for (const [when, lose] of Object.entries(losses)) {
  test(`A write counts as lag, and reaches the other site, if ${when} (slow)`, () => {
    const sites = inSites(when)
    const { sim, client, east, west } = sites
    lose(sites)
    sim.pass(5000)
    assert.ok(lagOf(east) > 2000)
    sim.network.mend()
    for (const node of west.slice(1)) if (!node.isUp) node.start()
    assert.ok(sim.passUntil(() => lagOf(east) === 0, 20_000))
    assert.deepEqual(client.values(west[1]!, 'key', 'quorum'), ['value'])
  })
}

test('A write counts as lag, and reaches the other site, if the node that took it leaves (nightly)', () => {
  const { sim, client, east, west } = inSites('leaver', [4, 3])
  const [first, leaver] = [east[0]!, east[3]!]
  sim.sites.cutOff('west')
  sim.pass(4000)
  for (const key of keys) client.put(leaver, key, 'value')
  requestChange(first, (before) => changeMembers(before, [{ type: 'leave', nodeId: leaver.nodeId }]))
  assert.ok(sim.passUntil(() => first.node.topology!.members.length === 6, 400_000))
  sim.pass(2000)
  assert.ok(lagOf([first]) > 1000)
  sim.network.mend()
  assert.ok(sim.passUntil(() => lagOf(east.slice(0, 3)) === 0, 30_000))
  for (const key of keys) assert.deepEqual(client.values(west[0]!, key, 'quorum'), ['value'])
})

test('Writes that wait for a cut link leave room for local ones (nightly)', () => {
  const { sim, client, east } = inSites('room')
  sim.sites.cutOff('west')
  for (let index = 0; index < ThreadLimits.pendingRequestsMax + 500; index++) {
    client.begin(east[0]!, `{t}${index}`, 'value', { w: 'each' })
    if (index % 500 === 0) sim.pass(20)
  }
  client.put(east[0]!, 'local', 'value')
})
