import assert from 'node:assert/strict'
import { test } from 'node:test'
import { acksNeeded, acksOfLevel, checkLevel, levelCodeOf, verdict } from '../../src/replication/quorum.ts'
import type { QuorumLevel } from '../../src/replication/requests.ts'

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

test('verdict() agrees with trying every way in which the waiting replicas can respond', () => {
  const nodes = [0, 1, 2, 3]
  const masks = Array.from({ length: 1 << nodes.length }, (_, mask) => mask)
  const sizeOf = (mask: number): number => nodes.filter((node) => (mask >> node) & 1).length
  const layouts = masks.slice(1).flatMap((old) => [[old], ...masks.slice(1).map((next) => [old, next])])
  for (const level of ['one', 'quorum', 'all', 2, 3] satisfies QuorumLevel[]) {
    assert.equal(acksOfLevel(levelCodeOf(level), 5), acksNeeded(level, 5))
    for (const groups of layouts) {
      const isMet = masks.map((acks) =>
        groups.every((group) => sizeOf(group & acks) >= acksNeeded(level, sizeOf(group))),
      )
      for (const acks of masks) {
        for (const waiting of masks.filter((mask) => (mask & acks) === 0)) {
          const endings = masks.map((later) => isMet[acks | (later & waiting)])
          const expected = endings.every(Boolean) ? 'met' : endings.some(Boolean) ? 'pending' : 'missed'
          if (verdict(groups, levelCodeOf(level), acks, waiting) !== expected)
            assert.fail(`Level ${level} of ${groups} is ${expected} with acks ${acks} and waiting ${waiting}`)
        }
      }
    }
  }
})
