import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeNames } from '../../../src/cli/cluster/node-names.ts'

test('NodeNames: a node and its replacement may share a name, and a command takes the one that fits', () => {
  const [old, next] = ['aaaaaaaaaaaaaaaa', 'bbbbbbbbbbbbbbbb']
  const names = new NodeNames({
    members: [{ nodeId: old, name: 'db3', address: 'h:1', state: 'normal' }],
    waiting: [{ nodeId: next, name: 'db3', address: 'h:1', replaces: old }],
    unreplaced: [],
    evicted: [],
  })
  assert.deepEqual([old, next].map(names.nameOf), ['db3(aaaaaa)', 'db3(bbbbbb)'])
  assert.deepEqual([names.idOf('db3', 'normal'), names.idOf('h:1', 'waiting')], [old, next])
  assert.equal(names.idOf('db3(bbbbbb)'), next)
  assert.throws(() => names.idOf('db3'), /More than one node matches "db3".* a{16} \(normal\), b{16} \(waiting\)/)
})

test('NodeNames: an evicted node keeps its name until a member takes it, and a whole id needs no list', () => {
  const [member, superseded, evicted, forgotten] = ['a'.repeat(16), 'b'.repeat(16), 'c'.repeat(16), 'd'.repeat(16)]
  const names = new NodeNames({
    members: [{ nodeId: member, name: 'db3', address: 'h:3', state: 'normal' }],
    waiting: [],
    unreplaced: [],
    evicted: [
      { nodeId: superseded, name: 'db3', address: 'h:3' },
      { nodeId: evicted, name: 'db4', address: 'h:4' },
    ],
  })
  assert.deepEqual([member, superseded, evicted].map(names.nameOf), ['db3', 'db3(bbbbbb)', 'db4'])
  assert.deepEqual(
    ['db3', 'h:3', 'db3(bbbbbb)', 'db4', forgotten].map((word) => names.idOf(word, 'normal')),
    [member, member, superseded, evicted, forgotten],
  )
  assert.throws(() => names.idOf('db3'), /More than one node matches/, 'A removal must not guess')
  assert.throws(() => names.idOf('dddd'), /There is no node "dddd"/)
})
