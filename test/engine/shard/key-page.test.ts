import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sourceOfNextKey } from '../../../src/engine/shard/key-page.ts'
import { toBytes } from '../../support/bytes.ts'
import { listedRecord } from './listed-record.ts'

test('sourceOfNextKey() takes the earlier key, and none from tables beyond the keys known from memory', () => {
  const cases: { memory?: string; tables?: string; through?: string; isReverse?: true; expected?: string }[] = [
    {},
    { memory: 'b', expected: 'memory' },
    { tables: 'b', expected: 'tables' },
    { memory: 'b', tables: 'c', expected: 'memory' },
    { memory: 'c', tables: 'b', expected: 'tables' },
    { memory: 'b', tables: 'b', expected: 'both' },
    { tables: 'm', through: 'm', expected: 'tables' },
    { tables: 'p', through: 'm' },
    { isReverse: true, memory: 'b', tables: 'c', expected: 'tables' },
    { isReverse: true, memory: 'b', tables: 'b', expected: 'both' },
    { isReverse: true, tables: 'p', through: 'm', expected: 'tables' },
    { isReverse: true, tables: 'k', through: 'm' },
  ]
  const recordOf = (key: string | undefined) => (key === undefined ? undefined : listedRecord(key))
  for (const each of cases) {
    const range = { bucketId: 1, low: toBytes('a'), high: toBytes('z'), isReverse: each.isReverse ?? false }
    const through = each.through === undefined ? undefined : toBytes(each.through)
    const source = sourceOfNextKey(recordOf(each.memory), recordOf(each.tables), through, range)
    assert.equal(source, each.expected, JSON.stringify(each))
  }
})
