import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  deletesInPlace,
  firstPassReplacesInPlace,
  isClosed,
  lacksSpaceForId,
  limitExceeded,
  type OldRecord,
  putsInPlace,
  staysDeleted,
} from '../../../src/buckets/available/write-rules.ts'
import { BucketLimits } from '../../../src/config.ts'
import { emptyVersionSet, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { contextOf, mutationOf, setOf, versionOf } from '../../model/versions/sets.ts'

const plain: OldRecord = { count: 1, isBlind: false, isTombstone: false, stamp: { timeUs: 20, id: 5 } }
const blind = { ...plain, isBlind: true }
/** A cursor keeps the other fields of the record that it has loaded before. */
const absent = { count: 0, isBlind: true, isTombstone: true, stamp: { timeUs: 99, id: 0 } }
const context = contextOf(emptyVersionSet)

test('putsInPlace() and deletesInPlace() leave blind versions and needless deletes to the general path', () => {
  for (const [name, old, puts, deletes, deletesIfDamaged] of [
    ['absent', absent, true, false, true],
    ['a value', plain, true, true, true],
    ['a tombstone', { ...plain, isTombstone: true }, true, false, false],
    ['blind', blind, false, false, false],
  ] as const) {
    const actual = [putsInPlace(old), deletesInPlace(old, false), deletesInPlace(old, true)]
    assert.deepEqual(actual, [puts, deletes, deletesIfDamaged], name)
  }
})

test('firstPassReplacesInPlace() replaces only a blind version with an earlier stamp', () => {
  for (const [name, old, timeUs, id, expected] of [
    ['absent', absent, 1, 1, true],
    ['a later time', blind, 21, 1, true],
    ['a higher id', blind, 20, 6, true],
    ['a duplicate', blind, 20, 5, false],
    ['a lower id', blind, 20, 4, false],
    ['an earlier time', blind, 19, 9, false],
    ['not blind', plain, 21, 9, false],
  ] as const)
    assert.equal(firstPassReplacesInPlace(old, timeUs, id), expected, name)
})

test('isClosed() refuses only stamps before the closed timestamp', () => {
  assert.deepEqual(
    [6999, 7000, 7001].map((timeUs) => isClosed(timeUs, 7)),
    [true, false, false],
  )
})

test('staysDeleted() holds if there is no value before or after, and no context to record', () => {
  const deleted = setOf([versionOf(0, 1, { tombstone: true })], [])
  const expired = setOf([versionOf(0, 1, { expiresAtMs: 1 })], [])
  for (const [name, set, next, change, isStored, expected] of [
    ['absent', emptyVersionSet, deleted, {}, false, true],
    ['absent, with a context', emptyVersionSet, deleted, { context }, false, true],
    ['deleted', deleted, deleted, {}, true, true],
    ['deleted, with a context', deleted, deleted, { context }, true, false],
    ['expired', expired, deleted, {}, true, false],
    ['a put', deleted, expired, {}, true, false],
  ] as const)
    assert.equal(staysDeleted(set, next, mutationOf(change), isStored), expected, name)
})

test('lacksSpaceForId() refuses only a new write with a context, at the limit', () => {
  const { dedupIdsMax } = BucketLimits
  for (const [name, length, id, isBlind, expected] of [
    ['below the limit', dedupIdsMax - 1, 1e9, false, false],
    ['at the limit', dedupIdsMax, 1e9, false, true],
    ['blind', dedupIdsMax, 1e9, true, false],
    ['a duplicate', dedupIdsMax, 1, false, false],
  ] as const) {
    const set = { ...emptyVersionSet, dedupIds: Array.from({ length }, (_, id) => ({ id, expiresAtUs: 1 })) }
    assert.equal(lacksSpaceForId(set, mutationOf({ stamp: { timeUs: 1, id }, isBlind })), expected, name)
  }
})

test('limitExceeded() limits the number of siblings, their size, and the size of a record', () => {
  const { siblingsMax } = BucketLimits
  const withVersions = (length: number): VersionSet =>
    setOf(
      Array.from({ length }, (_, actor) => versionOf(actor, 1)),
      [],
    )
  for (const [before, after, bytes, siblingBytesMax, expected] of [
    [1, siblingsMax, 100, 100, undefined],
    [siblingsMax, siblingsMax + 1, 1, 100, 'TOO_MANY_SIBLINGS'],
    [siblingsMax + 1, siblingsMax + 1, 1, 100, undefined],
    [1, 2, 101, 100, 'VERSION_SET_TOO_LARGE'],
    [1, 2, 201, Infinity, 'VERSION_SET_TOO_LARGE'],
    [1, 1, 200, 100, undefined],
    [1, 1, 201, 100, 'VALUE_TOO_LARGE'],
  ] as const) {
    const code = limitExceeded(withVersions(before), withVersions(after), bytes, siblingBytesMax, 200)
    assert.equal(code, expected, `${before} to ${after} versions of ${bytes} bytes`)
  }
})
