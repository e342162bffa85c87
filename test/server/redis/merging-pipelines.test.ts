/** What Redis clients get if the origin of a key in a merging bucket refuses a SET NX. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { WriteResponse } from '../../../src/model/requests.ts'
import { RedisHarness } from './redis-harness.ts'

/** Sends a pipeline to a bucket that stores nothing. Returns the first word of each reply. */
async function repliesTo(lines: readonly string[], refusal: SunwiseError): Promise<string[]> {
  await using harness = await RedisHarness.start()
  Object.assign(harness.bucket, { consistency: 'available', conflict: 'merge', nonExclusiveNx: true })
  harness.router.mutate = (_bucket, { edit }, done) => {
    const response = { totals: [] } as unknown as WriteResponse
    setImmediate(() => (edit?.ifAbsent ? done(refusal, undefined) : done(undefined, response)))
  }
  using client = await harness.connect()
  // The commands wait for this write, and then run together.
  client.write(['DEL k', ...lines, ''].join('\r\n'))
  assert.equal(await client.next(), 0)
  const replies: string[] = []
  for (const _ of lines) {
    const reply = await client.next()
    replies.push(
      String(typeof reply === 'object' && reply !== null && 'error' in reply ? reply.error : reply).split(' ')[0]!,
    )
  }
  return replies
}

test('SET NX may follow a read in a pipeline', async () => {
  const exists = new SunwiseError('PRECONDITION_FAILED', 'Exists', { outcome: 'none' })
  assert.deepEqual(await repliesTo(['GET k', 'SETNX k v'], exists), ['null', '0'])
})

test('The error of a SET NX does not fail the rest of its pipeline', async () => {
  const tooLarge = new SunwiseError('VALUE_TOO_LARGE', 'Too large', { outcome: 'none' })
  assert.deepEqual(await repliesTo(['SETNX k large', 'SET k v'], tooLarge), ['ERR', 'OK'])
})

test('EXEC does not report a SET NX that may still win as aborted', async () => {
  const hedged = new SunwiseError('PRECONDITION_FAILED', 'Exists', { outcome: 'unknown' })
  assert.deepEqual(await repliesTo(['MULTI', 'SETNX k v', 'EXEC'], hedged), ['OK', 'QUEUED', 'UNKNOWN'])
})
