import assert from 'node:assert/strict'
import { test } from 'node:test'
import { partitionOfKey } from '../../src/cluster/slots.ts'
import { finishIntents } from '../../src/data-directory/finish-intents.ts'
import { StepKind, type StepResult } from '../../src/shard/strong/step-command.ts'
import { bareMutation } from '../../src/versions/mutation.ts'
import { encodeRequest } from '../../src/versions/strong/step-codec.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { bytesOf, textOf } from '../support/bytes.ts'
import { bucketOf, ShardFixture } from '../support/shard-fixture.ts'

test('A node that is restored from a member completes its transactions once, and keeps later values', async () => {
  const bucket = bucketOf({ consistency: 'strong' })
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), segmentBytes: 65536 }).open()
  const keys = ['{t}a', '{t}b', '{t}c'].map(bytesOf)
  const putAsLeader = (firstSequence: number, value: string, some: readonly Uint8Array[]): StepResult => {
    const mutation = { ...bareMutation('put'), operand: bytesOf(value) }
    const items = [encodeRequest({ writer: undefined, operations: some.map((key) => ({ key, mutation })) })]
    const step = { kind: StepKind.run, term: 1000, firstSequence, known: [], items }
    return fixture.wait<StepResult>((done) => fixture.replica.step(bucket.id, keys[0]!, step, 60_000, 1000, done))
      .response!
  }
  const values = () => keys.map((key) => fixture.get(key, bucket).values.map(({ value }) => textOf(value))[0])
  const finish = async (): Promise<void> => {
    const finished = finishIntents(fixture.replica, [bucket], [partitionOfKey(keys[0]!)])
    fixture.settle()
    await finished
  }
  putAsLeader(1, 'before', [keys[0]!])
  const [intent] = putAsLeader(10, 'transaction', keys).written
  putAsLeader(20, 'later', [keys[2]!])
  assert.deepEqual(values(), ['before', undefined, 'later'])
  await finish()
  assert.deepEqual(values(), ['transaction', 'transaction', 'later'])
  const claim = { kind: StepKind.claimIntent, term: 2000, firstSequence: 1, known: [], items: [] }
  const claimed = fixture.wait<StepResult>((done) =>
    fixture.replica.step(bucket.id, keys[0]!, claim, 60_000, 1000, done),
  )
  assert.deepEqual(
    [intent!, claimed.response!.written[0]!].map(({ set }) => Buffer.from(set).includes('transaction')),
    [true, false],
    'A later leader finds no intent',
  )
})
