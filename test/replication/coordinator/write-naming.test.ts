import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { SunwiseError } from '../../../src/base/errors.ts'
import { DotAssigner, type FirstWrite } from '../../../src/replication/coordinator/write-naming.ts'
import { failure, WriteFixture } from './write-fixture.ts'

const response = { set: new Uint8Array(0), isDurable: true, isResyncing: false, closedMs: 0 }
const request = {
  partition: 0,
  bucketId: 1,
  key: new Uint8Array(3),
  versionSetBytesMax: 1000,
  durability: 'sync',
} as const

function start(self: string, timeoutMs = 5000) {
  const fixture = new WriteFixture(self)
  const dotAssigner = new DotAssigner(fixture)
  const results: unknown[] = []
  const note = ({ node, response, mayHaveDuplicates }: FirstWrite) =>
    results.push([response instanceof SunwiseError ? response.code : node, mayHaveDuplicates])
  const mutation = new Uint8Array(100)
  dotAssigner.assignDot(
    { ...request, mutation },
    dotAssigner.replicasOf(0),
    fixture.clock.monotonicMs() + timeoutMs,
    note,
  )
  return { fixture, writes: fixture.writes, dotAssigner, results, mutation: new WeakRef(mutation) }
}

test('DotAssigner prefers its own replica, then those that serve reads, and skips unreachable ones', () => {
  const fixture = new WriteFixture('c')
  fixture.groups = [
    ['b', 'a', 'c'],
    ['d', 'a', 'c'],
  ]
  const dotAssigner = new DotAssigner(fixture)
  assert.deepEqual(dotAssigner.replicasOf(0), ['c', 'b', 'a', 'd'])
  fixture.suspects.add('b')
  assert.deepEqual(dotAssigner.replicasOf(0), ['c', 'a', 'd'])
})

test('DotAssigner asks one replica, and charges the budget until it responds', () => {
  const { fixture, writes, dotAssigner, results } = start('elsewhere')
  assert.deepEqual([fixture.budget.requests, fixture.budget.bytes], [1, 103])
  writes.respond('a', response)
  fixture.pass(2000, dotAssigner)
  assert.deepEqual([results, writes.nodes], [[['a', false]], []])
  fixture.assertReleased()
})

test('DotAssigner asks the next replica after 100 ms, but waits a second for its own', () => {
  for (const [self, waitMs] of [
    ['elsewhere', 100],
    ['a', 1000],
  ] as const) {
    const { fixture, writes, dotAssigner, results } = start(self)
    fixture.pass(waitMs - 10, dotAssigner)
    assert.deepEqual(writes.nodes, ['a'])
    fixture.pass(10, dotAssigner)
    assert.deepEqual(writes.nodes, ['a', 'b'])
    fixture.pass(100, dotAssigner)
    for (const node of ['b', 'a']) writes.respond(node, response)
    writes.respond('c', failure('TIMEOUT', 'unknown'))
    assert.deepEqual(results, [['b', true]], 'Only the first response counts')
    fixture.assertReleased()
  }
})

test('DotAssigner asks the next replica at once after a failure that concerns only one', () => {
  for (const error of [
    failure('DISK_FULL'),
    failure('WRONG_EPOCH'),
    failure('QUORUM_NOT_MET'),
    failure('INTERNAL', 'unknown'),
  ]) {
    const { fixture, writes, results } = start('a')
    writes.respond('a', error)
    writes.respond('b', response)
    assert.deepEqual(results, [['b', error.outcome === 'unknown']], error.code)
    fixture.assertReleased()
  }
})

test('DotAssigner stops at a refusal that every replica would give', () => {
  const { fixture, writes, results } = start('a')
  writes.respond('a', failure('TOO_MANY_SIBLINGS'))
  assert.deepEqual([results, writes.nodes], [[['TOO_MANY_SIBLINGS', false]], []])
  fixture.assertReleased()
})

test('DotAssigner reports the most useful failure if no replica assigns a dot', () => {
  for (const [codes, reported] of [
    [['DISK_FULL', 'QUORUM_NOT_MET', 'QUORUM_NOT_MET'], 'DISK_FULL'],
    [['DISK_FULL', 'WRONG_EPOCH', 'DISK_FULL'], 'WRONG_EPOCH'],
    [['QUORUM_NOT_MET', 'QUORUM_NOT_MET', 'QUORUM_NOT_MET'], 'QUORUM_NOT_MET'],
  ] as const) {
    const { fixture, writes, results } = start('a')
    for (const code of codes) writes.respond(writes.nodes[0]!, failure(code))
    assert.deepEqual(results, [[reported, false]])
    fixture.assertReleased()
  }
})

test('DotAssigner asks no replica after the deadline', () => {
  const { fixture, writes, dotAssigner, results } = start('elsewhere', 50)
  fixture.pass(500, dotAssigner)
  writes.respond('a', failure('TIMEOUT', 'unknown'))
  assert.deepEqual([results, writes.nodes], [[['TIMEOUT', true]], []])
  fixture.assertReleased()
})

test('DotAssigner: a call to a silent replica does not retain a write that another one applied', async () => {
  setFlagsFromString('--expose-gc')
  const { fixture, writes, dotAssigner, mutation } = start('elsewhere')
  const { done: silent } = writes.take('a')
  fixture.pass(100, dotAssigner)
  writes.respond('b', response)
  // A weak reference holds its target until the current task ends.
  await setImmediate()
  runInNewContext('gc')()
  assert.equal(mutation.deref(), undefined)
  silent(failure('TIMEOUT', 'unknown'), undefined)
  fixture.assertReleased()
})

test('DotAssigner passes over another node that is overloaded or closing, but not over its own', () => {
  for (const code of ['OVERLOADED', 'CLOSED'] as const) {
    const remote = start('elsewhere')
    remote.writes.respond('a', failure(code))
    remote.writes.respond('b', response)
    assert.deepEqual(remote.results, [['b', false]])
    const own = start('a')
    own.writes.respond('a', failure(code))
    assert.deepEqual([own.results, own.writes.nodes], [[[code, false]], []])
  }
})
