import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeSet } from '../../../../src/engine/storage/portable-record.ts'
import { emptyVersionSet, type VersionSet } from '../../../../src/model/versions/version-set.ts'
import { DotLedger } from './dot-ledger.ts'

const actors = { lowOf: (actor: number) => 100 + actor, highOf: () => 7 }

function setOf(actor: number, counter: number, value: string, tombstone = false): Uint8Array {
  const version = {
    actor,
    counter,
    stamp: undefined,
    isBlind: false,
    expiresAtMs: 0,
    tombstone,
    contentType: 'text/plain',
    value: Buffer.from(value),
  }
  const set: VersionSet = { ...emptyVersionSet, vector: [{ actor, counter }], versions: [version] }
  return encodeSet(set, actors)
}

test('DotLedger: detects a dot that names two writes, of one key, of two keys, or of a delete', () => {
  const ledger = new DotLedger()
  assert.equal(ledger.note('{a}one', setOf(1, 1, '11')), undefined)
  assert.equal(ledger.note('{a}one', setOf(1, 1, '11')), undefined)
  assert.equal(ledger.note('{a}one', setOf(2, 1, '12')), undefined)
  assert.equal(ledger.note('{a}one', setOf(1, 2, '13')), undefined)
  // Each partition has its own counters.
  assert.equal(ledger.note('{b}one', setOf(1, 1, '14')), undefined)
  assert.equal(ledger.count, 4)
  assert.match(ledger.note('{a}one', setOf(1, 1, '15')) ?? '', /one dot for two writes/)
  assert.match(ledger.note('{a}two', setOf(1, 1, '11')) ?? '', /one dot for two writes/)
  assert.match(ledger.note('{a}one', setOf(1, 1, '', true)) ?? '', /one dot for two writes/)
  assert.match(ledger.note('{a}one', new Uint8Array(3)) ?? '', /cannot be read/)
})
