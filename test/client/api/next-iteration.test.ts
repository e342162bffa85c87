import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { nextIteration } from '../../../src/client/api/read-modify-write/next-iteration.ts'

test('Callers of one iteration continue together, so that their requests can leave together', async () => {
  const events: string[] = []
  await Promise.all(
    ['a', 'b', 'c'].map(async (name) => {
      await nextIteration()
      events.push(name)
      queueMicrotask(() => events.push('flush'))
    }),
  )
  assert.deepEqual(events, ['a', 'b', 'c', 'flush', 'flush', 'flush'])
})

test('A caller continues after a plain immediate would, and at most one iteration later', async () => {
  const immediate = (): Promise<void> => new Promise((resolve) => setImmediate(resolve))
  for (let seed = 1; seed <= 20; seed++) {
    const random = new SeededRandom(seed)
    const caller = async (): Promise<void> => {
      for (let round = 0; round < 10; round++) {
        for (let pauses = random.below(3); pauses > 0; pauses--) await (random.below(2) === 0 ? immediate() : undefined)
        let iterations = 0
        const count = (): void => void (++iterations < 3 && setImmediate(count))
        setImmediate(count)
        await nextIteration()
        assert.ok(iterations === 1 || iterations === 2, `seed ${seed}: ${iterations} iterations`)
      }
    }
    await Promise.all(Array.from({ length: 8 }, caller))
  }
})
