/** SUNWISE_TEST_SCALE=50 makes this a million increments and ten cuts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { connect } from '../../../src/client/connect.ts'
import { until } from '../../support/wait.ts'
import { cases, seed } from '../../tier.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'

const increments = cases(20_000)
const cuts = Math.min(10, cases(2))
const keys = Array.from({ length: 32 }, (_, index) => `counter${index}`)
const callersPerSite = 96
const siteOfNode = ['east', 'east', 'east', 'west', 'west', 'west']

test('Two sites end with the exact sum of their increments, through cuts and killed nodes (slow)', async (t) => {
  const random = new SeededRandom(`sum ${seed}`)
  await using cluster = new TorturedCluster({ random, hasHook: false, roundTripMs: 80, log: () => {} })
  await cluster.begin(siteOfNode.length, [], siteOfNode)
  const sites = [cluster.nodes.slice(0, 3), cluster.nodes.slice(3)]
  await using held = new AsyncDisposableStack()
  // Each client also knows the other site, so some of its repeats cross over.
  const stores = [cluster.nodes, cluster.nodes.toReversed()].map((nodes) =>
    held.use(
      connect({ endpoints: nodes.map(({ server }) => server!.ready.http), timeoutMs: 29_000, attemptsMax: 1000 }),
    ),
  )
  await stores[0]!.putBucket('likes', { conflict: 'merge' })
  await until('the west knows the bucket', async () =>
    (await stores[1]!.buckets()).some(({ name }) => name === 'likes'),
  )

  const sums = new Map(keys.map((key) => [key, 0]))
  let started = 0
  let finished = 0
  const callers = stores.flatMap((store) =>
    Array.from({ length: callersPerSite }, async () => {
      while (started++ < increments) {
        const [key, amount] = [random.pick(keys), random.between(1, 1000)]
        await store.bucket('likes').increment(key, amount)
        sums.set(key, sums.get(key)! + amount)
        finished++
      }
    }),
  )
  const untilShare = (share: number): Promise<void> =>
    until(`${share} of the increments are done`, () => finished >= share * increments, { limitMs: 600_000 })
  const faults = async (): Promise<void> => {
    for (let cut = 0; cut < cuts; cut++) {
      await untilShare((cut + 0.2) / cuts)
      cluster.links.cutOff('east')
      await untilShare((cut + 0.3) / cuts)
      const victims = sites.map((nodes) => random.pick(nodes))
      await Promise.all(victims.map((node) => cluster.kill(node)))
      await untilShare((cut + 0.7) / cuts)
      cluster.links.heal()
      await Promise.all(victims.map((node) => cluster.start(node)))
    }
  }
  await Promise.all([...callers, faults()])

  await cluster.recover()
  for (const { name, server } of cluster.nodes) {
    for (const key of keys) {
      const { body } = await server!.request('GET', `/v1/kv/likes/${key}?r=one`)
      assert.equal(Number(body), sums.get(key), `${key} on ${name}, with the seed ${seed}`)
    }
  }
  assert.deepEqual(cluster.wrong, [])
  t.diagnostic(`${finished} increments, ${cuts} cuts, ${2 * cuts} kills`)
})
