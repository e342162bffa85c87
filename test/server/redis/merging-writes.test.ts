import assert from 'node:assert/strict'
import { test } from 'node:test'
import { dataCommands } from '../../../src/model/redis/data-commands.ts'
import { noEdit } from '../../../src/model/versions/merging/edit.ts'
import type { DataCall } from '../../../src/server/redis/command-group.ts'
import {
  cutPositionOf,
  dropExpired,
  removesReadValue,
  untilReadAfterWrite,
} from '../../../src/server/redis/merging-writes.ts'

/** Parses commands such as `get a, del a`. */
const callsOf = (text: string): DataCall[] =>
  text.split(', ').map((line) => {
    const args = line.split(' ')
    return { command: dataCommands.get(args[0]!)!, args, keys: [args[1]!] }
  })

test('untilReadAfterWrite() leaves a read that follows a write for the next request', () => {
  for (const [text, count] of [
    ['get a, get a', 2],
    ['get a, incr a, del a', 3],
    ['incr a, get a, incr a', 1],
    ['get a, incr a, get a', 2],
  ] as const)
    assert.equal(untilReadAfterWrite(callsOf(text)).length, count, text)
})

test('dropExpired() drops the keys whose expiry has come, and keeps those without one', () => {
  const contents = new Map([0, 99, 100, 101].map((expiresAtMs) => [`${expiresAtMs}`, { expiresAtMs }]))
  dropExpired(contents, 100)
  assert.deepEqual([...contents.keys()], ['0', '101'])
})

test('cutPositionOf() lets SET NX run alone, and cuts a pipeline before it drops a total', () => {
  for (const [createsAt, dropsTotalAt, count, mayStop, expected] of [
    [undefined, undefined, 3, true, undefined],
    [0, undefined, 1, true, undefined],
    [0, undefined, 3, true, 1],
    [2, 1, 3, true, 2],
    [undefined, 2, 3, true, 2],
    [undefined, 2, 3, false, undefined],
  ] as const)
    assert.equal(cutPositionOf({ createsAt, dropsTotalAt }, count, mayStop), expected)
})

test('removesReadValue() holds if an edit removes values of a key that was read before the last write', () => {
  for (const [text, clears, expected] of [
    ['get a, del a', true, true],
    ['get a, incr a', false, false],
    ['get b, del a', true, false],
    ['del a, get a', true, false],
  ] as const)
    assert.equal(removesReadValue(callsOf(text), [['a', { ...noEdit, clears }]]), expected, text)
})
