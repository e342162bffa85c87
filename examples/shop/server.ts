/** Serves the shop of one site: its page, its state as JSON, and a POST for each button. */
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import fastify from 'fastify'
import { type Store, SunwiseError } from 'sunwise/client'
import { prices, shopOf } from './shop.ts'

/** Returns a server that has `page` at `/`, and the styles. */
export function serverOf(page: string) {
  const file = (name: string) => createReadStream(join(import.meta.dirname, name))
  return fastify({ forceCloseConnections: true })
    .get('/', (_, reply) => reply.type('text/html').send(file(page)))
    .get('/style.css', (_, reply) => reply.type('text/css').send(file('style.css')))
}

export function shopServerOf(store: Store) {
  const shop = shopOf(store)
  const server = serverOf('shop.html')
  server.get('/state', async () => ({
    products: await Promise.all(
      Object.entries(prices).map(async ([item, price]) => ({ item, price, likes: await shop.likes(item) })),
    ),
    cart: await shop.cart(),
    balance: await shop.balance(),
  }))
  for (const item of Object.keys(prices)) {
    for (const action of ['like', 'add', 'remove'] as const)
      server.post(`/${action}/${item}`, () => shop[action](item).then(() => ({})))
  }
  server.post('/pay', () =>
    shop.pay().then(
      () => ({ message: 'Paid. Thank you!' }),
      (error) => ({ ...refusalOf(error), isRefused: true }),
    ),
  )
  server.get('/can-pay', shop.canPay)
  return server
}

/** The page replaces `message` by `afterHeal` once the site can take payments again. */
function refusalOf(error: unknown): { message: string; afterHeal?: string } {
  if (!(error instanceof SunwiseError)) throw error
  if (error.code === 'OUT_OF_BOUNDS') return { message: 'Your balance is too low. Nothing was charged.' }
  if (error.code !== 'QUORUM_NOT_MET' && error.code !== 'TIMEOUT') throw error
  const advice = error.outcome === 'none' ? 'Nothing was charged.' : 'Check it before you pay again.'
  return {
    message: `This site cannot reach the home of your balance. ${advice}`,
    afterHeal: `This site reaches the home of your balance again. ${advice}`,
  }
}
