import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Limits } from '../../../src/config.ts'
import {
  epochOf,
  firstTerm,
  hasLeader,
  nextTerm,
  positionOf,
  replicaCountOf,
  withReplicaCount,
} from '../../../src/replication/strong/term.ts'
import { fc } from '../../support/property.ts'

test('Terms are stored and sent to peers: their bits never change', () => {
  assert.equal(
    nextTerm(nextTerm(firstTerm(5, 3), 9), 2).toString(2),
    ['101', '10'.padStart(23, '0'), '011', '0010'].join(''),
  )
})

test('Terms grow with each round and each stage, and keep their parts', () => {
  const n = fc.integer({ min: 1, max: Limits.replicasMax })
  const positions = fc.array(fc.nat(2 * Limits.replicasMax - 1), { maxLength: 5 })
  fc.assert(
    fc.property(fc.nat(2 ** 23 - 2), n, n, positions, (epoch, n, other, positions) => {
      let term = firstTerm(epoch, n)
      assert.equal(hasLeader(term), false)
      for (const position of positions) {
        const next = nextTerm(term, position)
        assert.ok(term < next && next < firstTerm(epoch + 1, n) && Number.isSafeInteger(next) && hasLeader(next))
        assert.deepEqual([epochOf(next), replicaCountOf(next), positionOf(next)], [epoch, n, position])
        assert.equal(withReplicaCount(next, other), nextTerm(withReplicaCount(term, other), position))
        assert.equal(replicaCountOf(withReplicaCount(next, other)), other)
        term = next
      }
    }),
  )
})
