/** Two devices change one cart at the same time. No change is lost, and removed items stay removed. */
import { randomUUID } from 'node:crypto'
import { connect, type StoredValue } from 'sunwise/client'

await using store = connect({ endpoints: ['http://127.0.0.1:7070', 'http://127.0.0.1:7071', 'http://127.0.0.1:7072'] })

/** `change` counts the changes of the line. A removed item keeps its line, with a count of 0. */
type Line = { readonly count: number; readonly change: number }
type Cart = Readonly<Record<string, Line>>

/** Keeps the last change of each item. Of two concurrent ones, the higher count wins. */
function merge(values: readonly StoredValue[]): Cart {
  const lines = values.flatMap((value) => Object.entries(value.json<Cart>()))
  return Object.fromEntries(lines.sort(([, a], [, b]) => a.change - b.change || a.count - b.count))
}

function withCount(cart: Cart, item: string, count: number): Cart {
  return { ...cart, [item]: { count, change: (cart[item]?.change ?? 0) + 1 } }
}

const key = `cart:${randomUUID()}`

async function show(when: string): Promise<void> {
  const { values } = (await store.get(key))!
  const items = Object.entries(merge(values)).flatMap(([item, { count }]) => (count > 0 ? `${count} ${item}` : []))
  console.log(`${when}: ${items.sort().join(', ')} (${values.length} stored)`)
}

await store.update(key, (values) => withCount(withCount(merge(values), 'apples', 2), 'pears', 3), { ttlMs: 3_600_000 })
await show('at first')

// The phone and the laptop have read the same cart. Each writes with the context of that read.
const { values, context } = (await store.get(key))!
await store.put(key, withCount(merge(values), 'plums', 4), { context, ttlMs: 3_600_000 })
await store.put(key, withCount(merge(values), 'pears', 0), { context, ttlMs: 3_600_000 })
await show('after both devices')

await store.update(key, (values) => withCount(merge(values), 'apples', 5))
await show('after the next change')
