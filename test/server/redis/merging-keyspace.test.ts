import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { FieldEdit } from '../../../src/model/versions/merging/edit.ts'
import { changesType, dropsTotal, foldField } from '../../../src/server/redis/merging-keyspace.ts'

const remove: FieldEdit = { removes: true, value: undefined, isJson: false, amount: undefined }
const put: FieldEdit = { ...remove, value: Uint8Array.of(0x31) }
const add = (amount: bigint): FieldEdit => ({ ...remove, removes: false, amount })

test('changesType() holds only if both edits name a type, and the types differ', () => {
  for (const [earlier, next, expected] of [
    ['string', 'set', true],
    ['set', 'set', false],
    [undefined, 'set', false],
    ['set', undefined, false],
  ] as const)
    assert.equal(changesType(earlier, next), expected, `${earlier} ${next}`)
})

test('dropsTotal() holds if a command removes or replaces a field that was incremented', () => {
  for (const [row, [indices, fields, expected]] of (
    [
      [[0], 'all', true],
      [[], 'all', false],
      [[0], [['a', put]], true],
      [[0], [['a', remove]], true],
      [[0], [['a', add(1n)]], false],
      [[0], [['b', remove]], false],
    ] as const
  ).entries())
    assert.equal(dropsTotal(new Map([['a', [...indices]]]), fields), expected, `row ${row}`)
})

test('foldField() adds increments to the earlier edits, and lets a put or a removal replace them', () => {
  for (const [edits, expected, indices] of [
    [[add(1n), add(2n)], add(3n), [0, 1]],
    [[put, add(2n)], { ...put, amount: 2n }, [1]],
    [[add(1n), put], put, []],
    [[add(1n), remove, add(2n)], { ...remove, amount: 2n }, [2]],
  ] as const) {
    const reduced = { fields: new Map<string, FieldEdit>(), increments: new Map<string, number[]>() }
    for (const [index, edit] of edits.entries()) foldField(reduced, 'a', edit, index)
    assert.deepEqual([reduced.fields.get('a'), reduced.increments.get('a')], [expected, indices])
  }
})
