/** The shop. Each site runs this code, and talks only to its own node. */
import type { Store } from 'sunwise/client'

export const prices: Readonly<Record<string, number>> = { apple: 3, pear: 4, plum: 2 }

export async function setUp(store: Store): Promise<void> {
  await store.putBucket('shop', { conflict: 'merge' })
  await store.bucket('strong').put('balance:ada', 30)
}

export function shopOf(store: Store) {
  // Every site accepts writes, even when isolated. Concurrent changes add up.
  const shop = store.bucket('shop')
  // One site orders all writes, so the balance is exact and never below zero.
  const accounts = store.bucket('strong')

  const like = (item: string) => shop.increment(`likes:${item}`)
  const add = (item: string) => shop.edit('cart:ada', { increment: { [item]: 1 } })
  const remove = (item: string) => shop.edit('cart:ada', { remove: [item] })

  async function pay(): Promise<void> {
    const { lines, total } = await cart()
    await accounts.increment('balance:ada', -total, { min: 0 })
    await shop.edit('cart:ada', { remove: lines.map(({ item }) => item) })
  }

  async function cart() {
    const counts = (await shop.get('cart:ada'))?.json<Record<string, number>>() ?? {}
    const lines = Object.entries(counts).map(([item, count]) => ({ item, count, cost: count * prices[item]! }))
    return { lines, total: lines.reduce((sum, { cost }) => sum + cost, 0) }
  }

  const likes = async (item: string) => (await shop.get(`likes:${item}`))?.json<number>() ?? 0
  // `r: 'one'` reads this site's copy. It may be old, which is good enough for showing it.
  const balance = async () => (await accounts.get('balance:ada', { r: 'one' }))?.json<number>()
  // Without it, the read needs the home of the balance, as a payment does.
  const canPay = () =>
    accounts.get('balance:ada').then(
      () => true,
      () => false,
    )

  return { like, add, remove, pay, cart, likes, balance, canPay }
}
