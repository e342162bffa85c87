import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type NodeUnderTest, networkSuite } from '../../conformance/network-suite.ts'
import { EventQueue } from './event-queue.ts'
import { cutsOf, partitionShapes } from './faults/partition-shapes.ts'
import { bytesQueuedMax, SimNetwork } from './sim-network.ts'

type Arrival = { readonly atMs: number; readonly text: string }

function sendAll(network: SimNetwork, events: EventQueue, count: number): Arrival[] {
  const arrived: Arrival[] = []
  network.deliver = (_from, _to, bytes) =>
    arrived.push({ atMs: events.nowMs, text: Buffer.from(bytes).toString('latin1') })
  for (let index = 0; index < count; index++) network.send('a', 'b', Buffer.from(`message ${index}`))
  while (events.step(Number.POSITIVE_INFINITY));
  return arrived
}

function fixture(): { readonly network: SimNetwork; readonly events: EventQueue } {
  const events = new EventQueue()
  return { events, network: new SimNetwork(events, new SeededRandom('network')) }
}

networkSuite('SimNetwork', async () => {
  const { network, events } = fixture()
  const names = ['a', 'b', 'c'] as const
  const down = new Set<string>()
  const come = new Map(names.map((name) => [name as string, [] as { from: string; bytes: Uint8Array }[]]))
  network.deliver = (from, to, bytes) => {
    if (!down.has(to)) come.get(to)?.push({ from, bytes })
  }
  const nodeOf = (name: string): NodeUnderTest => ({
    address: name,
    network: { send: (to, bytes) => network.send(name, to, bytes) },
    take: () => come.get(name)!.splice(0),
  })
  return {
    nodes: [nodeOf('a'), nodeOf('b'), nodeOf('c')],
    until: async (what, holds) => {
      const byMs = events.nowMs + 20_000
      while (!holds()) {
        if (!events.step(byMs)) events.after(1, () => {})
        assert.ok(events.nowMs < byMs, `In time: ${what}`)
      }
    },
    takeDown: async (node) => void down.add(names[node]!),
    bringUp: async (node) => void down.delete(names[node]!),
    tooManyBytes: 2 * bytesQueuedMax,
  }
})

test('SimNetwork: checksums reject messages with flipped bits, and all others arrive intact', () => {
  const { network, events } = fixture()
  network.faults.flipOneIn = 3
  const arrived = sendAll(network, events, 3000)
  assert.ok(network.flipped > 800 && network.flipped < 1200, `${network.flipped} were flipped`)
  assert.equal(network.refused, network.flipped)
  assert.equal(arrived.length, 3000 - network.refused)
  for (const { text } of arrived) assert.match(text, /^message [0-9]+$/)
})

test('SimNetwork: messages are lost, duplicated and reordered independently', () => {
  const lossy = fixture()
  lossy.network.faults.lossOneIn = 2
  const left = sendAll(lossy.network, lossy.events, 2000).length
  assert.equal(left, 2000 - lossy.network.lost)
  assert.ok(left > 850 && left < 1150, `${left} arrived`)

  const repeating = fixture()
  repeating.network.faults.repeatOneIn = 2
  const all = sendAll(repeating.network, repeating.events, 2000)
  assert.equal(all.length, 2000 + repeating.network.repeated)
  assert.ok(repeating.network.repeated > 850)
  assert.equal(new Set(all.map(({ text }) => text)).size, 2000)

  const late = fixture()
  late.network.faults.delayMsMax = 50
  const order = sendAll(late.network, late.events, 100).map(({ text }) => Number(text.split(' ')[1]))
  assert.equal(order.length, 100)
  assert.notDeepEqual(
    order,
    [...order].sort((a, b) => a - b),
  )
})

test('SimNetwork: a cut blocks one direction of a link, and a clog delays its messages', () => {
  const { network, events } = fixture()
  network.cut('a', 'b')
  assert.deepEqual(sendAll(network, events, 10), [])
  assert.ok(!network.isCut('b', 'a'))
  network.mend()
  network.clog('a', 'b', 500)
  const arrived = sendAll(network, events, 10)
  assert.equal(arrived.length, 10)
  for (const { atMs } of arrived) assert.ok(atMs >= 500)
})

test('Shapes of partitions: each shape cuts the links between five nodes that its name suggests', () => {
  const names = ['a', 'b', 'c', 'd', 'e']
  for (const shape of partitionShapes) {
    if (shape === 'mend') continue
    const cuts = new Set(cutsOf(shape, names).map(([from, to]) => `${from}${to}`))
    const hears = (from: string, to: string): boolean => from !== to && !cuts.has(`${from}${to}`)
    const reached = (from: string): string[] => names.filter((to) => hears(from, to) && hears(to, from))
    assert.ok(cuts.size > 0 && cuts.size < 20, shape)
    for (const cut of cuts) assert.notEqual(cut[0], cut[1], shape)
    if (shape === 'halves') assert.deepEqual([reached('a'), reached('c')], [['b'], ['d', 'e']])
    if (shape === 'one') assert.deepEqual([reached('a'), reached('b')], [[], ['c', 'd', 'e']])
    if (shape === 'bridge') assert.deepEqual([reached('e').length, reached('a')], [4, ['b', 'e']])
    if (shape === 'majorities') {
      const majorities = names.map((name) => [name, ...reached(name)].sort().join(''))
      assert.ok(majorities.every((majority) => majority.length === 3))
      assert.equal(new Set(majorities).size, 5)
    }
    if (shape === 'deaf') assert.ok(names.slice(1).every((name) => hears('a', name) && !hears(name, 'a')))
    if (shape === 'mute') assert.ok(names.slice(1).every((name) => hears(name, 'a') && !hears('a', name)))
    if (shape === 'oneWay') assert.ok(hears('c', 'a') && !hears('a', 'c'))
  }
})
