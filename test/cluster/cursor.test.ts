import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SipHash } from '../../src/base/hashing/siphash.ts'
import { CursorCodec } from '../../src/cluster/cursor.ts'
import { Limits } from '../../src/config.ts'
import { toBytes, toHex } from '../support/bytes.ts'
import { fc } from '../support/property.ts'
import { scale } from '../tier.ts'

const clusterKey = Uint8Array.from({ length: 16 }, (_, index) => index)
const codec = new CursorCodec(new SipHash(clusterKey))
const scopeOf = (bucketId: number) => ({ bucketId, prefix: toBytes('k'), values: false })

test('CursorCodec: cursors have a fixed encoding', () => {
  assert.equal(
    toHex(codec.encode(scopeOf(0x8000_0001), { partition: 0x3ff, after: toBytes('key') })),
    ['03', '01', 'ff03', '6b6579', '68c5f716f20442de'].join(''),
  )
  assert.equal(
    toHex(codec.encode(scopeOf(1), { partition: 2, after: undefined })),
    ['03', '00', '0200', 'fead5bc4453d759d'].join(''),
  )
})

test('CursorCodec: decodes the positions that it encoded', () => {
  fc.assert(
    fc.property(
      fc.nat(1023),
      fc.option(fc.uint8Array({ maxLength: 64 }), { nil: undefined }),
      fc.integer({ min: 0, max: 0xffff_ffff }),
      (partition, after, bucketId) => {
        const decoded = codec.decode(scopeOf(bucketId), codec.encode(scopeOf(bucketId), { partition, after }))
        assert.equal(decoded?.partition, partition)
        assert.deepEqual(decoded.after, after)
      },
    ),
    { numRuns: 100 * scale },
  )
  const longest = new Uint8Array(Limits.keyBytesMax).fill(7)
  assert.deepEqual(codec.decode(scopeOf(1), codec.encode(scopeOf(1), { partition: 5, after: longest })), {
    partition: 5,
    after: longest,
  })
})

test('CursorCodec refuses modified cursors and cursors of other buckets or clusters', () => {
  const cursor = codec.encode(scopeOf(1), { partition: 5, after: toBytes('some key') })
  assert.equal(codec.decode(scopeOf(2), cursor), undefined)
  assert.equal(new CursorCodec(new SipHash(new Uint8Array(16))).decode(scopeOf(1), cursor), undefined)
  for (let bit = 0; bit < 8 * cursor.length; bit++) {
    const changed = cursor.slice()
    changed[bit >>> 3]! ^= 1 << (bit & 7)
    assert.equal(codec.decode(scopeOf(1), changed), undefined, `bit ${bit}`)
  }
  for (let length = 0; length < cursor.length; length++) {
    assert.equal(codec.decode(scopeOf(1), cursor.subarray(0, length)), undefined, `${length} bytes`)
  }
  assert.equal(codec.decode(scopeOf(1), new Uint8Array([...cursor, 0])), undefined)
})

test('CursorCodec reads a view into a larger buffer', () => {
  const cursor = codec.encode(scopeOf(1), { partition: 5, after: toBytes('k') })
  const larger = new Uint8Array(cursor.length + 7)
  larger.set(cursor, 3)
  const decoded = codec.decode(scopeOf(1), larger.subarray(3, 3 + cursor.length))
  assert.deepEqual(decoded, { partition: 5, after: toBytes('k') })
})

test('CursorCodec refuses a cursor with another prefix or values', () => {
  const changes = [{}, ...['', 'K', 'ke'].map((prefix) => ({ prefix: toBytes(prefix) })), { values: true }]
  const scopes = changes.map((change) => ({ ...scopeOf(1), ...change }))
  for (const own of scopes) {
    const cursor = codec.encode(own, { partition: 5, after: toBytes('key') })
    assert.deepEqual(
      scopes.filter((scope) => codec.decode(scope, cursor) !== undefined),
      [own],
    )
  }
})
