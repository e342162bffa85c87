/** The window of a leader for large records, with a shard that responds at once. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/byte-budget.ts'
import { bucketIdOf } from '../../../src/base/ids.ts'
import { partitionOfKey } from '../../../src/cluster/slots.ts'
import type { Routing } from '../../../src/replication/replica/routing.ts'
import type { ResolvedBucket } from '../../../src/replication/requests.ts'
import { Leader, type Majorities } from '../../../src/replication/strong/leader.ts'
import { StepKind } from '../../../src/shard/strong/step-command.ts'
import { bareMutation } from '../../../src/versions/mutation.ts'
import { encodeRequest } from '../../../src/versions/strong/request-codec.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { bucketOf } from '../../support/bucket.ts'
import { bytesOf } from '../../support/bytes.ts'

const record = new Uint8Array(1024 * 1024)
const receipt = { acks: 1, replicas: 1, sloppy: false, durable: true, epoch: 1 }

/** Each request writes `record`. `sent` has the calls that acknowledge those in flight. */
function leaderFixture() {
  const sent: (() => void)[] = []
  const terms = new Map<number, number>()
  const majorities: Omit<Majorities, 'actors' | 'prepare'> = {
    budget: new ByteBudget(2 ** 30),
    refusal: () => undefined,
    accept: (_target, set, done) =>
      set === record ? sent.push(() => done(undefined, receipt)) : done(undefined, receipt),
  }
  const routing = { changedAt: () => 0, readersOf: () => ['self'], writersOf: () => [['self']] } as unknown as Routing
  const leader = new Leader({
    self: 'self',
    clock: new SimClock(),
    routing: () => routing,
    majorities: majorities as Majorities,
    promises: {
      of: (partition) => terms.get(partition) ?? 0,
      learn: (partition, term) => void terms.set(partition, Math.max(term, terms.get(partition) ?? 0)),
      promise: (_partition, _term, done) => done(undefined),
    },
    localShards: {
      isResyncing: () => false,
      readNow: () => undefined,
      step: (_bucketId, _key, { kind, items }, _bytesMax, _timeoutMs, done) =>
        done(undefined, {
          responses: items,
          written: kind === StepKind.run ? [{ key: bytesOf('k'), set: record }] : [],
        }),
    },
  })
  let responses = 0
  const write = (bucket: ResolvedBucket, name: string, value: Uint8Array): void => {
    const key = bytesOf(name)
    const request = encodeRequest({ writer: undefined, operations: [{ key, mutation: bareMutation('put', value) }] })
    leader.lead(
      bucket,
      { bucketId: bucket.id, untilMs: 0, partition: partitionOfKey(key), request, term: 0, silent: [] },
      1000,
      (error) => {
        assert.equal(error, undefined)
        responses++
      },
    )
  }
  return { sent, write, responses: () => responses }
}

const strong = (id: number): ResolvedBucket =>
  bucketOf({ id: bucketIdOf(id), replicationFactor: 1, consistency: 'strong' })

test('Leader: large records of small requests wait for the window of their own bucket', () => {
  const { sent, write, responses } = leaderFixture()
  for (let index = 0; index < 10; index++) write(strong(1), `key ${index}`, bytesOf('small'))
  assert.equal(sent.length, 2)
  write(strong(2), 'other', bytesOf('small'))
  assert.equal(sent.length, 3)
  while (sent.length > 0) sent.shift()!()
  assert.equal(responses(), 11)
})

test('Leader: records as large as their requests need no window', () => {
  const { sent, write } = leaderFixture()
  for (let index = 0; index < 10; index++) write(strong(1), `key ${index}`, record)
  assert.equal(sent.length, 10)
})
