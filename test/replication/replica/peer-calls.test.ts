import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { CallError, PeerCalls } from '../../../src/replication/replica/peer-calls.ts'
import { decodePeerMessage, type PeerMessage } from '../../../src/replication/replica/peer-message.ts'
import { RecentIds, RepeatedRequests } from '../../../src/replication/replica/repeated-requests.ts'
import type { Throttle } from '../../../src/replication/replica/replica.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const epochs = { epoch: 1, minEpoch: 1 }
const key = Uint8Array.of(1)
const read = { type: 'read', ...epochs, timeoutMs: 100, bucketId: 1, key, wantsSet: true } as const
const forward = {
  type: 'forward',
  ...epochs,
  timeoutMs: 100,
  operation: 'put',
  bucketId: 1,
  key,
  value: key,
  contentType: '',
  context: undefined,
  ifMatch: undefined,
  ifNoneMatch: false,
  ttlMs: undefined,
  durability: undefined,
  sloppy: undefined,
  level: undefined,
} as const

class Rig {
  readonly clock = new SimClock()
  readonly sent: PeerMessage[] = []
  readonly responses: string[] = []
  isReachable = true
  readonly calls = new PeerCalls({
    clock: this.clock,
    random: new SeededRandom('calls'),
    send: (_to, bytes) => {
      if (this.isReachable) this.sent.push(decodePeerMessage(bytes)!)
      return this.isReachable
    },
  })

  request(request: typeof read | typeof forward, purpose: 'client' | 'repair' = 'client'): void {
    this.calls.request('b', request, { purpose, timeoutMs: 100 }, (error, response) =>
      this.responses.push(error instanceof CallError ? error.reason : response!.type),
    )
  }

  /** Handles the latest request as the node `from`, as if it had been a read. */
  respond(from: string): boolean {
    const { requestId } = this.sent.at(-1)!
    const head = { requestId, epoch: 1, minEpoch: 0, timeoutMs: 0 }
    const found = { failure: undefined, bootId: 1, isDurable: true, digest: { low: 0, high: 0 }, set: undefined }
    return this.calls.receive(from, { type: 'readResponse', ...head, ...found })
  }
}

test('PeerCalls: a request ends once, with the response of the node that was queried', () => {
  const rig = new Rig()
  rig.request(read)
  assert.equal(rig.respond('c'), false)
  assert.deepEqual(rig.responses, [])
  assert.equal(rig.respond('b'), true)
  assert.equal(rig.respond('b'), false)
  rig.clock.advance(1000)
  rig.calls.tick()
  assert.deepEqual(rig.responses, ['readResponse'])
  assert.equal(rig.calls.pendingCount, 0)
})

test('PeerCalls: a response to another kind of request is ignored', () => {
  const rig = new Rig()
  rig.request(forward)
  assert.equal(rig.respond('b'), false)
  assert.equal(rig.calls.pendingCount, 1)
})

test('PeerCalls: a request without a response ends at its deadline', () => {
  const rig = new Rig()
  rig.request(read)
  rig.clock.advance(99)
  rig.calls.tick()
  assert.deepEqual(rig.responses, [])
  rig.clock.advance(1)
  rig.calls.tick()
  assert.deepEqual(rig.responses, ['timeout'])
})

test('PeerCalls: a lost connection ends reads, but forwarded writes only if the process has ended', () => {
  const rig = new Rig()
  rig.request(read)
  rig.request(forward)
  rig.calls.lost('c', true)
  assert.deepEqual(rig.responses, [])
  rig.calls.lost('b', false)
  assert.deepEqual(rig.responses, ['lost'])
  rig.calls.lost('b', true)
  assert.deepEqual(rig.responses, ['lost', 'lost'])
})

test('PeerCalls: a request that cannot be sent fails at once, and only once', () => {
  const rig = new Rig()
  rig.isReachable = false
  rig.request(read)
  assert.deepEqual(rig.responses, ['unreachable'])
  rig.clock.advance(1000)
  rig.calls.tick()
  assert.deepEqual(rig.responses, ['unreachable'])
})

test('PeerCalls: the receiver learns the purpose', () => {
  const rig = new Rig()
  rig.request(read)
  rig.request(read, 'repair')
  assert.deepEqual(
    rig.sent.map(({ purpose }) => purpose),
    [undefined, 'repair'],
  )
})

test('PeerCalls: only the channel that started a side call can respond to it', () => {
  const { calls } = new Rig()
  const [side, other] = [calls.side<string>(), calls.side<string>()]
  const ids: number[] = []
  const results: unknown[] = []
  for (const to of ['b', 'c'])
    side.request(
      to,
      100,
      (id) => ids.push(id),
      (error, response) => results.push(response ?? error?.code),
    )
  other.receive('b', ids[0]!, 'wrong channel')
  side.receive('c', ids[0]!, 'wrong node')
  side.receive('b', ids[0]!, 'right')
  side.receive('b', ids[0]!, 'duplicate')
  calls.lost('c', false)
  assert.deepEqual(results, ['right', 'TIMEOUT'])
  assert.equal(calls.pendingCount, 0)
})

test('PeerCalls: the timeout of a throttled request starts when it is sent', () => {
  const rig = new Rig()
  const waiting: (() => void)[] = []
  const charged: number[] = []
  const throttle: Throttle = { admit: (_bytes, send) => waiting.push(send), charge: (bytes) => charged.push(bytes) }
  rig.calls.request('b', read, { purpose: 'repair', timeoutMs: 100, throttle }, (error) =>
    assert.equal(error, undefined),
  )
  rig.clock.advance(1000)
  assert.deepEqual(rig.sent, [])
  waiting[0]!()
  rig.calls.tick()
  assert.ok(rig.respond('b'))
  assert.equal(charged.length, 1)
})

test('RepeatedRequests.isRepeated() detects duplicate request ids per node', () => {
  const requests = new RepeatedRequests()
  const ids = [0, 1, 0xffff_ffff]
  for (const from of ['a', 'b']) for (const id of ids) assert.equal(requests.isRepeated(from, id), false)
  for (const from of ['a', 'b']) for (const id of ids) assert.equal(requests.isRepeated(from, id), true)
})

test('RecentIds.add() detects duplicates among the latest numbers and forgets older ones', () => {
  const names = new RecentIds(3)
  for (const name of [7, 2 ** 52, 0]) assert.equal(names.add(name), true)
  for (const name of [7, 2 ** 52, 0]) assert.equal(names.add(name), false)
  assert.equal(names.add(5), true)
  assert.equal(names.add(2 ** 52), false)
  assert.equal(names.add(7), true, 'The oldest entry was evicted')
  assert.equal(names.add(2 ** 52), true)
  assert.equal(names.add(5), false)
})
