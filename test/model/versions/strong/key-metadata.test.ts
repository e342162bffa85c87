import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits, Limits } from '../../../../src/config.ts'
import { compareBallots } from '../../../../src/model/versions/ballot.ts'
import {
  decodeKeyMetadata,
  emptyKeyMetadata,
  encodeKeyMetadata,
  etagOfText,
  etagText,
  type KeyMetadata,
  keptUntilMsOf,
  metadataBytes,
} from '../../../../src/model/versions/strong/key-metadata.ts'
import { toHex } from '../../../support/bytes.ts'
import { fc } from '../../../support/property.ts'

const metadata: KeyMetadata = {
  etag: { term: 2 ** 32 + 1, sequence: 2 },
  modifiedAtMs: 3,
  forgottenMs: 4,
  isInTransaction: true,
  replyCache: [
    { id: 5, isKeyed: false, openFrom: 6, timeMs: 0x10, responses: [{ sequence: 7, response: Uint8Array.of(0xaa) }] },
    { id: 8, isKeyed: true, openFrom: 0, timeMs: 0x20, responses: [] },
  ],
}

test('encodeKeyMetadata() is stored and sent to peers: its bytes never change', () => {
  const expected = [
    'e027090000000000', // kept until ten minutes after the keyed request
    '0100000001000000 0200000000000000 0300000000000000 0400000000000000 01',
    '0500000000000000 00 0600000000000000 1000000000000000 0100 0700000000000000 01000000 aa',
    '0800000000000000 01 0000000000000000 2000000000000000 0000',
  ]
  const bytes = encodeKeyMetadata(metadata)
  assert.equal(toHex(bytes), expected.join('').replaceAll(' ', ''))
  assert.deepEqual(decodeKeyMetadata(bytes), metadata)
  assert.deepEqual(
    [metadataBytes(metadata), metadataBytes(emptyKeyMetadata)],
    [bytes.length, encodeKeyMetadata(emptyKeyMetadata).length],
  )
})

test('Key metadata is kept until no writer may repeat a request', () => {
  const keptUntilMs = (replyCache: KeyMetadata['replyCache']): number =>
    keptUntilMsOf(encodeKeyMetadata({ ...emptyKeyMetadata, replyCache }))
  assert.equal(keptUntilMs([]), 0)
  assert.equal(keptUntilMs(metadata.replyCache.slice(0, 1)), 0x10 + 2 * Limits.repeatMsMax)
  assert.equal(keptUntilMs(metadata.replyCache), 0x20 + BucketLimits.idempotencyMs)
})

test('Key metadata is kept until the horizon refuses the requests that it has forgotten', () => {
  // A leader with a fast clock forgets early. Without the metadata, a repeat would apply again.
  assert.equal(keptUntilMsOf(encodeKeyMetadata({ ...emptyKeyMetadata, forgottenMs: 77 })), 77)
})

test('etagText() sorts as the ETags do, and etagOfText() reverses it', () => {
  const part = fc.oneof(fc.nat(3), fc.constantFrom(2 ** 32 - 1, 2 ** 32, 2 ** 53 - 1), fc.maxSafeNat())
  const etag = fc.record({ term: part, sequence: part }, { noNullPrototype: true })
  fc.assert(
    fc.property(etag, etag, (a, b) => {
      assert.deepEqual(etagOfText(etagText(a)), a)
      assert.equal(etagText(a) < etagText(b), compareBallots(a, b) < 0)
    }),
  )
  const text = etagText({ term: 2 ** 32 + 10, sequence: 11 })
  assert.equal(text, '000000010000000a000000000000000b')
  for (const other of ['', text.slice(16), `${text}0`, `${text}\n`, text.toUpperCase(), `002${text.slice(3)}`]) {
    assert.equal(etagOfText(other), undefined, other)
  }
})
