import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Database } from '../database.ts'

test('SET follows its conditions, and keeps or replaces the expiry', () => {
  new Database().check(
    ['set k a xx', null],
    ['set k a nx get px 1500', null],
    ['set k b nx get', 'a'],
    ['set k c xx keepttl', 'OK'],
    ['pttl k', 1500],
    ['getset k d', 'c'],
    ['pttl k', -1],
    ['set k e nx xx', '-ERR syntax error'],
    ['set k e ex 1 keepttl', '-ERR syntax error'],
    ['set k e ex 0', "-ERR invalid expire time in 'set' command"],
    ['getex k ex 5', 'd'],
    ['getex k', 'd'],
    ['pttl k', 5000],
    ['set k e pxat 1', 'OK'],
    ['exists k', 0],
  )
})

test('A string has the content type of text while it is valid UTF-8', () => {
  const database = new Database()
  database.check(['set k caf\xc3', 'OK'])
  assert.equal(database.shown('k')[0], 'application/octet-stream')
  database.check(['append k \xa9', 5])
  assert.deepEqual(database.shown('k'), ['text/plain; charset=utf-8', 'café'])
})

test('A plain SET, SETEX or MSET reads nothing', () => {
  const database = new Database()
  for (const line of ['set k v', 'set k v ex 1', 'setex k 1 v', 'psetex k 1 v', 'mset a 1 b 2']) {
    assert.equal(
      database.run(
        line,
        database.keyspace(() => assert.fail(line)),
      ),
      'OK',
    )
  }
})

test('Ranges are clamped, gaps are zeros, and a huge offset allocates nothing', () => {
  new Database().check(
    ['setrange k 2 abc', 5],
    ['getrange k -100 100', '\0\0abc'],
    ['getrange k -2 -1', 'bc'],
    ['getrange k -1 -2', ''],
    ['setrange k 4611686018427387904 a', /^-ERR the value would have/],
  )
})

test('MSET and MSETNX write all of their keys or none', () => {
  const database = new Database()
  database.valueBytesMax = 3
  database.check(
    ['mset a 1 b long', /^-ERR the value would have/],
    ['msetnx b 1', 1],
    ['msetnx a 2 b 2', 0],
    ['mget a b', [null, '1']],
  )
})

test('GETRANGE compares its indices with all 64 bits', () => {
  new Database().check(['set k abc', 'OK'], ['getrange k -9223372036854775807 -9223372036854775808', ''])
})

test('An option of SET or GETEX may be repeated, but not contradicted', () => {
  const refused = [
    'set k v xx nx',
    'set k v ex 1 px 1',
    'set k v keepttl ex 1',
    'set k v persist',
    'set k v ex',
    'getex k persist ex 1',
    'getex k keepttl',
    'getex k nx',
    'getex k get',
  ]
  new Database().check(
    ['set k v nx NX ex 1 ex 2', 'OK'],
    ['set k v keepttl xx keepttl', 'OK'],
    ['pttl k', 2000],
    ['getex k persist persist', 'v'],
    ['pttl k', -1],
    ...refused.map((line) => [line, '-ERR syntax error'] as const),
  )
})
