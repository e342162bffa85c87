/** Two devices change one cart at the same time. No change is lost, and removed items stay removed. */
import { randomUUID } from 'node:crypto'
import { connect, type Entry } from 'sunwise/client'

await using store = connect({ endpoints: ['http://127.0.0.1:7070', 'http://127.0.0.1:7071', 'http://127.0.0.1:7072'] })

/** `change` counts the changes of the line. A removed item keeps its line, with a count of 0. */
type Line = { readonly count: number; readonly change: number }
type Cart = Readonly<Record<string, Line>>

/** Keeps the last change of each item. Of two concurrent ones, the higher count wins. */
function merge(carts: readonly Cart[]): Cart {
  const lines = carts.flatMap((cart) => Object.entries(cart))
  return Object.fromEntries(lines.sort(([, a], [, b]) => a.change - b.change || a.count - b.count))
}

/** `entry.json()` would throw while the key has siblings. */
const cartOf = ({ values }: Entry): Cart => merge(values.map((value) => value.json<Cart>()))

function withCount(cart: Cart, item: string, count: number): Cart {
  return { ...cart, [item]: { count, change: (cart[item]?.change ?? 0) + 1 } }
}

const key = `cart:${randomUUID()}`

async function show(when: string): Promise<void> {
  const entry = (await store.get(key))!
  const items = Object.entries(cartOf(entry)).flatMap(([item, { count }]) => (count > 0 ? `${count} ${item}` : []))
  console.log(`${when}: ${items.sort().join(', ')} (${entry.values.length} stored)`)
}

await store.merge(key, () => withCount(withCount({}, 'apples', 2), 'pears', 3), { ttlMs: 3_600_000 })
await show('at first')

// The phone and the laptop have read the same cart. Each writes with the context of that read.
const seen = (await store.get(key))!
await store.put(key, withCount(cartOf(seen), 'plums', 4), { context: seen.context, ttlMs: 3_600_000 })
await store.put(key, withCount(cartOf(seen), 'pears', 0), { context: seen.context, ttlMs: 3_600_000 })
await show('after both devices')

await store.merge<Cart>(key, (carts) => withCount(merge(carts), 'apples', 5))
await show('after the next change')
