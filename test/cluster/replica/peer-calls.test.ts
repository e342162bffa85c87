import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  decodePartitionMessage,
  type PartitionMessage,
  partitionFailure,
} from '../../../src/cluster/replica/partition-messages.ts'
import { CallError, PeerCalls } from '../../../src/cluster/replica/peer-calls.ts'
import type { Throttle } from '../../../src/cluster/replica/replica.ts'
import { SimClock } from '../../sim/sim-clock.ts'

const head = { epoch: 1, minEpoch: 1, timeoutMs: 100 }
const nothing = new Uint8Array(0)
const attest = { type: 'attest', ...head, partitions: [1] } as const
const compare = {
  type: 'compare',
  isResyncing: false,
  ...head,
  partition: 1,
  of: 'children',
  numbers: nothing,
  stable: nothing,
} as const

class Fixture {
  readonly clock = new SimClock()
  readonly sent: PartitionMessage[] = []
  readonly responses: string[] = []
  isReachable = true
  readonly calls = new PeerCalls({
    clock: this.clock,
    random: new SeededRandom('calls'),
    send: (_to, bytes) => {
      if (this.isReachable) this.sent.push(decodePartitionMessage(bytes)!)
      return this.isReachable
    },
  })

  request(request: typeof attest | typeof compare, purpose: 'client' | 'repair' = 'client'): void {
    this.calls.request('b', request, { purpose, timeoutMs: 100 }, (error, response) =>
      this.responses.push(error instanceof CallError ? error.reason : response!.type),
    )
  }

  /** Handles the latest request as the node `from`, as if it had been an attest request. */
  respond(from: string): boolean {
    const { requestId } = this.sent.at(-1)!
    return this.calls.receive(from, {
      type: 'attestResponse',
      requestId,
      epoch: 1,
      attested: [nothing],
      handedOverEpoch: 0,
    })
  }
}

test('PeerCalls: a request ends once, with the response of the node that was queried', () => {
  const fixture = new Fixture()
  fixture.request(attest)
  assert.equal(fixture.respond('c'), false)
  assert.deepEqual(fixture.responses, [])
  assert.equal(fixture.respond('b'), true)
  assert.equal(fixture.respond('b'), false)
  fixture.clock.advance(1000)
  fixture.calls.tick()
  assert.deepEqual(fixture.responses, ['attestResponse'])
  assert.equal(fixture.calls.pendingCount, 0)
})

test('PeerCalls: a response to another kind of request is ignored', () => {
  const fixture = new Fixture()
  fixture.request(compare)
  assert.equal(fixture.respond('b'), false)
  assert.equal(fixture.calls.pendingCount, 1)
})

test('PeerCalls: a failure ends the call to its sender, but no side call', () => {
  const fixture = new Fixture()
  const fail = (from: string, requestId: number): boolean =>
    fixture.calls.receive(from, partitionFailure(requestId, 1, { code: 'OVERLOADED', outcome: 'none' }))
  fixture.request(attest)
  assert.deepEqual(
    ['c', 'b'].map((from) => fail(from, fixture.sent[0]!.requestId)),
    [false, true],
  )
  assert.deepEqual(fixture.responses, ['refused'])
  fixture.calls.side().request(
    'b',
    100,
    (requestId) => assert.equal(fail('b', requestId), false),
    () => {},
  )
  assert.equal(fixture.calls.pendingCount, 1)
})

test('PeerCalls: a request without a response ends at its deadline', () => {
  const fixture = new Fixture()
  fixture.request(attest)
  fixture.clock.advance(99)
  fixture.calls.tick()
  assert.deepEqual(fixture.responses, [])
  fixture.clock.advance(1)
  fixture.calls.tick()
  assert.deepEqual(fixture.responses, ['timeout'])
})

test('PeerCalls: a lost connection ends all calls to that node', () => {
  const fixture = new Fixture()
  fixture.request(attest)
  fixture.request(compare)
  fixture.calls.lost('c')
  assert.deepEqual(fixture.responses, [])
  fixture.calls.lost('b')
  assert.deepEqual(fixture.responses, ['lost', 'lost'])
})

test('PeerCalls: a request that cannot be sent fails at once, and only once', () => {
  const fixture = new Fixture()
  fixture.isReachable = false
  fixture.request(attest)
  assert.deepEqual(fixture.responses, ['unreachable'])
  fixture.clock.advance(1000)
  fixture.calls.tick()
  assert.deepEqual(fixture.responses, ['unreachable'])
})

test('PeerCalls: the receiver learns the purpose', () => {
  const fixture = new Fixture()
  fixture.request(attest)
  fixture.request(attest, 'repair')
  assert.deepEqual(
    fixture.sent.map((sent) => (sent.type === 'attest' ? sent.purpose : sent.type)),
    [undefined, 'repair'],
  )
})

test('PeerCalls: only the channel that started a side call can respond to it', () => {
  const { calls } = new Fixture()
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
  calls.lost('c')
  assert.deepEqual(results, ['right', 'TIMEOUT'])
  assert.equal(calls.pendingCount, 0)
})

test('PeerCalls: the timeout of a throttled request starts when it is sent', () => {
  const fixture = new Fixture()
  const waiting: (() => void)[] = []
  const charged: number[] = []
  const throttle: Throttle = { admit: (_bytes, send) => waiting.push(send), charge: (bytes) => charged.push(bytes) }
  fixture.calls.request('b', attest, { purpose: 'repair', timeoutMs: 100, throttle }, (error) =>
    assert.equal(error, undefined),
  )
  fixture.clock.advance(1000)
  assert.deepEqual(fixture.sent, [])
  waiting[0]!()
  fixture.calls.tick()
  assert.ok(fixture.respond('b'))
  assert.equal(charged.length, 1)
})
