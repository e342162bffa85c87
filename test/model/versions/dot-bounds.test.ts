import assert from 'node:assert/strict'
import { test } from 'node:test'
import { boundedCounterMax, boundsAgree, DotBounds } from '../../../src/model/versions/dot-bounds.ts'
import { scale } from '../../tier.ts'
import { BoundsModel, type Condition, conditions } from './dot-bounds-model.ts'

const steps = 40

function boundsOf(...actors: readonly (readonly [id: number, seen: number, highest: number])[]): DotBounds {
  const bounds = new DotBounds()
  for (const [id, seen] of actors) bounds.addActor(id, 0xffff_fff0, seen)
  for (const [id, , highest] of actors) bounds.include(id, 0xffff_fff0, highest)
  return bounds
}

test('Dot bounds: the encoded form matches its golden vector', () => {
  const { i32, length } = boundsOf([1, 52, 7], [2, 12, 0])
  const hex = '01000000f0ffffff3400000007000000' + '02000000f0ffffff0c00000000000000'
  assert.equal(Buffer.from(i32.buffer, 0, length).toString('hex'), hex)
})

test('Dot bounds: replicas agree only if each has seen the highest dots of the other', () => {
  const read = boundsOf([1, 52, 7], [2, 12, 0])
  assert.equal(boundsAgree(read, boundsOf([2, 15, 12], [3, 9, 0], [1, 50, 40])), true)
  assert.equal(boundsAgree(read, boundsOf([2, 15, 13], [1, 50, 40])), false)
  assert.equal(boundsAgree(read, boundsOf([3, 9, 1], [1, 50, 40])), false)
  assert.equal(boundsAgree(read, boundsOf([1, 6, 6])), false)
})

test('Dot bounds: empty, malformed and overflowing bounds agree with none', () => {
  const read = boundsOf([1, 2 ** 40, boundedCounterMax])
  assert.equal(boundsAgree(read, read), true)
  assert.equal(boundsAgree(read, boundsOf([1, 2 ** 40, 2 ** 32 + 1])), false)
  assert.equal(boundsAgree(boundsOf(), boundsOf()), false)
  for (const length of [-16, 12, 20, 1 << 20]) assert.equal(boundsAgree(read, { ...read, length }), false)
})

test('Dot bounds: in the model, replicas whose bounds agree have the same record (slow)', () => {
  const runs = Math.ceil(20_000 * scale)
  let agreements = 0
  for (let run = 0; run < runs; run++) {
    const model = new BoundsModel(`s${run}`)
    assert.equal(model.run(steps), undefined, `Seed s${run}`)
    agreements += model.agreements
  }
  assert.ok(agreements > runs, `${agreements} agreements`)
})

/** Where to start the search for a rare counterexample. */
const firstRuns: Partial<Record<Condition, number>> = {
  'the reader takes its own dots, not the stable ones': 3366,
  'stable dots may be purged': 1571,
  'dots from before a restart may be purged': 488,
  'dots from another dot set may be purged': 18_076,
}

for (const condition of conditions) {
  test(`Dot bounds: the model has a counterexample without the condition "${condition}"`, () => {
    const runsMax = 200_000
    let run = firstRuns[condition] ?? 0
    while (run < runsMax && new BoundsModel(`s${run}`, condition).run(steps) === undefined) run++
    assert.ok(run < runsMax)
    assert.equal(new BoundsModel(`s${run}`).run(steps), undefined)
  })
}
