/** Runs the calls of the library against each other, through three processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import type { StrongBucket } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'

const root = temporaryDirectory()
const founder = (name: string): Founder => ({
  directory: join(root, name),
  flags: ['--shards', '1', '--memory', '96mb'],
})
const soldOut = new Error('Sold out')

test('Clients of three nodes compete for the same keys (nightly)', { timeout: 240_000 }, async (t) => {
  await using held = new AsyncDisposableStack()
  const servers = await foundCluster(held, [founder('a'), founder('b'), founder('c')])
  const clients = servers.map(({ ready }) => held.use(connect({ endpoints: [ready.http], timeoutMs: 60_000 })))
  const buckets = clients.map((client) => client.bucket('strong'))

  /** Lets 300 buyers take from a stock of 100 at once. `buy` returns how many are left. */
  async function checkSale(buy: (bucket: StrongBucket) => Promise<number>, isRefusal: (error: Error) => boolean) {
    await buckets[0]!.put('stock', 100)
    const sales = await Promise.allSettled(Array.from({ length: 300 }, (_, buyer) => buy(buckets[buyer % 3]!)))
    const left = sales.flatMap((sale) => (sale.status === 'fulfilled' ? sale.value : [])).sort((a, b) => a - b)
    const failures = sales.flatMap((sale) => (sale.status === 'rejected' && !isRefusal(sale.reason) ? sale.reason : []))
    assert.deepEqual(failures, [])
    assert.deepEqual(left, [...Array(100).keys()])
    assert.equal((await buckets[1]!.get('stock'))!.json(), 0)
  }

  await t.test('300 buyers with update() take a stock of 100 exactly once', async () => {
    const take = (left = 0): number => {
      if (left === 0) throw soldOut
      return left - 1
    }
    await checkSale(
      async (bucket) => (await bucket.update('stock', take))!.json(),
      (error) => error === soldOut,
    )
  })

  await t.test('300 buyers with increment() and min take a stock of 100 exactly once', () =>
    checkSale(
      async (bucket) => (await bucket.increment('stock', -1, { min: 0 })).total,
      (error) => 'code' in error && error.code === 'OUT_OF_BOUNDS',
    ),
  )

  await t.test('an update counts once if its node stops while it writes', async () => {
    const endpoints = servers.map(({ ready }) => ready.http)
    const own = [0, 1].map(() => held.use(connect({ endpoints, timeoutMs: 25_000 })).bucket('strong'))
    for (const server of servers) {
      const add = (count = 0): number => {
        if (count % 10 === 5) server.signal('SIGSTOP')
        return count + 1
      }
      const updates = Array.from({ length: 10 }, (_, index) => own[index % 2]!.update('count', add))
      await Promise.all(updates).finally(() => server.signal('SIGCONT'))
    }
    assert.equal((await own[0]!.get('count'))!.json(), 30)
  })

  await t.test('overlapping puts without a context never make json() throw', async () => {
    await clients[0]!.resolve('hot', () => -1, { w: 'all' })
    const lanes = Array.from({ length: 12 }, async (_, lane) => {
      const client = clients[lane % 3]!
      const level = lane % 2 === 0 ? 'one' : 'quorum'
      for (let round = 0; round < 40; round++) {
        const [written, entry] = await Promise.all([
          client.put('hot', round, { w: level }),
          client.get('hot', { r: level }),
        ])
        assert.deepEqual([written.siblings, typeof entry!.json()], [1, 'number'])
      }
    })
    await Promise.all(lanes)
  })
})
