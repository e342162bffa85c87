import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { Calls } from '../../../src/engine/frames/calls.ts'
import type { Handler } from '../../../src/engine/frames/request-frame.ts'
import { scale, seed } from '../../tier.ts'

type Call = { readonly token: number; readonly target: number; readonly deadlineMs: number; readonly isWrite: boolean }

const error = new SunwiseError('TIMEOUT', 'Late')
const sorted = (ids: Iterable<number>): number[] => [...ids].sort((a, b) => a - b)

test('Calls: each call gets one result, as in a model, also if handlers start and end other calls (slow)', () => {
  for (let round = 0; round < 20 * scale; round++) {
    const random = new SeededRandom(`calls ${seed} ${round}`)
    // Both the ids and the low bits of the time wrap around.
    const calls = new Calls(2 ** 30 - random.below(500))
    let nowMs = 2 ** 31 - 200.5
    const model = new Map<number, Call>()
    const ids: number[] = []
    const handler: Handler = {
      onResult(result, token) {
        assert.ok(result === error && model.delete(ids[token]!), 'A call must end once')
        if (random.chance(1, 3)) start()
        if (random.chance(1, 3)) end(random.pick(ids))
      },
      isAborted: (token) => token % 3 === 0,
    }
    const start = (): void => {
      const call = {
        token: ids.length,
        target: random.below(3),
        deadlineMs: Math.ceil(nowMs) + random.below(300),
        isWrite: random.chance(1, 2),
      }
      const id = calls.start(handler, call.token, call.target, call.deadlineMs, call.isWrite)
      assert.ok(!ids.includes(id), 'An id must not return')
      ids.push(id)
      model.set(id, call)
    }
    const end = (id: number): void => {
      calls.end(id, error)
      assert.ok(!model.has(id))
    }
    for (let step = 0; step < 1000; step++, nowMs++) {
      if (step === 0 || random.chance(1 + (round % 4), 5)) start()
      else end(random.pick(ids.slice(-200)))
      if (random.chance(1, 100)) {
        const isFailed = ({ target, isWrite }: Pick<Call, 'target' | 'isWrite'>): boolean => target > 0 && isWrite
        const due = [...model].filter(([, { deadlineMs }]) => deadlineMs <= nowMs)
        assert.deepEqual(sorted(calls.ids(nowMs)), sorted(due.map(([id]) => id)))
        calls.fail(calls.ids(nowMs), (target, isWrite) => (isFailed({ target, isWrite }) ? error : undefined))
        assert.ok(due.every(([id, call]) => !isFailed(call) || !model.has(id)))
      }
      const id = random.pick(ids)
      assert.deepEqual([calls.count, calls.targetOf(id)], [model.size, model.get(id)?.target])
      if (model.has(id)) assert.equal(calls.isAborted(id), model.get(id)!.token % 3 === 0)
    }
    assert.deepEqual(sorted(calls.ids()), sorted(model.keys()))
  }
})

test('Calls: ids() returns the oldest call first', () => {
  const calls = new Calls(2 ** 30 - 50)
  const handler = { onResult: () => {} }
  const ids: number[] = []
  for (let index = 0; index < 2000; index++) {
    ids.push(calls.start(handler, 0, 0, 0, false))
    // The first call stays while the ids pass its place in the table many times.
    if (index % 10 !== 0) calls.end(ids.pop()!, error)
  }
  assert.deepEqual(calls.ids(), ids)
})
