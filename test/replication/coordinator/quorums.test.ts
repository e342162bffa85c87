/**
 * Tests the limits of a coordinator with quorums. Its messages are only recorded, and tests respond
 * to the requests to its own replica.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Limits } from '../../../src/config.ts'
import { Coordinator } from '../../../src/replication/coordinator/coordinator.ts'
import { Quorums, type QuorumsOptions } from '../../../src/replication/coordinator/quorums.ts'
import type { LocalShards } from '../../../src/replication/replica/local-shards.ts'
import { PeerCalls } from '../../../src/replication/replica/peer-calls.ts'
import { decodePeerMessage } from '../../../src/replication/replica/peer-message.ts'
import { SharedRouting } from '../../../src/replication/replica/shared-routing.ts'
import type { Receipt, WriteRequestOptions } from '../../../src/replication/requests.ts'
import { Forwards } from '../../../src/replication/strong/forwards.ts'
import { firstTerm } from '../../../src/replication/strong/term.ts'
import { encodeSet } from '../../../src/storage/portable-record.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { apply } from '../../../src/versions/mutation.ts'
import { decodeMutation } from '../../../src/versions/mutation-codec.ts'
import { add, digest, emptyVersionSet, replace, type VersionSet } from '../../../src/versions/version-set.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { replicasOf } from '../replicas-double.ts'

const bucket = bucketOf({ name: 'some' })
const key = Buffer.from('key')
type Write = { readonly mutation: Uint8Array; readonly done: Parameters<LocalShards['write']>[2] }

/** Responds to a write like a shard that has nothing of the key. */
function name({ mutation, done }: Write): void {
  const actors = new ActorRegistry()
  const set = apply(emptyVersionSet, decodeMutation(mutation)!, { actor: actors.indexOf(1, 2), counter: 1 }, actors)
  assert.ok(typeof set !== 'string')
  done(undefined, { set: encodeSet(set, actors), isDurable: true, closedMs: 0 })
}

const noResponse = new SunwiseError('TIMEOUT', 'No response')

function fixture(self: string, replicas: readonly string[] = ['a', 'b', 'c'], pendingBytesMax = 10_000) {
  const clock = new SimClock()
  const writes: Write[] = []
  const sent: Uint8Array[] = []
  const targets: string[] = []
  const random = new SeededRandom('coordinator')
  const send = (node: string, bytes: Uint8Array): boolean => targets.push(node) > 0 && sent.push(bytes) > 0
  const calls = new PeerCalls({ clock, random, send })
  const options = {
    self,
    clock,
    random,
    replicas: replicasOf(
      self,
      {
        write: ({ mutation }, _timeoutMs, done) => void writes.push({ mutation, done }),
        isResyncing: () => false,
      },
      calls,
    ),
    hints: { missed: () => {}, missedHere: () => {}, keep: () => {} },
    routing: () => ({
      epoch: 1,
      readersOf: () => replicas,
      writersOf: () => [replicas],
      fallbacksOf: () => [],
      isSuspect: () => false,
      isStalled: () => false,
      isAlive: () => true,
      changedAt: () => 1,
      epochsAt: () => ({ epoch: 1, minEpoch: 0 }),
      accepts: () => true,
      holds: () => true,
    }),
    clusterKey: new Uint8Array(16),
    durability: 'sync',
    pendingBytesMax,
  } satisfies QuorumsOptions
  const quorums = new Quorums(options)
  const forwards = new Forwards({
    ...options,
    reachability: { requested: () => {}, isOverdue: () => false },
    promises: { of: () => firstTerm(1) },
    leader: { lead: () => assert.fail('This node is no leader') },
    majorities: quorums,
  })
  // The shared routing is empty, so every request needs the quorums.
  const coordinator = new Coordinator({
    member: self,
    random,
    clock,
    localShards: {} as LocalShards,
    sharedRouting: new SharedRouting(),
    durability: 'sync',
    quorums,
    forwards,
  })
  const failures: (SunwiseError | undefined)[] = []
  const put = (bytes: number, options: WriteRequestOptions = {}, into = bucket): void =>
    coordinator.mutate(into, { op: 'put', key, value: new Uint8Array(bytes), options }, (error) => failures.push(error))
  return { clock, calls, coordinator, quorums, forwards, writes, sent, targets, failures, put }
}

test('Quorums: limits the bytes of pending writes and releases them afterwards', () => {
  const { quorums, writes, failures, put } = fixture('a', ['a'])
  put(20_000)
  assert.equal(writes.length, 1, 'A write of any size is admitted when none is pending')
  writes.shift()!.done(noResponse, undefined)
  assert.equal(failures.shift()?.code, 'TIMEOUT')
  assert.equal(quorums.pendingBytes, 0)
  put(6_000)
  put(6_000)
  assert.equal(failures.length, 1)
  assert.deepEqual([failures[0]!.code, failures[0]!.outcome], ['OVERLOADED', 'none'])
  assert.equal(writes.length, 1, 'A refused write does not reach the replica')
  put(3_000)
  assert.equal(writes.length, 2)
  assert.equal(quorums.pendingBytes, writes[0]!.mutation.length + writes[1]!.mutation.length + 2 * key.length)
  for (const { done } of writes) done(noResponse, undefined)
  assert.equal(quorums.pendingBytes, 0)
  assert.equal(quorums.pendingCount, 0)
})

test('Quorums copies the key and value before put() returns', () => {
  const { coordinator, writes, sent, failures } = fixture('a')
  const shared = Buffer.from('key value')
  const contexts: (Uint8Array | undefined)[] = []
  const options = { w: 'one' } as const
  coordinator.mutate(
    bucket,
    { op: 'put', key: shared.subarray(0, 3), value: shared.subarray(4), options },
    (_, response) => contexts.push(response?.context),
  )
  shared.fill(0xff)
  assert.equal(Buffer.from(decodeMutation(writes[0]!.mutation)!.operand).toString(), 'value')
  name(writes.shift()!)
  const messages = sent.map(decodePeerMessage)
  assert.deepEqual(
    messages.map((message) =>
      message?.type === 'merge' ? Buffer.from(message.entries[0]!.key).toString() : message?.type,
    ),
    ['key', 'key'],
  )
  // A context is valid only for its own key, so the coordinator has copied the key.
  coordinator.mutate(bucket, { op: 'put', key, value: new Uint8Array(1), options: { context: contexts[0] } }, (error) =>
    failures.push(error),
  )
  assert.deepEqual(failures, [])
  assert.equal(writes.length, 1)
})

test('Quorums: writes that wait for a hung replica retain only their own memory', () => {
  setFlagsFromString('--expose-gc')
  const collect = runInNewContext('gc') as () => void
  const { calls, coordinator, quorums, writes, sent, targets } = fixture('a', ['a', 'b', 'c'], 1 << 20)
  const bytesQueued = (): number => {
    // The first pass finds unused memory, the second one has released it.
    collect()
    collect()
    return process.memoryUsage().arrayBuffers
  }
  const before = bytesQueued()
  const [count, waitingOfEach, valueBytes] = [20_000, 50, 200]
  for (let index = 0; index < count; index++) {
    coordinator.mutate(
      bucket,
      { op: 'put', key: Buffer.from(`key ${index}`), value: new Uint8Array(valueBytes) },
      () => {},
    )
    name(writes.shift()!)
    for (const bytes of sent.splice(0)) {
      const { requestId } = decodePeerMessage(bytes)!
      const isSilent = index % waitingOfEach === 0 && targets[0] === 'c'
      const response = {
        requestId,
        epoch: 1,
        minEpoch: 0,
        timeoutMs: 0,
        failure: undefined,
        credit: 0,
        results: [{ isDurable: true }],
      }
      if (!isSilent) calls.receive(targets[0]!, { ...response, type: 'mergeResponse' })
      targets.shift()
    }
    if (index % 100 === 0) quorums.tick()
  }
  quorums.tick()
  assert.equal(quorums.pendingCount, count / waitingOfEach)
  const held = bytesQueued() - before
  assert.ok(held < 2 * 1024 * 1024, `${count / waitingOfEach} writes of ${valueBytes} bytes hold ${held} bytes`)
})

test('Quorums: forwarded requests count as pending until the response or the deadline', () => {
  const { clock, calls, coordinator, quorums, forwards, sent, failures, put } = fixture('elsewhere')
  const strong = bucketOf({ consistency: 'strong' })
  put(6_000, {}, strong)
  put(6_000, {}, strong)
  assert.deepEqual(
    failures.map((error) => [error?.code, error?.outcome]),
    [['OVERLOADED', 'none']],
  )
  assert.deepEqual(
    sent.map((bytes) => decodePeerMessage(bytes)?.type),
    ['forward'],
  )
  coordinator.get(bucket, key, {}, (error) => failures.push(error))
  assert.equal(quorums.pendingCount, 2, 'A small read is still admitted')
  clock.advance(Limits.timeoutMsDefault + 1)
  forwards.tick()
  quorums.tick()
  calls.tick()
  assert.deepEqual(
    failures.slice(1).map((error) => error?.code),
    ['TIMEOUT', 'TIMEOUT'],
  )
  assert.equal(quorums.pendingBytes, 0)
  assert.equal(quorums.pendingCount, 0)
})

test('Quorums: a late, stale replica counts for a read only after it was repaired', () => {
  const actors = new ActorRegistry()
  const actor = actors.indexOf(1, 1)
  const version = {
    actor,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: '',
    value: Buffer.from('v'),
  }
  const older = add(emptyVersionSet, { ...version, counter: 1 })
  const newer = add(replace(older, older), { ...version, counter: 2 })
  for (const isRepaired of [true, false]) {
    const { clock, calls, coordinator, quorums, sent, targets } = fixture('elsewhere')
    let failure: SunwiseError | undefined
    let receipt: Receipt | undefined
    coordinator.get(bucket, key, {}, (error, response) => {
      failure = error
      receipt = response?.receipt
    })
    /** Returns the header of a response to the latest message to a node. */
    const headOf = (node: string) => {
      const { requestId } = decodePeerMessage(sent[targets.lastIndexOf(node)]!)!
      return { requestId, epoch: 1, minEpoch: 0, timeoutMs: 0 }
    }
    const report = (node: string, set: VersionSet, isWhole: boolean): void => {
      const found = { failure: undefined, bootId: 1, isDurable: true, digest: digest(set, actors) }
      const message = { ...headOf(node), ...found, set: isWhole ? encodeSet(set, actors) : undefined }
      calls.receive(node, { type: 'readResponse', ...message })
    }
    report('a', newer, true)
    clock.advance(Limits.timeoutMsDefault / 2)
    quorums.tick()
    report('c', older, false)
    report('c', older, true)
    assert.deepEqual(
      sent.map((bytes, index) => `${decodePeerMessage(bytes)?.type} ${targets[index]}`),
      ['read a', 'read b', 'read c', 'read c', 'merge c'],
    )
    report('b', older, false)
    const problem = isRepaired ? undefined : ({ code: 'OVERLOADED', outcome: 'none' } as const)
    calls.receive('c', {
      ...headOf('c'),
      type: 'mergeResponse',
      failure: undefined,
      credit: 0,
      results: [problem ?? { isDurable: true }],
    })
    assert.deepEqual(
      receipt?.nodes?.map(({ node }) => node),
      isRepaired ? ['a', 'c'] : undefined,
    )
    if (!isRepaired) {
      assert.deepEqual(targets.slice(5), ['a', 'b'], 'The write is sent again to the replicas that lack it')
      clock.advance(Limits.timeoutMsDefault)
      quorums.tick()
    }
    assert.equal(failure?.code, isRepaired ? undefined : 'TIMEOUT')
    assert.equal(quorums.pendingCount, 0)
  }
})
