import assert from 'node:assert/strict'
import { test } from 'node:test'
import { epochOf, firstTerm, hasLeader, nextTerm, positionOf } from '../../../src/buckets/strong/term.ts'
import { Limits } from '../../../src/config.ts'
import { fc } from '../../support/property.ts'

test('Terms are stored and sent to peers: their bits never change', () => {
  assert.equal(nextTerm(nextTerm(firstTerm(5), 9), 2).toString(2), ['101', '10'.padStart(26, '0'), '0010'].join(''))
})

test('Terms grow with each round and each stage, and keep their parts', () => {
  const positions = fc.array(fc.nat(2 * Limits.replicasMax - 1), { maxLength: 5 })
  fc.assert(
    fc.property(fc.nat(2 ** 23 - 2), positions, (epoch, positions) => {
      let term = firstTerm(epoch)
      assert.equal(hasLeader(term), false)
      for (const position of positions) {
        const next = nextTerm(term, position)
        assert.ok(term < next && next < firstTerm(epoch + 1) && Number.isSafeInteger(next) && hasLeader(next))
        assert.deepEqual([epochOf(next), positionOf(next)], [epoch, position])
        term = next
      }
    }),
  )
})
