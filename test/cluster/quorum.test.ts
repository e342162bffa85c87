import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { QuorumDecision } from '../../src/cluster/quorum.ts'
import {
  acksNeeded,
  acksOfLevel,
  checkLevel,
  decideQuorum,
  levelCodeOf,
  meetsLevel,
  preferQuorumLevel,
  quorumLevel,
  ReplicaHealth,
  retryDelayMs,
  suspectWaitMs,
} from '../../src/cluster/quorum.ts'
import type { QuorumLevel } from '../../src/model/requests.ts'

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

test('meetsLevel() needs the acks of a level in every group', () => {
  const nodes = [0, 1, 2, 3]
  const masks = Array.from({ length: 1 << nodes.length }, (_, mask) => mask)
  const sizeOf = (mask: number): number => nodes.filter((node) => (mask >> node) & 1).length
  const layouts = masks.slice(1).flatMap((old) => [[old], ...masks.slice(1).map((next) => [old, next])])
  for (const level of ['one', 'quorum', 'all', 2, 3] satisfies QuorumLevel[]) {
    assert.equal(acksOfLevel(levelCodeOf(level), 5), acksNeeded(level, 5))
    for (const groups of layouts) {
      for (const acks of masks) {
        const expected = groups.every((group) => sizeOf(group & acks) >= acksNeeded(level, sizeOf(group)))
        if (meetsLevel(groups, levelCodeOf(level), acks) !== expected)
          assert.fail(`Level ${level} of ${groups} is ${expected ? '' : 'not '}met by the acks ${acks}`)
      }
    }
  }
})

test('decideQuorum() decides as the table in its description says', () => {
  const [b, c] = [0b010, 0b100]
  const rows: [Partial<ReplicaHealth>, atQuorum: QuorumDecision, atPreferQuorum: QuorumDecision][] = [
    [{ up: b }, 'proceed', 'proceed'],
    [{ suspect: b }, 'wait', 'wait'],
    [{ gone: b | c }, 'fail', 'degrade'],
    [{ up: b, resyncing: b, gone: c }, 'proceed', 'degrade'],
    [{ up: b, refused: b }, 'fail', 'fail'],
  ]
  for (const [others, ...expected] of rows) {
    const health = { ...new ReplicaHealth(), ...others, up: 0b001 | (others.up ?? 0) }
    const decisions = [quorumLevel, preferQuorumLevel].map((level) => decideQuorum([0b111], level, health, 0, 5000))
    assert.deepEqual(decisions, expected, JSON.stringify(others))
  }
})

test('decideQuorum() waits for a suspect for a second, for a replica to be gone until the deadline, and never beyond it', () => {
  const health = { ...new ReplicaHealth(), up: 0b001, suspect: 0b110 }
  const planOf = (level: number, waitedMs: number, leftMs: number) =>
    decideQuorum([0b111], level, health, waitedMs, leftMs)
  assert.equal(planOf(quorumLevel, suspectWaitMs - 1, 5000), 'wait')
  assert.equal(planOf(quorumLevel, suspectWaitMs, 5000), 'fail')
  assert.equal(planOf(preferQuorumLevel, suspectWaitMs, 5000), 'wait')
  for (const level of [quorumLevel, preferQuorumLevel]) assert.equal(planOf(level, 0, retryDelayMs), 'fail')
})
