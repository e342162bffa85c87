/** A replica compares the digest of a record without copying its value. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { firstWantedBy } from '../../../src/cluster/replica/thread-reads.ts'
import { Limits } from '../../../src/config.ts'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { handlerOf } from '../../../src/engine/frames/operation.ts'
import { RequestFlag } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFlag, ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { MemtableReader } from '../../../src/engine/storage/memory/memtable-reader.ts'
import { digestResultOf } from '../../buckets/coordinator-fixture.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { entryOf } from '../../support/engine/request-frames.ts'
import { bucketOf, ShardFixture } from '../../support/engine/shard-fixture.ts'

for (const keyBytes of [1, 176, 177, Limits.keyBytesMax]) {
  test(`LocalShards: returns a digest, confirms it, or returns the whole record, for a key of ${keyBytes} bytes`, (t) => {
    const fixture = new ShardFixture({
      disk: new SimDisk({ random: new SeededRandom('digests'), completions: 'immediate' }),
      clock: new SimClock(),
      segmentBytes: 16384,
    }).open()
    const key = new Uint8Array(keyBytes).fill(7)
    fixture.put(key, new Uint8Array(3000).fill(9), { ttlMs: 1000, contentType: `text/${'x'.repeat(200)}` })
    const read = (flags: number, digest: Uint8Array = new Uint8Array(8)): ResponseFrame => {
      const copy = new ResponseFrame()
      const handler = handlerOf((result) => (result instanceof SunwiseError ? assert.fail(result) : copy.copy(result)))
      fixture.replica.submit(entryOf(FrameKind.read, key, digest, { bucketId: bucketOf().id, flags }), handler, 0)
      return copy
    }
    const whole = read(0)
    assert.ok(whole.bodyBytes > 3000)
    assert.deepEqual(read(RequestFlag.hasDigest).body, whole.body)

    const { mock } = t.mock.method(MemtableReader.prototype, 'readRecord')
    const digest = read(RequestFlag.digestOnly).body
    assert.deepEqual(digest, digestResultOf(whole).body)
    assert.ok(read(RequestFlag.hasDigest, digest).has(ResponseFlag.same))
    const hasSpaceForValue = mock.calls.map((call) => call.arguments[6].byteLength > 3000)
    assert.deepEqual(hasSpaceForValue, [keyBytes > 176, keyBytes > 176])
  })
}

test('firstWantedBy() is the head of a record only for a read that confirms a short key', () => {
  const { hasDigest, digestOnly, byDots } = RequestFlag
  const cases = [
    [0, 1, 'record'],
    [byDots, 1, 'bounds'],
    [hasDigest, 176, 'head'],
    [digestOnly | byDots, 176, 'head'],
    [hasDigest, 177, 'record'],
    [hasDigest | byDots, 177, 'bounds'],
  ] as const
  for (const [flags, keyBytes, wanted] of cases) {
    const read = entryOf(FrameKind.read, new Uint8Array(keyBytes), new Uint8Array(8), { flags })
    assert.equal(firstWantedBy(read), wanted, `flags ${flags}, a key of ${keyBytes} bytes`)
  }
})
