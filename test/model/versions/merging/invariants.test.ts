import assert from 'node:assert/strict'
import { test } from 'node:test'
import { noBytes } from '../../../../src/base/bytes.ts'
import { assertJoinKeeps } from '../../../../src/model/versions/merging/invariants.ts'
import { joinStates } from '../../../../src/model/versions/merging/join.ts'
import {
  emptyState,
  type Item,
  type MergingState,
  type Subtotal,
} from '../../../../src/model/versions/merging/state.ts'
import { enableExpensiveChecks } from '../../../support/expensive-checks.ts'

const key = '2'
const dot = { actor: 'a', counter: 5 }
const removed = { count: 1, sum: 1n, upTo: 2, atMs: 1 }
const subtotal: Subtotal = { ...dot, added: { count: 2, sum: 2n }, removed, expired: undefined }
const item: Item = { ...dot, stampUs: 0, value: noBytes, isJson: false, contentType: '', expiredAtMs: 0 }

function stateWith(subtotals: Subtotal[], items: Item[] = []): MergingState {
  return { ...emptyState(), vector: new Map([['a', 5]]), fields: new Map([[key, { items, subtotals }]]) }
}

test('Merging invariants: a forged state fails a join only with the expensive checks', () => {
  const duplicate = { ...dot, edits: 2, amounts: [[key, subtotal.added] as const], expiredAtMs: 0 }
  const recentWrites = [{ writer: 1, sequence: 1, timeMs: 1, duplicates: [{ ...duplicate, counter: 4 }, duplicate] }]
  for (const [state, message] of [
    [stateWith([{ ...subtotal, counter: 6 }]), /cover every dot/],
    [stateWith([subtotal, subtotal]), /one subtotal/],
    [stateWith([{ ...subtotal, removed: { ...removed, count: 3 } }]), /watermark must not exceed/],
    [stateWith([{ ...subtotal, expired: { ...removed, upTo: 1 } }]), /expiry must not undo/],
    [{ ...stateWith([subtotal]), recentWrites }, /surplus must not exceed/],
  ] as const) {
    joinStates([state, emptyState()], 0)
    using _ = enableExpensiveChecks()
    assert.throws(() => joinStates([state, emptyState()], 0), message)
  }
})

test('Merging invariants: a join must lose nothing, and bring back nothing', () => {
  const state = stateWith([subtotal], [item])
  assertJoinKeeps(state, state, emptyState())
  for (const [joined, message] of [
    [emptyState(), /lower the vector/],
    [stateWith([subtotal]), /exactly the removed items/],
    [stateWith([{ ...subtotal, counter: 4 }], [item]), /lower a subtotal/],
    [stateWith([{ ...subtotal, removed: { ...removed, upTo: 1 } }], [item]), /undo a removal/],
  ] as const)
    assert.throws(() => assertJoinKeeps(joined, state, emptyState()), message)
  assert.throws(() => assertJoinKeeps(state, state, stateWith([subtotal])), /exactly the removed items/)
})
