import assert from 'node:assert/strict'
import { test } from 'node:test'
import { judgeTerm, needsNewMemory, valueBytesOf } from '../../../src/buckets/strong/record-rules.ts'

test('judgeTerm() refuses a deposed leader, and makes a new one prepare the key', () => {
  for (const [term, recordTerm, unprepared, prepared] of [
    [5, 6, 'deposed', 'deposed'],
    [5, 5, 'run', 'run'],
    [5, 4, 'needsPrepare', 'run'],
    [5, 0, 'needsPrepare', 'run'],
    [0, 0, 'run', 'run'],
    [0, 6, 'run', 'run'],
  ] as const) {
    const verdicts = [false, true].map((isPrepared) => judgeTerm(term, recordTerm, isPrepared))
    assert.deepEqual(verdicts, [unprepared, prepared], `Term ${term}, record of ${recordTerm}`)
  }
})

test('valueBytesOf() counts a missing value as smaller than an empty one', () => {
  for (const [count, isTombstone, length, expected] of [
    [0, false, 7, -1],
    [1, true, 0, -1],
    [1, false, 0, 0],
    [2, false, 7, 7],
  ] as const)
    assert.equal(valueBytesOf({ count, isTombstone, value: { length } }), expected)
})

test('needsNewMemory() holds for a new key, and for a value whose old record is in a table', () => {
  for (const [name, old, ofValue, ofTombstone] of [
    ['absent', { bytes: 0, isInTable: false }, true, true],
    ['in a table', { bytes: 64, isInTable: true }, true, false],
    ['in memory', { bytes: 64, isInTable: false }, false, false],
  ] as const)
    assert.deepEqual([needsNewMemory(old, true), needsNewMemory(old, false)], [ofValue, ofTombstone], name)
})
