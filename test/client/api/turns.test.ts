import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { KeyTurn, TurnQueues } from '../../../src/client/api/read-modify-write/turns.ts'

test('Turns give each key to one call at a time, never deadlock, and leave nothing behind', () => {
  for (let seed = 1; seed <= 50; seed++) {
    const random = new SeededRandom(seed)
    const queues = new TurnQueues()
    const calls = Array.from({ length: 6 }, () => ({ turn: new KeyTurn(queues, 'b'), keys: new Set<string>() }))
    for (let step = 0; step < 200; step++) {
      const { turn, keys } = calls[random.below(calls.length)]!
      if (random.below(3) === 0) {
        turn.leave()
        keys.clear()
      } else if (turn.wait === undefined) {
        const claimed = [`{t}${random.below(5)}`, `{t}${random.below(5)}`]
        for (const key of claimed) keys.add(key)
        assert.equal(turn.claim(claimed), turn.wait === undefined)
      }
      const held = calls.flatMap((call) => (call.turn.wait === undefined ? [...call.keys] : []))
      assert.equal(new Set(held).size, held.length, `seed ${seed}: two calls have one key`)
      assert.ok(held.length > 0 || calls.every((call) => call.keys.size === 0), `seed ${seed}: all calls wait`)
    }
    for (const { turn } of calls) turn.leave()
    assert.equal(queues.byKey.size, 0)
  }
})
