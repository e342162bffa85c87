import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { idOfKey, KeyTurn, TurnQueues } from '../../../src/client/api/read-modify-write/turns.ts'

test('Turns give each key to one call at a time, never deadlock, and leave nothing behind', () => {
  for (let seed = 1; seed <= 100; seed++) {
    const random = new SeededRandom(seed)
    const queues = new TurnQueues()
    const newCall = () => ({ turn: new KeyTurn(queues, 'b'), keys: new Set<string>() })
    const calls = Array.from({ length: 6 }, newCall)
    const anyKey = (): string => `{t}${random.below(5)}`
    for (let step = 0; step < 200; step++) {
      const index = random.below(calls.length)
      const { turn, keys } = calls[index]!
      const action = random.below(5)
      if (action === 0) {
        turn.leave()
        calls[index] = newCall()
      } else if (turn.wait !== undefined) continue
      else if (action === 1) turn.yieldTo([anyKey()])
      else {
        const claimed = action === 2 ? [] : [anyKey(), anyKey()]
        for (const key of claimed) keys.add(key)
        assert.equal(turn.claim(claimed), turn.wait === undefined)
        if (action < 4) turn.claimOnGuess(anyKey())
      }
      const running = calls.filter((call) => call.turn.wait === undefined)
      for (const call of running) {
        for (const key of call.keys)
          assert.equal(queues.byKey.get(idOfKey('b', key))?.holder, call.turn, `seed ${seed}`)
      }
      const isAnyHolding = running.some((call) => call.turn.hasKeys)
      assert.ok(isAnyHolding || running.length === calls.length, `seed ${seed}: calls wait for no holder`)
    }
    for (const { turn } of calls) turn.leave()
    assert.equal(queues.byKey.size, 0)
  }
})

test('A key has the same id as a string and as bytes, and different keys have different ids', () => {
  const random = new SeededRandom(1)
  const letters = ['a', '\0', '\x7f', '\x80', 'é', 'Ã', '©', '€', '😀']
  for (let round = 0; round < 1000; round++) {
    const key = Array.from({ length: 1 + random.below(3) }, () => letters[random.below(letters.length)]).join('')
    const bytes = Buffer.from(key)
    assert.equal(idOfKey('b', key), `b/${bytes.toString('latin1')}`)
    assert.equal(idOfKey('b', bytes), idOfKey('b', key))
  }
})

test('Only calls that have read a key separately wait for a call that has done so', () => {
  const queues = new TurnQueues()
  const [reader, next, update] = [1, 2, 3].map(() => new KeyTurn(queues, 'strong')) as [KeyTurn, KeyTurn, KeyTurn]
  assert.deepEqual([reader.claim([], ['a']), next.claim([], ['a']), update.claim(['a'])], [true, false, true])
  reader.leave()
  assert.equal(next.wait, undefined)
})
