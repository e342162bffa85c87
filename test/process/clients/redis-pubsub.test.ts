/** Pub/sub through three processes. Two serve on their shards' threads, and one on its node thread. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until, within } from '../../support/wait.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { redisFlags } from '../server-process.ts'

const root = temporaryDirectory()
const founder = (name: string, shards: number): Founder => ({
  directory: join(root, name),
  flags: ['--shards', String(shards), ...redisFlags],
})
const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

test('messages reach all nodes in order, and a paused or killed node delays nothing for long (nightly)', {
  timeout: 120_000,
}, async () => {
  await using held = new AsyncDisposableStack()
  const servers = await foundCluster(held, [founder('a', 2), founder('b', 1), founder('c', 2)])
  const connectToAll = () =>
    Promise.all(servers.map(async ({ redisPort }) => held.use(await RespClient.connect(redisPort))))
  const publishers = await connectToAll()
  const subscribers = await connectToAll()
  const untilCounted = (publisher: RespClient, count: number) =>
    until(`${count} subscribers are counted`, async () => {
      const reply = await within('NUMSUB replies', publisher.call('PUBSUB', 'NUMSUB', 'all'), { limitMs: 5000 })
      return String(reply) === `all,${count}` && (await publisher.call('SPUBLISH', 'counted', 'x')) === count
    })
  const assertDelivers = async (publisher: RespClient, receivers: readonly RespClient[]): Promise<void> => {
    await Promise.all(upTo(500).map((index) => publisher.call('PUBLISH', 'all', index)))
    for (const receiver of receivers)
      for (const index of upTo(500)) assert.deepEqual(await receiver.next(), ['message', 'all', String(index)])
  }

  for (const subscriber of subscribers) await subscriber.call('SUBSCRIBE', 'all')
  for (const subscriber of await connectToAll()) await subscriber.call('SSUBSCRIBE', 'counted')
  for (const publisher of publishers) await untilCounted(publisher, 3)
  for (const publisher of publishers) await assertDelivers(publisher, subscribers)

  for (const round of upTo(90)) {
    using subscriber = await RespClient.connect(servers[round % 3]!.redisPort)
    await subscriber.call('SSUBSCRIBE', `new${round}`)
    await publishers[Math.floor(round / 30)]!.call('SPUBLISH', `new${round}`, 'first')
    assert.deepEqual(await subscriber.next(), ['smessage', `new${round}`, 'first'])
  }

  servers[2].signal('SIGSTOP')
  for (const publisher of publishers.slice(0, 2)) await untilCounted(publisher, 2)
  const large = 'x'.repeat(1024 * 1024)
  await until('messages to the paused node are dropped', async () => {
    assert.equal(await publishers[0]!.call('PUBLISH', 'nobody', large), 0)
    return /^sunwise_broadcasts_dropped_total [1-9]/m.test(String((await servers[0].request('GET', '/metrics')).body))
  })
  assert.equal(await publishers[0]!.call('SET', 'key', 'value'), 'OK')

  await servers[2].kill()
  for (const publisher of publishers.slice(0, 2)) {
    await untilCounted(publisher, 2)
    await assertDelivers(publisher, subscribers.slice(0, 2))
  }
})
