import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { RetriedCall } from '../../../src/client/api/read-modify-write/retried-call.ts'
import { conflictsMin, RetryLoop } from '../../../src/client/api/read-modify-write/retry-loop.ts'
import { KeyTurn, TurnQueues } from '../../../src/client/api/read-modify-write/turns.ts'

test('RetryLoop starts a default time limit again after the first conflicts, but not for ever', async (t) => {
  const loop = new RetryLoop(new KeyTurn(new TurnQueues(), 'b'))
  const restart = t.mock.method(loop, 'recordProgress')
  const call = { conflicts: 0, leftMs: 5000, sleep: async () => {} } as unknown as RetriedCall
  loop.calls.push(call)
  const attempt = async (): Promise<RetriedCall[]> => {
    if (call.conflicts === 2 * conflictsMin) loop.remove(call)
    return loop.calls.toArray()
  }
  await loop.run({ keys: ['key'], attempt })
  assert.deepEqual([call.conflicts, restart.mock.callCount()], [2 * conflictsMin, conflictsMin])
})
