import assert from 'node:assert/strict'
import { test } from 'node:test'
import { assignColors, shorten } from '../../src/console/components/node-labels.ts'

test('nodes keep their colours, and a new node gets a free one', () => {
  const first = assignColors(new Map(), ['b', 'c', 'd'])
  const second = assignColors(first, ['a', 'b', 'c', 'd'])
  assert.deepEqual(Object.fromEntries(second), { b: 0, c: 1, d: 2, a: 3 })
  assert.deepEqual(Object.fromEntries(assignColors(second, ['a', 'b', 'd', 'e'])), { b: 0, d: 2, a: 3, e: 1 })
})

test('a short name keeps what tells a node from the others', () => {
  const shortened = (...names: string[]): string[] => names.map((name) => shorten(name, names))
  assert.deepEqual(shortened('db1.example', 'db2.example'), ['db1.example', 'db2.example'])
  assert.deepEqual(shortened('sunwise-1.svc.cluster.local', 'sunwise-10.svc.cluster.local'), [
    'sunwise-1',
    'sunwise-10',
  ])
  assert.deepEqual(shortened('db.eu.example.com', 'db.us.example.com'), ['db.eu', 'db.us'])
  assert.deepEqual(shortened('production-sunwise-0', 'production-sunwise-1'), ['productio…se-0', 'productio…se-1'])
  assert.deepEqual(shortened('192.168.100.13:7000', '192.168.101.13:7000'), ['…8.100.13:7000', '…8.101.13:7000'])
})
