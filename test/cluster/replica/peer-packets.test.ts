import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { notLeader } from '../../../src/buckets/strong/promised-terms.ts'
import type { CallError } from '../../../src/cluster/replica/peer-calls.ts'
import { PeerPackets } from '../../../src/cluster/replica/peer-packets.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { handlerOf } from '../../../src/engine/frames/operation.ts'
import { ReceivedPacket } from '../../../src/engine/frames/packet.ts'
import { RequestFlag, type RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { framesIn } from '../../sim/cluster/packets.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { toBytes } from '../../support/bytes.ts'
import { type EntryFields, entryOf } from '../../support/engine/request-frames.ts'

const ack = new ResponseFrame().create(0, 0)

class Fixture {
  readonly clock = new SimClock()
  epoch = 1
  /** The send queues refuse longer messages. */
  freeBytes = Number.POSITIVE_INFINITY
  readonly sent: {
    readonly node: string
    readonly packet: ReceivedPacket
    readonly frames: (RequestFrame | ResponseFrame)[]
  }[] = []
  /** 'ack', or the reason and the outcome of a failure. */
  readonly results: string[] = []
  readonly learned: number[][] = []
  readonly latencies: number[] = []
  readonly #deferred: (() => void)[] = []
  #keys = 0
  readonly packets = new PeerPackets({
    clock: this.clock,
    random: new SeededRandom('packets'),
    epoch: () => this.epoch,
    replicaPlans: { minEpochOf: (partition) => partition },
    promisedTerms: { learn: (...term) => this.learned.push(term) },
    recordLatency: (latencyMs) => this.latencies.push(latencyMs),
    stragglers: { estimateFor: () => undefined },
    defer: (run) => this.#deferred.push(run),
    send: (node, bytes) => {
      const packet = new ReceivedPacket()
      assert.ok(packet.load(bytes))
      return bytes.length <= this.freeBytes && this.sent.push({ node, packet, frames: framesIn(bytes) }) > 0
    },
  })

  /** Submits an entry with a new key and a timeout of 100 ms. */
  submit(node: string, kind: number = FrameKind.replicate, fields: EntryFields = {}, bodyBytes = 0): this {
    const deadline = this.clock.monotonicMs() + 100
    const entry = entryOf(kind, toBytes(`key${this.#keys++}`), new Uint8Array(bodyBytes), { deadline, ...fields })
    const handler = handlerOf((result) =>
      this.results.push(result instanceof ResponseFrame ? 'ack' : `${(result as CallError).reason} ${result.outcome}`),
    )
    this.packets.submit(node, entry, handler, 0)
    entry.u8.fill(0xdd)
    return this
  }

  endTurn(): this {
    while (this.#deferred.length > 0) this.#deferred.shift()!()
    return this
  }

  /** The node and the number of frames of each message. */
  get sizes(): string[] {
    return this.sent.map(({ node, frames }) => `${node} ${frames.length}`)
  }

  /** Responds to an entry of the first message. */
  respond(from: string, index = 0, result = ack): void {
    result.id = this.sent[0]!.frames[index]!.id
    this.packets.receive(from, result)
  }
}

test('PeerPackets sends one message for each peer and turn, whatever the buckets, partitions and kinds', () => {
  const fixture = new Fixture()
  for (let index = 0; index < 100; index++) {
    const kind = index % 3 === 0 ? FrameKind.read : FrameKind.replicate
    fixture.submit(index % 2 === 0 ? 'b' : 'c', kind, { bucketId: 1 + (index % 7), flags: RequestFlag.repeat })
  }
  fixture.packets.respond('b', 1, ack)
  assert.deepEqual(fixture.sizes, [])
  assert.deepEqual(fixture.endTurn().submit('c').endTurn().sizes, ['b 51', 'c 50', 'c 1'])
  const entries = fixture.sent[1]!.frames as RequestFrame[]
  assert.ok(new Set(entries.map(({ partition }) => partition)).size > 40)
  assert.ok(entries.every(({ minEpoch, partition, flags }) => minEpoch === partition && flags === 0))
})

test('PeerPackets sends a packet at once when it has reached 256 KiB', () => {
  const fixture = new Fixture()
  for (let count = 0; count < 5; count++) fixture.submit('b', FrameKind.replicate, {}, 64 * 1024)
  assert.deepEqual(fixture.sizes, ['b 4'])
  fixture.packets.respond('b', 1, new ResponseFrame().create(0, 192 * 1024))
  assert.deepEqual(fixture.sizes, ['b 4', 'b 2'])
  assert.deepEqual(fixture.endTurn().sizes, ['b 4', 'b 2'])
})

test('PeerPackets sends each entry with the epoch in which it was submitted', () => {
  const fixture = new Fixture().submit('b').submit('c')
  fixture.epoch++
  assert.deepEqual(
    fixture
      .submit('b')
      .endTurn()
      .sent.map(({ node, packet }) => `${node} ${packet.epoch}`),
    ['b 1', 'b 2', 'c 1'],
  )
})

test('PeerPackets: an entry ends once, and only with a result of its own node', () => {
  const fixture = new Fixture().submit('b').submit('b').submit('c').endTurn()
  for (const node of ['c', 'unknown']) fixture.respond(node, 1)
  assert.deepEqual(fixture.results, [])
  for (const node of ['b', 'b']) fixture.respond(node, 1)
  assert.deepEqual([fixture.results, fixture.packets.pendingCount], [['ack'], 2])
})

test('PeerPackets: an entry without a result ends at its deadline, and a write may have been applied', () => {
  const fixture = new Fixture().submit('b').submit('b', FrameKind.read).endTurn()
  for (const [stepMs, expected] of [
    [99, []],
    [1, ['timeout unknown', 'timeout none']],
  ] as const) {
    fixture.clock.advance(stepMs)
    fixture.packets.tick()
    fixture.respond('c')
    assert.deepEqual(fixture.results, expected)
  }
})

test('PeerPackets: a lost connection ends the entries for that node, and none is sent afterwards', () => {
  const fixture = new Fixture().submit('b', FrameKind.read).submit('c').endTurn().submit('b')
  fixture.packets.lost('b')
  assert.deepEqual([fixture.results, fixture.packets.pendingCount], [['lost none', 'lost unknown'], 1])
  const { sizes } = fixture
  assert.deepEqual(fixture.endTurn().sizes, sizes)
})

test('PeerPackets: the entries of a packet that no process has received were not applied', () => {
  const fixture = new Fixture().submit('b').endTurn()
  fixture.packets.returned('b', fixture.sent[0]!.packet)
  assert.deepEqual(fixture.results, ['refused none'])
})

test('PeerPackets: a full send queue fails the entries of a packet, and its results go without their bodies', () => {
  const fixture = new Fixture()
  fixture.freeBytes = 1000
  fixture.packets.respond('b', 1, ack)
  fixture.packets.respond('b', 2, new ResponseFrame().create(0, 2000))
  fixture.submit('b', FrameKind.replicate, {}, 256 * 1024)
  assert.deepEqual(fixture.results, [], 'No handler runs while an entry is submitted')
  fixture.submit('b').endTurn()
  assert.deepEqual([fixture.results, fixture.packets.pendingCount], [['unreachable none'], 1])
  const results = fixture.sent.flatMap(({ frames }) => frames.filter((frame) => frame instanceof ResponseFrame))
  assert.deepEqual(
    results.map((result) => [result.id, (result.orError() as SunwiseError).code]),
    [
      [1, undefined],
      [2, 'OVERLOADED'],
    ],
  )
})

test('PeerPackets tells a peer a later term and a missed quorum, but nothing about the files of its node', () => {
  const fixture = new Fixture()
  const errors = [
    notLeader(3, 77),
    new SunwiseError('QUORUM_NOT_MET', 'Too few', { extra: { needed: 2 } }),
    new SunwiseError('TABLE_CORRUPT', 'Cannot read /secret', { extra: { path: '/secret' } }),
  ]
  for (const error of errors) fixture.packets.respond('b', 1, error)
  const received = fixture.endTurn().sent[0]!.frames.map((frame) => (frame as ResponseFrame).orError() as SunwiseError)
  assert.deepEqual(
    received.map(({ extra }) => extra),
    [errors[0]!.extra, errors[1]!.extra, undefined],
  )
  assert.doesNotMatch(received[2]!.message, /secret/)
})

test('PeerPackets learns the term in a refusal, unless it is invalid', () => {
  const errors = [notLeader(3, 77), notLeader(1024, 77), notLeader(-1, 77), notLeader(3, 0.5), notLeader(3, 2 ** 60)]
  const fixture = new Fixture()
  for (const _ of errors) fixture.submit('b')
  for (const [index, error] of errors.entries())
    fixture.endTurn().respond('b', index, new ResponseFrame().createFailure(error))
  assert.deepEqual([fixture.learned, fixture.results.length], [[[3, 77]], errors.length])
})

test('PeerPackets times the first entry of a client in each packet', () => {
  const fixture = new Fixture()
    .submit('b', FrameKind.read, { flags: RequestFlag.repair })
    .submit('b')
    .submit('b')
    .endTurn()
  for (const index of [0, 1, 2]) {
    fixture.clock.advance(10)
    fixture.respond('b', index)
  }
  assert.deepEqual(fixture.latencies, [20])
})
