import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Witness } from './witness.ts'

const at = (ms: number) => ({ fromMs: ms, toMs: ms })

test('Witness: accepts only the last acknowledged write or a later one of unknown outcome', () => {
  const witness = new Witness<number, number>()
  assert.equal(witness.verify(1, undefined), undefined)
  assert.match(witness.verify(1, 7)!, /has "7"/)
  witness.acknowledged(1, 1)
  witness.acknowledged(1, 2)
  assert.match(witness.verify(1, 1)!, /instead of "2"/, 'A stale value is seen')
  assert.match(witness.verify(1, undefined)!, /instead of "2"/, 'A lost value is seen')
  witness.unknown(1, 3)
  assert.deepEqual([...witness.surelyLive(0)], [1])
  witness.unknown(1, undefined)
  assert.deepEqual([...witness.surelyLive(0)], [])
  assert.equal(witness.verify(1, 3), undefined)
  assert.match(witness.verify(1, 2)!, /instead of "3"/, 'A write that was read once must stay visible')
  witness.acknowledged(1, undefined)
  assert.match(witness.verify(1, 3)!, /instead of nothing/, 'A deleted value that comes back is seen')
})

test('Witness: rejects a value that expires too early or too late', () => {
  const witness = new Witness<number, number>()
  witness.acknowledged(1, 1, { fromMs: 100, toMs: 110 })
  assert.deepEqual([...witness.surelyLive(99)], [1])
  assert.deepEqual([...witness.surelyLive(100)], [])
  assert.deepEqual(
    [witness.mayBeLive(1, 110), witness.mayBeLive(1, 111), witness.mayBeLive(2, 0)],
    [true, false, false],
  )
  assert.match(witness.verify(1, undefined, at(99))!, /has nothing/, 'A value that ends too early is seen')
  assert.equal(witness.verify(1, 1, at(105)), undefined)
  assert.match(witness.verify(1, 1, at(111))!, /until 110/, 'A value that does not end is seen')
  assert.equal(witness.verify(1, undefined, at(105)), undefined)
  assert.match(witness.verify(1, 1, at(106))!, /instead of nothing/, 'An expired value that comes back is seen')
  assert.equal(witness.verify(1, undefined, at(111)), undefined)
})
