import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  growsValue,
  isDeletedMergingValue,
  isNeededStrongRecord,
  mayReplaceInPlace,
  mayUseDeleteReserve,
} from '../../../src/engine/shard/merge-rules.ts'
import { RecordCursor } from '../../../src/engine/storage/record-cursor.ts'
import { mergingContentType } from '../../../src/model/versions/content-types.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import { setOf, versionOf } from '../../model/versions/sets.ts'
import { toBytes } from '../../support/bytes.ts'

type Fields = {
  blindAtUs?: number
  expiresAtMs?: number
  isTombstone?: boolean
  valueBytes?: number
  metadataBytes?: number
}

function record({
  blindAtUs = 0,
  expiresAtMs = 0,
  isTombstone = false,
  valueBytes = 0,
  metadataBytes = 0,
}: Fields = {}): RecordCursor {
  const cursor = Object.assign(new RecordCursor(), { count: 1, isBlind: blindAtUs > 0, expiresAtMs, isTombstone })
  cursor.stamp.timeUs = blindAtUs
  cursor.value.length = valueBytes
  cursor.metadata.length = metadataBytes
  return cursor
}

const absent = new RecordCursor()

test('mayReplaceInPlace() needs two blind writes in order, or two plain ones', () => {
  const cases = [
    ['a blind write of a new key', record({ blindAtUs: 5 }), absent, true],
    ['a later stamp', record({ blindAtUs: 6, expiresAtMs: 9 }), record({ blindAtUs: 5 }), true],
    ['the same stamp', record({ blindAtUs: 5 }), record({ blindAtUs: 5 }), false],
    ['an earlier stamp', record({ blindAtUs: 4 }), record({ blindAtUs: 5 }), false],
    ['only the new one is blind', record({ blindAtUs: 5 }), record(), false],
    ['only the old one is blind', record(), record({ blindAtUs: 5 }), false],
    ['neither is blind', record(), record(), true],
    ['the new one expires', record({ expiresAtMs: 9 }), absent, false],
    ['the new one has metadata', record({ metadataBytes: 40 }), record(), false],
    ['the old one has metadata', record(), record({ metadataBytes: 40 }), false],
  ] as const
  for (const [name, next, old, expected] of cases) assert.equal(mayReplaceInPlace(next, old), expected, name)
})

test('growsValue() holds for a new value, even an empty one, and for a longer one', () => {
  const cases = [
    ['a new key', record(), absent, true],
    ['after a delete', record(), record({ isTombstone: true }), true],
    ['longer', record({ valueBytes: 4 }), record({ valueBytes: 3 }), true],
    ['as long', record({ valueBytes: 3 }), record({ valueBytes: 3 }), false],
    ['a delete', record({ isTombstone: true }), absent, false],
  ] as const
  for (const [name, next, old, expected] of cases) assert.equal(growsValue(next, old), expected, name)
})

test('isDeletedMergingValue() needs a version, and only empty states', () => {
  // The second byte of a state has its flags.
  const state = (flags: number) => versionOf(0, 1, { contentType: mergingContentType, value: Uint8Array.of(0, flags) })
  const cases = [
    ['no version', [], false],
    ['an empty state', [state(0xff)], true],
    ['a sibling with a value', [state(0xff), state(0)], false],
    ['a tombstone', [versionOf(0, 1, { tombstone: true })], false],
  ] as const
  for (const [name, versions, expected] of cases)
    assert.equal(isDeletedMergingValue(setOf(versions, [])), expected, name)
})

test('isNeededStrongRecord() holds in a transaction, and for a value that does not grow', () => {
  const strong = (value: string, isInTransaction: boolean) => ({
    ...setOf([versionOf(0, 1, { value: toBytes(value) })], []),
    metadata: encodeKeyMetadata({ ...emptyKeyMetadata, isInTransaction }),
  })
  const cases = [
    { value: 'new', isInTransaction: false, expected: true },
    { value: 'longer', isInTransaction: false, expected: false },
    { value: 'longer', isInTransaction: true, expected: true },
  ]
  for (const { value, isInTransaction, expected } of cases)
    assert.equal(isNeededStrongRecord(toBytes('key'), strong('old', false), strong(value, isInTransaction)), expected)
})

test('mayUseDeleteReserve() needs a record in memory to replace, or a delete of one in a table', () => {
  const inMemory = { bytes: 40, isInTable: false }
  const inTable = { bytes: 40, isInTable: true }
  const cases = [
    { old: inMemory, bytes: 40, expected: true },
    { old: inMemory, bytes: 44, isDelete: true, expected: false },
    { old: inMemory, bytes: 44, isNeeded: true, expected: true },
    { old: inTable, bytes: 36, isNeeded: true, expected: false },
    { old: inTable, bytes: 44, isDelete: true, expected: true },
    { old: { bytes: 0, isInTable: false }, bytes: 36, isDelete: true, isNeeded: true, expected: false },
  ]
  for (const [index, { old, bytes, isDelete = false, isNeeded = false, expected }] of cases.entries())
    assert.equal(mayUseDeleteReserve(old, bytes, isDelete, isNeeded), expected, `Case ${index}`)
})
