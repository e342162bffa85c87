import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeNames } from '../../../src/cli/cluster/node-names.ts'

test('NodeNames: a node and its replacement may share a name, and a command takes the one that fits', () => {
  const [old, next] = ['aaaaaaaaaaaaaaaa', 'bbbbbbbbbbbbbbbb']
  const names = new NodeNames({
    members: [{ nodeId: old, name: 'db3', address: 'h:1', state: 'normal' }],
    waiting: [{ nodeId: next, name: 'db3', address: 'h:1', replaces: old }],
  })
  assert.deepEqual([old, next].map(names.nameOf), ['db3(aaaaaa)', 'db3(bbbbbb)'])
  assert.deepEqual([names.idOf('db3', 'normal'), names.idOf('h:1', 'waiting')], [old, next])
  assert.equal(names.idOf('db3(bbbbbb)'), next)
  assert.throws(() => names.idOf('db3'), /More than one node matches "db3".* a{16} \(normal\), b{16} \(waiting\)/)
})
