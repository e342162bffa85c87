/** How a replica serves the entries of other nodes, and keeps its promises to leaders. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { SunwiseError } from '../../../src/base/errors.ts'
import { firstTerm, nextTerm } from '../../../src/buckets/strong/term.ts'
import { LocalShards, type LocalShardsOptions } from '../../../src/cluster/replica/local-shards.ts'
import { PeerRequestServer } from '../../../src/cluster/replica/peer-request-server.ts'
import type { ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
import { ReplicaPlans } from '../../../src/cluster/replica/replica-plan.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { FrameWriter, ReceivedPacket } from '../../../src/engine/frames/packet.ts'
import { RequestFlag, type RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { ReadResult } from '../../../src/engine/storage/memory/memtable-reader.ts'
import { emptyRecord } from '../../../src/engine/storage/portable-record.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { type EntryFields, entryOf } from '../../support/engine/request-frames.ts'
import { promisedTermsOf, replicasOf } from '../replicas-double.ts'

const floor = firstTerm(1)
const first = nextTerm(floor, 0)
const second = nextTerm(first, 1)

class Fixture {
  readonly clock = new SimClock()
  readonly catalog = new SimCatalog({ completions: 'queued' })
  /** The frames that the shard got. Every read goes there. */
  readonly commands: Int32Array[] = []
  /** Error codes, promised terms, and 'ack'. */
  readonly results: (string | number)[] = []
  isResyncing = false
  isHeld = true
  epoch = 1
  readonly #promisedTerms = promisedTermsOf(this.catalog)
  readonly #shards = new LocalShards({
    clock: this.clock,
    hashSeed: { low: 1, high: 2 },
    promised: (partition: number) => this.#promisedTerms.of(partition),
    readerOf: () => ({ readRecord: () => ReadResult.contended, isResyncing: () => this.isResyncing }),
    shards: {
      count: 1,
      isUp: () => true,
      begin: (_shard: number, bytes: number) => {
        const i32 = new Int32Array(bytes / 4)
        this.commands.push(i32)
        return { u8: new Uint8Array(i32.buffer), i32, start: 0 }
      },
      commit: () => {},
    },
  } as unknown as LocalShardsOptions)
  readonly #replicaMap = () =>
    ({
      epoch: this.epoch,
      writersOf: () => [['self', 'peer']],
      siteOf: () => 'default',
      readersOf: () => ['self', 'peer'],
      epochsAt: () => ({ epoch: this.epoch, minEpoch: 1 }),
      accepts: ({ epoch }) => epoch >= this.epoch - 1,
      holds: () => this.isHeld,
    }) satisfies Partial<ReplicaMap> as unknown as ReplicaMap
  readonly #server = new PeerRequestServer({
    clock: this.clock,
    replicaMap: this.#replicaMap,
    replicaPlans: new ReplicaPlans('self', this.#replicaMap),
    bulkLoads: { submit: () => assert.fail() },
    relays: { submit: () => assert.fail('No entry is from another site') },
    replicas: replicasOf('self', this.#shards, {
      promisedTerms: this.#promisedTerms,
      hints: { keep: (target, ...rest) => this.results.push(`hint for ${target}`) && rest[4](undefined, true) },
    }),
    packets: {
      respond: (_node, _id, result) => this.#record(result),
      responderOf: () => ({ onResult: (result) => this.#record(result) }),
    },
    budget: { discountChunk: () => assert.fail('No list is for a transfer') },
    congestion: { recordChunk: () => assert.fail('No list is for a transfer') },
    promisedTerms: this.#promisedTerms,
    leader: { submit: () => this.results.push('leader') },
    server: { bootIdOf: () => assert.fail('No read is for a repair') },
    repairFirst: () => {},
    isRetiredBucket: (id) => id === 9,
  })

  #record(result: ResponseFrame | SunwiseError): void {
    this.results.push(result instanceof ResponseFrame ? result.term || 'ack' : result.code)
  }

  /** Receives an entry of epoch 1 that was sent `ageMs` ago, with a timeout of a second. */
  receive(kind: number, fields: EntryFields, body = emptyRecord, ageMs = 0): void {
    const entry = entryOf(kind, Uint8Array.of(1), body, { deadline: 1000, ...fields })
    const [frames, packet] = [new FrameWriter(), new ReceivedPacket()]
    frames.begin(1, this.clock.epochMs() - ageMs, 0)
    entry.copyTo(frames.append(entry.bytes))
    assert.ok(packet.load(frames.written))
    const received = packet.next() as RequestFrame
    this.#server.receive('peer', packet, received, this.clock.monotonicMs())
    received.u8.fill(0xdd)
  }

  prepare(term: number, kind: number = FrameKind.prepare): void {
    this.receive(kind, { term, flags: RequestFlag.inTerm })
  }

  merge(term: number): void {
    this.receive(FrameKind.replicate, { term })
  }

  /** Ends all commits and commands, and returns the new results. */
  settle(): typeof this.results {
    this.catalog.drain()
    for (const command of this.commands.splice(0)) {
      const result = new ResponseFrame().createWith(0, emptyRecord)
      result.id = command[1]!
      this.#shards.receive(result.u8, result.i32, 0)
    }
    return this.results.splice(0)
  }
}

test('PeerRequestServer reads a key for a leader only after its promise is stored', () => {
  const fixture = new Fixture()
  fixture.prepare(first)
  assert.equal(fixture.commands.length, 0)
  assert.deepEqual(fixture.settle(), [first])
  fixture.catalog.fail({ error: 'ENOSPC' })
  fixture.prepare(second)
  assert.deepEqual(fixture.settle(), ['DISK_FULL'])
})

test('PeerRequestServer refuses an earlier leader, but not repair', () => {
  const fixture = new Fixture()
  fixture.prepare(second)
  fixture.settle()
  fixture.prepare(first)
  fixture.merge(first)
  assert.equal(fixture.commands.length, 0)
  fixture.merge(second)
  fixture.merge(0)
  assert.deepEqual(fixture.settle(), ['NOT_LEADER', 'NOT_LEADER', 'ack', 'ack'])
})

test('PeerRequestServer does not acknowledge a merge that ends after a later promise', () => {
  const fixture = new Fixture()
  fixture.merge(first)
  fixture.prepare(second)
  assert.deepEqual(fixture.settle(), ['NOT_LEADER', second])
})

test('PeerRequestServer tells a reader the promise at the end of the read, and promises it nothing', () => {
  const fixture = new Fixture()
  fixture.prepare(floor, FrameKind.read)
  assert.deepEqual([fixture.settle(), fixture.catalog.commits], [[floor], 0])
  fixture.prepare(floor, FrameKind.read)
  fixture.merge(first)
  assert.deepEqual(fixture.settle(), [first, 'ack'])
})

test('PeerRequestServer accepts nothing from a leader once it has lost data, even a merge that began before', () => {
  const fixture = new Fixture()
  fixture.merge(first)
  fixture.isResyncing = true
  fixture.merge(first)
  assert.equal(fixture.commands.length, 1)
  assert.deepEqual(fixture.settle(), ['RESYNCING', 'RESYNCING'])
})

test('PeerRequestServer refuses a hint once it has lost data, but takes a write', () => {
  const fixture = new Fixture()
  fixture.isResyncing = true
  for (const flags of [RequestFlag.handoff, 0]) fixture.receive(FrameKind.replicate, { flags })
  assert.deepEqual(fixture.settle(), ['NOT_READY', 'ack'])
})

test('PeerRequestServer refuses entries of deleted buckets and distant epochs, and keys of others except as a fallback', () => {
  const fixture = new Fixture()
  fixture.receive(FrameKind.replicate, { bucketId: 9 })
  assert.deepEqual(fixture.settle(), ['BUCKET_NOT_FOUND'])
  for (const [epoch, expected] of [
    [2, 'ack'],
    [3, 'WRONG_EPOCH'],
  ] as const) {
    fixture.epoch = epoch
    fixture.merge(0)
    assert.deepEqual(fixture.settle(), [expected])
  }
  Object.assign(fixture, { epoch: 1, isHeld: false })
  fixture.merge(0)
  for (const target of [[0x63], []])
    fixture.receive(FrameKind.replicate, { flags: RequestFlag.hint }, Uint8Array.of(...emptyRecord, ...target))
  assert.deepEqual(fixture.settle(), ['WRONG_EPOCH', 'hint for c', 'ack', 'UNPROCESSABLE'])
})

test('PeerRequestServer passes no request to the leader whose deadline has passed on its way', () => {
  const fixture = new Fixture()
  const lateMs = 1000 + 2 * ClusterLimits.clockOffsetMsMax
  for (const ageMs of [lateMs, lateMs + 1]) fixture.receive(FrameKind.apply, {}, undefined, ageMs)
  fixture.receive(FrameKind.apply, { flags: RequestFlag.ignoresClock }, undefined, lateMs + 1)
  assert.deepEqual(fixture.results, ['leader', 'TIMEOUT', 'leader'])
})
