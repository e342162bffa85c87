import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import type { KeyPage } from '../../../src/engine/shard/key-page.ts'
import { ListSelection } from '../../../src/engine/shard/list-selection.ts'
import { toBytes } from '../../support/bytes.ts'
import { listedRecord } from './listed-record.ts'

const limits = { limit: 3, bytesMax: 1_000_000, withValues: false }
const stoppedAt = toBytes('z')

function pageOf(keys: number, end?: Uint8Array): KeyPage {
  return { records: new Array(keys).fill(listedRecord('key')), visits: keys, skipped: 0, stoppedAt: end }
}

test('ListSelection.take() stops at the limits of keys and bytes', () => {
  const cases = [
    ['all that fit', {}, 2, 2],
    ['up to the limit', {}, 5, 3],
    ['up to the bytes of the keys', { bytesMax: 56 }, 5, 2],
    ['values count', { bytesMax: 56, withValues: true }, 5, 1],
    ['values that another replica sends count', { bytesMax: 56, isValueless: true }, 5, 1],
    ['the first record always fits', { bytesMax: 1 }, 5, 1],
  ] as const
  const staysWhole = false
  for (const [name, change, keys, taken] of cases)
    assert.equal(new ListSelection({ ...limits, ...change }).take(pageOf(keys), staysWhole), taken, name)
})

test('ListSelection exceeds the limit of keys only for a whole partition, and never that of bytes', () => {
  const cases = [
    ['a whole partition', {}, pageOf(5), true, 5],
    ['a page that ended early', {}, pageOf(5, stoppedAt), false, 3],
    ['too many keys', {}, pageOf(Limits.listWholeKeysMax + 1), false, 3],
    ['exactly the bytes', { bytesMax: 5 * 28 }, pageOf(5), true, 5],
    ['too many bytes', { bytesMax: 5 * 28 - 1 }, pageOf(5), false, 4],
  ] as const
  const staysWhole = true
  for (const [name, change, page, fits, taken] of cases) {
    const selection = new ListSelection({ ...limits, ...change })
    assert.deepEqual([selection.fitsWhole(page), selection.take(page, staysWhole)], [fits, taken], name)
  }
})
