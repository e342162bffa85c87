import assert from 'node:assert/strict'
import { test } from 'node:test'
import { acksNeeded, checkLevel, waitsForSuspects } from '../../src/replication/quorum.ts'
import type { Routing } from '../../src/replication/replica/routing.ts'

test('acksNeeded() is one, a majority, all, or the number requested', () => {
  for (let replicas = 1; replicas <= 5; replicas++) {
    assert.equal(acksNeeded('one', replicas), 1)
    assert.equal(acksNeeded('all', replicas), replicas)
    const majority = acksNeeded('quorum', replicas)
    assert.ok(2 * majority > replicas && 2 * (majority - 1) <= replicas, `${majority} of ${replicas}`)
    for (let level = 1; level <= replicas; level++) assert.equal(acksNeeded(level, replicas), level)
  }
})

test('checkLevel() refuses invalid levels and levels above the number of replicas', () => {
  for (let n = 1; n <= 5; n++) {
    for (let replicas = 1; replicas <= n; replicas++) {
      for (const name of ['one', 'quorum', 'all'] as const) assert.equal(checkLevel(name, n, replicas, 'r'), undefined)
      for (let level = -1; level <= n + 1; level++) {
        const error = checkLevel(level, n, replicas, 'w')
        if (level < 1 || level > n) assert.equal(error?.code, 'BAD_QUORUM')
        else if (level > replicas) {
          assert.equal(error?.code, 'QUORUM_NOT_MET')
          assert.equal(error.outcome, 'none')
          assert.deepEqual(error.extra, { needed: level, replicas })
        } else assert.equal(error, undefined)
        if (error !== undefined) assert.ok(error.message.includes(`w=${level}`))
      }
      for (const level of [0.5, Number.NaN, Number.POSITIVE_INFINITY]) {
        assert.equal(checkLevel(level, n, replicas, 'r')?.code, 'BAD_QUORUM')
      }
    }
  }
})

/** Nodes named `a...` are alive, `s...` are suspected, and all others are down. */
const routing = {
  isAlive: (node: string) => node.startsWith('a'),
  isSuspect: (node: string) => node.startsWith('s'),
} as Routing

test('waitsForSuspects() is true if a write fails now but may succeed once suspects respond', () => {
  const waits = (groups: readonly string[][], fallbacks: string[] = []): boolean =>
    waitsForSuspects(groups, 'quorum', fallbacks, routing)
  assert.equal(waits([['a1', 'a2', 's3']]), false, 'A write with a live quorum does not wait')
  assert.equal(waits([['a1', 's2', 'd3']]), true)
  assert.equal(waits([['a1', 'd2', 'd3']]), false, 'There is nothing to wait for')
  assert.equal(waits([['a1', 's2', 'd3']], ['a4']), false, 'A fallback completes the quorum')
  assert.equal(waits([['a1', 's2', 'd3']], ['s4']), true)
  assert.equal(waits([['s1', 'd2', 'd3']]), false, 'Waiting cannot complete the quorum')
  assert.equal(
    waits([
      ['a1', 'a2', 'a3'],
      ['a1', 's2', 'd4'],
    ]),
    true,
    'Each group needs its quorum',
  )
})
