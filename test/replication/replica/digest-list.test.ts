import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import { decodeDigestList, digestsPerListMax, encodeDigestList } from '../../../src/replication/replica/digest-list.ts'

const entry = { key: Uint8Array.of(7, 8), digest: { low: 1, high: 0xffff_fffe }, term: 2 ** 32 + 5 }

test('A digest list has the bytes of its golden vector', () => {
  const bytes = encodeDigestList([entry])
  assert.equal(Buffer.from(bytes).toString('hex'), '02000000070801000000feffffff0500000001000000')
  assert.deepEqual(decodeDigestList(bytes), [entry])
})

test('decodeDigestList() refuses empty and truncated lists, and invalid keys', () => {
  const bytes = encodeDigestList([entry, entry])
  for (let end = 0; end < bytes.length; end++)
    assert.equal(decodeDigestList(bytes.slice(0, end))?.length, end === bytes.length / 2 ? 1 : undefined)
  for (const length of [0, Limits.keyBytesMax + 1])
    assert.equal(decodeDigestList(encodeDigestList([{ ...entry, key: new Uint8Array(length) }])), undefined)
})

test('decodeDigestList() ignores the entries beyond the limit', () => {
  const bytes = encodeDigestList(new Array(digestsPerListMax + 1).fill(entry))
  assert.equal(decodeDigestList(bytes)?.length, digestsPerListMax)
})
