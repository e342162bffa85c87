import assert from 'node:assert/strict'
import { test } from 'node:test'
import { getHeapSpaceStatistics, setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { IntMap } from '../../../src/base/collections/int-map.ts'
import { fc } from '../../support/property.ts'

type Step = { readonly op: 'set' | 'delete' | 'get'; readonly key: number; readonly value: number }

const steps = fc.array(
  fc.record<Step>({
    op: fc.constantFrom('set', 'delete', 'get'),
    key: fc.constantFrom(
      ...[0, 16, 32, 2 ** 31 - 1, -1].flatMap((near) => [near, near - 1, near - 2, near - 3]),
      4,
      5,
      6,
      7,
    ),
    value: fc.nat(),
  }),
  { maxLength: 200 },
)

test('IntMap behaves like a Map', () => {
  fc.assert(
    fc.property(steps, (all) => {
      const model = new Map<number, number>()
      const map = new IntMap<number>()
      for (const { op, key, value } of all) {
        if (op === 'set') {
          model.set(key, value)
          map.set(key, value)
        } else if (op === 'delete') assert.equal(map.delete(key), model.delete(key))
        assert.deepEqual([map.has(key), map.get(key), map.size], [model.has(key), model.get(key), model.size])
        assert.deepEqual(
          [...map].sort(([a], [b]) => a - b),
          [...model].sort(([a], [b]) => a - b),
        )
      }
    }),
  )
})

test('IntMap iteration skips entries that were deleted or added meanwhile', () => {
  const map = new IntMap<string>()
  for (const key of [1, 2, 3]) map.set(key, `${key}`)
  const met: number[] = []
  for (const [key] of map) {
    met.push(key)
    map.delete(key === 1 ? 2 : key === 2 ? 1 : 0)
    map.set(10 + key, 'new')
  }
  assert.equal(met.length, 2)
  assert.ok(met.includes(3))
})

setFlagsFromString('--expose-gc')
const collect = runInNewContext('gc') as () => void

/** Returns the size of the old generation: objects that survived two minor collections. */
function oldBytes(): number {
  return getHeapSpaceStatistics().find(({ space_name }) => space_name === 'old_space')!.space_used_size
}

/** Stores many short-lived objects in a map. Returns how many bytes moved to the old generation. */
function bytesGrownOld(map: { set(key: number, value: unknown): unknown; delete(key: number): boolean }): number {
  const churn = (first: number, count: number): void => {
    for (let key = first; key < first + count; key++) {
      map.set(key, { key, body: new Array(40).fill(key) })
      map.delete(key - 20)
    }
  }
  churn(0, 1000)
  // Moves the map itself to the old generation, as in a long-running process.
  for (let times = 0; times < 3; times++) collect()
  const before = oldBytes()
  churn(1000, 100_000)
  return oldBytes() - before
}

test('IntMap does not promote short-lived values to the old generation (slow)', () => {
  const bytes = bytesGrownOld(new IntMap())
  assert.ok(bytes < 1_000_000, `${bytes} of 40 million bytes reached the old generation`)
})
