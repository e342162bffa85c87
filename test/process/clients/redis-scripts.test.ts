/** Scripts on one hot key through three processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'
import { redisFlags } from '../server-process.ts'

const root = temporaryDirectory()
const founder = (name: string, shards: number): Founder => ({
  directory: join(root, name),
  flags: ['--shards', String(shards), ...redisFlags],
})
const increment = "local n = (redis.call('get', KEYS[1]) or 0) + 1 redis.call('set', KEYS[1], n) return n"
/** They have different leaders, so that the killed node leads some and holds others. */
const keys = ['a', 'b', 'c', 'd', 'e', 'f']

test('Scripts and INCR on three nodes count exactly, also after a runaway script and a kill (nightly)', {
  timeout: 120_000,
}, async () => {
  await using held = new AsyncDisposableStack()
  const servers = await foundCluster(held, [founder('a', 2), founder('b', 1), founder('c', 1)])
  const connect = async (node: number): Promise<RespClient> =>
    held.use(await RespClient.connect(servers[node]!.redisPort))
  const observer = await connect(0)

  // An ETag begins with the term of its leader.
  const termAfterWrite = async (): Promise<string> => {
    assert.equal(typeof (await observer.call('eval', increment, 1, 'calm')), 'number')
    return String((await servers[0].request('GET', '/v1/kv/db0/calm')).headers['etag']).slice(0, 17)
  }
  const term = await termAfterWrite()
  assert.match(term, /^"[0-9a-f]{16}$/)
  for (const node of [0, 1, 2]) {
    const reply = await (await connect(node)).call('eval', 'while true do end', 1, 'calm')
    assert.match(JSON.stringify(reply), /was stopped/)
  }
  assert.equal(await termAfterWrite(), term)

  const clients = await Promise.all(
    [0, 1, 2].flatMap((node) =>
      keys.flatMap((key) =>
        [
          ['incr', key],
          ['eval', increment, 1, key],
        ].map(async (args) => ({ node, key, args, client: await connect(node), counts: [] as number[], unknown: 0 })),
      ),
    ),
  )
  let isStopped = false
  const loops = clients.map(async (each) => {
    while (!isStopped) {
      const reply = await each.client.call(...each.args).catch(() => undefined)
      if (typeof reply === 'number') each.counts.push(reply)
      else if (!JSON.stringify(reply ?? null).includes('TRYAGAIN')) each.unknown++
      if (reply === undefined) return
    }
  })
  // Neither kind of client may starve on any node.
  const untilAllAdvance = (live: typeof clients): Promise<unknown> => {
    const before = live.map(({ counts }) => counts.length)
    return until('every client has counted', () => live.every(({ counts }, at) => counts.length >= before[at]! + 20))
  }
  try {
    await untilAllAdvance(clients)
    await servers[2].kill()
    await untilAllAdvance(clients.filter(({ node }) => node !== 2))
  } finally {
    isStopped = true
  }
  await Promise.all(loops)

  for (const key of keys) {
    const own = clients.filter((each) => each.key === key)
    const counts = own.flatMap((each) => each.counts)
    assert.equal(new Set(counts).size, counts.length, 'No count is given twice')
    const unknown = own.reduce((sum, each) => sum + each.unknown, 0)
    const unacknowledged = Number(await observer.call('get', key)) - counts.length
    assert.ok(unacknowledged >= 0 && unacknowledged <= unknown, `${unacknowledged} of ${unknown} unknown writes`)
  }
})
