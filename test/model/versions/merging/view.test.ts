import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  emptyState,
  fieldKeyOf,
  type MergingState,
  noIncrements,
  type Subtotal,
} from '../../../../src/model/versions/merging/state.ts'
import { StateView } from '../../../../src/model/versions/merging/view.ts'

const key = fieldKeyOf('string', '')
const nothingRemoved = { removed: { ...noIncrements, upTo: 0, atMs: 0 }, expired: undefined }

function counterOf(base: bigint, subtotals: Subtotal[]): MergingState {
  const value = Buffer.from(String(base))
  const item = { actor: 'A', counter: 2, stampUs: 1, value, isJson: false, contentType: '', expiredAtMs: 0 }
  return { ...emptyState(), fields: new Map([[key, { items: [item], subtotals }]]) }
}

test('StateView: a total leaves out removed increments and duplicates', () => {
  const three = { count: 1, sum: 3n }
  const [onA, onB] = [
    { actor: 'A', counter: 3 },
    { actor: 'B', counter: 1 },
  ]
  const state = counterOf(10n, [
    { ...onA, added: { count: 2, sum: 7n }, removed: { count: 1, sum: 4n, upTo: 1, atMs: 1 }, expired: undefined },
    { ...onB, added: three, ...nothingRemoved },
  ])
  const duplicates = [onA, onB].map((dot) => ({ ...dot, edits: 1, amounts: [[key, three] as const], expiredAtMs: 0 }))
  state.recentWrites = [{ writer: 1, sequence: 1, timeMs: 1, duplicates }]
  assert.equal(new StateView(state).valueOf(key), 13n)
})

test('StateView: a sum that has wrapped around still gives the right total', () => {
  const added = { count: 2, sum: BigInt.asIntN(64, 2n ** 63n + 5n) }
  const state = counterOf(-(2n ** 63n), [{ actor: 'A', counter: 4, added, ...nothingRemoved }])
  assert.equal(new StateView(state).valueOf(key), 5n)
})
