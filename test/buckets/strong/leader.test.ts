/** How a leader handles large records, with a shard that responds at once. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bucketIdOf } from '../../../src/base/ids.ts'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { PauseMonitor } from '../../../src/base/pause-monitor.ts'
import { Leader } from '../../../src/buckets/strong/leader.ts'
import { StepKind } from '../../../src/buckets/strong/step-frame.ts'
import type { ReplicaMap } from '../../../src/cluster/replica/replica-map.ts'
import { ReplicaPlans } from '../../../src/cluster/replica/replica-plan.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { handlerOf } from '../../../src/engine/frames/operation.ts'
import { FrameWriter } from '../../../src/engine/frames/packet.ts'
import { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import type { ResolvedBucket } from '../../../src/model/requests.ts'
import { bareMutation } from '../../../src/model/versions/mutation.ts'
import { requestBytes, writeRequest } from '../../../src/model/versions/strong/request-codec.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { usedArrayBufferBytes } from '../../support/array-buffers.ts'
import { bucketOf } from '../../support/bucket.ts'
import { toBytes } from '../../support/bytes.ts'
import { lacksMemoryUsage } from '../../support/facilities.ts'

const record = new Uint8Array(1024 * 1024)
const ack = new ResponseFrame().create(0, 0)

/** Returns the result of a step. A request gets a response, and writes `record`. */
function stepped({ stepKind, bucketId, key }: RequestFrame): ResponseFrame {
  const frames = new FrameWriter()
  const written = new RequestFrame().create(FrameKind.replicate, bucketId, key, record.length)
  for (const frame of stepKind === StepKind.run ? [ack, written] : []) frame.copyTo(frames.append(frame.bytes))
  return new ResponseFrame().createWith(0, frames.written)
}

/** `sent` has the calls that acknowledge the records in flight. */
function leaderFixture() {
  const sent: (() => void)[] = []
  const terms = new Map<number, number>()
  const replicaMap = {
    epoch: 0,
    changedAt: () => 0,
    siteOf: () => 'default',
    readersOf: () => ['self'],
    writersOf: () => [['self']],
    epochsAt: () => ({ epoch: 0, minEpoch: 0 }),
    holds: () => true,
  } as Partial<ReplicaMap> as ReplicaMap
  type Parts = ConstructorParameters<typeof Leader>[0]
  const clock = new SimClock()
  const parts: Partial<Parts> = {
    clock,
    pauses: new PauseMonitor(clock),
    replicaMap: () => replicaMap,
    replicaPlans: new ReplicaPlans('self', () => replicaMap),
    budget: new ByteBudget(2 ** 30),
    refusal: () => undefined,
    bucketOf: () => strong(1),
    promisedTerms: {
      of: (partition) => terms.get(partition) ?? 0,
      highestOf: () => assert.fail(),
      learn: (partition, term) => void terms.set(partition, Math.max(term, terms.get(partition) ?? 0)),
      promise: (_partition, _term, done) => done(undefined),
    },
    localShards: {
      isResyncing: () => false,
      readerOf: () => assert.fail(),
      hashOf: ({ slot }) => slot,
      submit: (entry, handler, token) => handler.onResult(stepped(entry), token),
    },
  }
  const leader = new Leader(
    parts as Parts,
    { prepare: () => assert.fail() },
    {
      replicate(_entry, { length }, _holder, _flags, _stampUs, handler, token) {
        if (length === record.length) sent.push(() => handler.onResult(ack, token))
        else handler.onResult(ack, token)
      },
    },
  )
  let responses = 0
  const handler = handlerOf((result) => {
    assert.ifError(result instanceof ResponseFrame ? undefined : result)
    responses++
  })
  const write = (bucket: ResolvedBucket, name: string, value: Uint8Array, ...others: string[]): void => {
    const key = toBytes(name)
    const checks = others.map((other) => ({ key: toBytes(other), mutation: bareMutation('check') }))
    const request = { writer: undefined, operations: [{ key, mutation: bareMutation('put', value) }, ...checks] }
    const entry = new RequestFrame().create(FrameKind.apply, bucket.id, key, requestBytes(request))
    writeRequest(entry.u8, entry.bodyStart, request)
    entry.deadline = parts.clock!.monotonicMs() + 1000
    leader.submit(entry, handler, 0)
  }
  return { sent, write, responses: () => responses }
}

const strong = (id: number): ResolvedBucket =>
  bucketOf({ id: bucketIdOf(id), replicationFactor: 1, consistency: 'strong' })

test('Leader: large records of small requests wait for the window of their own bucket', () => {
  const { sent, write, responses } = leaderFixture()
  for (let index = 0; index < 10; index++) write(strong(1), `key ${index}`, toBytes('small'))
  assert.equal(sent.length, 2)
  write(strong(2), 'other', toBytes('small'))
  assert.equal(sent.length, 3)
  while (sent.length > 0) sent.shift()!()
  assert.equal(responses(), 11)
})

test('Leader: records as large as their requests need no window', () => {
  const { sent, write } = leaderFixture()
  for (let index = 0; index < 10; index++) write(strong(1), `key ${index}`, record)
  assert.equal(sent.length, 10)
})

test('Leader: requests and runs that have ended keep no large buffers (slow)', { skip: lacksMemoryUsage() }, () => {
  const { sent, write, responses } = leaderFixture()
  const before = usedArrayBufferBytes()
  for (let index = 0; index < 32; index++) write(strong(1), `{${index}}a`, record, `{${index}}b`)
  while (sent.length > 0) sent.shift()!()
  const keptBytes = usedArrayBufferBytes() - before
  assert.equal(responses(), 32)
  assert.ok(keptBytes < 8 * record.length, `${keptBytes} bytes are still in use`)
})
