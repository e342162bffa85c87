import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits } from '../../../../src/config.ts'
import { fieldRemoval, noEdit } from '../../../../src/model/versions/merging/edit.ts'
import { growsTooLarge, hasWrongType, overflows, sizeOfField } from '../../../../src/model/versions/merging/refusals.ts'

test('hasWrongType() refuses only an edit of fields, on a value of another type', () => {
  const fields = new Map([['f', fieldRemoval]])
  const keyTypes = [undefined, 'hash', 'set', 'string'] as const
  for (const [name, change, refused] of [
    ['of a hash', { type: 'hash', fields }, ['set', 'string']],
    ['of a counter', { type: 'string', fields }, ['hash', 'set']],
    ['a removal', { type: undefined, fields }, ['string']],
    ['a put', { type: 'hash', fields, clears: true }, []],
    ['a touch', {}, []],
  ] as const)
    assert.deepEqual(
      keyTypes.filter((keyType) => hasWrongType({ ...noEdit, ...change }, keyType)),
      refused,
      name,
    )
})

test('overflows() lets a total beyond the limit return, unless it must be a safe integer', () => {
  const max = 2n ** 59n
  const safe = BigInt(Number.MAX_SAFE_INTEGER)
  for (const [base, amount, needsSafeTotals, expected] of [
    [max - 1n, 1n, false, false],
    [max, 1n, false, true],
    [max + 5n, -1n, false, false],
    [max + 5n, -2n * max - 6n, false, true],
    [safe - 1n, 1n, true, false],
    [safe, 1n, true, true],
    [safe + 5n, -1n, true, true],
  ] as const) {
    for (const sign of [1n, -1n])
      assert.equal(overflows(sign * base, sign * amount, needsSafeTotals), expected, `${sign} * (${base} + ${amount})`)
  }
})

test('growsTooLarge() has a limit for edits, one for puts and that of the bucket, but lets a value shrink', () => {
  const { mergingValueBytesMax: editMax, mergingPutBytesMax: putMax } = BucketLimits
  for (const [clears, oldBytes, bytes, valueBytesMax, expected] of [
    [false, 0, editMax, Infinity, false],
    [false, 0, editMax + 1, Infinity, true],
    [false, editMax + 1, editMax + 1, Infinity, false],
    [true, 0, putMax + 16, Infinity, false],
    [true, 0, putMax + 17, Infinity, true],
    [true, 0, 116, 100, false],
    [true, 0, 117, 100, true],
  ] as const)
    assert.equal(
      growsTooLarge({ ...noEdit, clears }, oldBytes, bytes, valueBytesMax),
      expected,
      `${oldBytes} to ${bytes}`,
    )
})

test('sizeOfField() counts 16 bytes, the name and the value', () => {
  const values = [undefined, 1000n, { value: new Uint8Array(5) }]
  assert.deepEqual(
    values.map((value) => sizeOfField('0abc', value)),
    [0, 19, 24],
  )
})
