/** Checks what docs/operations/two-sites.md promises, on two sites of three processes. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, afterEach, before, describe, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { promisify } from 'node:util'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { expressRateLimitStore } from '../../../src/client/adapters/rate-limit.ts'
import { fastifySessionStore } from '../../../src/client/adapters/session.ts'
import { connect } from '../../../src/client/connect.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { withSources } from '../../support/sources.ts'
import { runProcess } from '../../support/test-process.ts'
import { until } from '../../support/wait.ts'
import { TorturedCluster, type TorturedNode } from '../../torture/tortured-cluster.ts'
import { type HttpResponse, problemOf } from '../server-process.ts'

type Site = 'east' | 'west'

const page = readFileSync(join(import.meta.dirname, '../../../docs/operations/two-sites.md'), 'utf8')
const blockOf = (language: string): string => page.split(`\`\`\`${language}\n`)[1]!.split('```')[0]!

/** Long enough to tell a wait for the link from a busy machine. */
const roundTripMs = 400
const sites: readonly Site[] = ['east', 'west']
const siteOfNode = sites.flatMap((site) => [site, site, site])
const keys = Array.from({ length: 16 }, (_, index) => `key${index}`)

describe('Two sites (slow)', () => {
  let cluster: TorturedCluster
  const nodesIn = (site: Site): TorturedNode[] => cluster.nodes.filter((_, index) => siteOfNode[index] === site)
  let turn = 0
  /** Sends a request to the nodes of a site in turn. */
  const send = (site: Site, method: string, path: string, body?: string): Promise<HttpResponse> =>
    nodesIn(site)[turn++ % 3]!.server!.request(method, path, body)
  const statusAt = async (site: Site): Promise<ClusterStatus> =>
    JSON.parse((await send(site, 'GET', '/v1/status')).body.toString())
  const lagOf = async (site: Site, seenFrom: Site): Promise<number | undefined> =>
    (await statusAt(seenFrom)).sites.find(({ name }) => name === site)!.lagMs

  /** Runs `request` for one key after another. Returns the times, sorted. */
  async function timesOf(request: (key: string) => Promise<unknown>): Promise<number[]> {
    const times: number[] = []
    for (const key of keys) {
      const startMs = performance.now()
      await request(key)
      times.push(performance.now() - startMs)
    }
    return times.sort((a, b) => a - b)
  }

  /** Tolerates two stalls of the machine. */
  function assertRoundTrips(times: readonly number[], count: number, what: string): void {
    const counts = [times[0]!, times.at(-3)!].map((ms) => Math.floor(ms / roundTripMs))
    assert.deepEqual(counts, [count, count], `${what} took ${times.map(Math.round)} ms`)
  }

  /** Writes and reads with the defaults. Nothing may fail, degrade or wait for the link. */
  async function assertServesLocally(site: Site, prefix: string): Promise<void> {
    const times = await timesOf(async (key) => {
      const written = await send(site, 'PUT', `/v1/kv/default/${prefix}${key}`, site)
      assert.equal(written.status, 204, written.body.toString())
      assert.equal((await send(site, 'GET', `/v1/kv/default/${prefix}${key}`)).body.toString(), site)
    })
    assertRoundTrips(times, 0, `A put and a get in the ${site}`)
    const listed = await send(site, 'GET', `/v1/kv/default?prefix=${prefix}`)
    for (const key of keys) assert.ok(listed.body.includes(`"${prefix}${key}"`), listed.body.toString())
  }

  const writeEverywhere = async (key: string) =>
    assert.equal((await send('east', 'PUT', `/v1/kv/default/${key}?w=each`, 'v')).status, 204)

  const increment = (site: Site, prefix: string, expected: number) => async (key: string) =>
    assert.equal(
      (await send(site, 'POST', `/v1/kv/strong/${prefix}${key}?increment=1`)).body.toString(),
      String(expected),
    )

  async function untilNoticed(site: Site): Promise<void> {
    for (const node of nodesIn(site))
      await until(`${node.name} misses the other site`, async () => {
        const { body } = await node.server!.request('GET', '/v1/cluster')
        return body.toString().match(/"isAlive":true/g)?.length === 3
      })
  }

  /** Until then, a request that needs the other site waits a second for it. */
  async function untilDeclaredDead(site: Site): Promise<void> {
    for (const node of nodesIn(site))
      await until(`${node.name} takes the other site for dead`, async () =>
        (await node.server!.request('GET', '/metrics')).body.includes('sunwise_cluster_members{state="dead"} 3'),
      )
  }

  /** Returns a client of a site, with adapters on the merging bucket. */
  function applicationIn(site: Site, held: AsyncDisposableStack) {
    const store = held.use(connect({ endpoints: nodesIn(site).map(({ server }) => server!.ready.http) }))
    const { get, set, compareAndSet, destroy } = fastifySessionStore(store, { bucket: 'merging' })
    const limits = expressRateLimitStore(store, { bucket: 'merging' })
    limits.init({ windowMs: 600_000 })
    return {
      bucket: store.bucket('merging'),
      limits,
      get: promisify(get),
      set: promisify(set),
      save: promisify(compareAndSet),
      destroy: promisify(destroy),
    }
  }

  before(async () => {
    cluster = new TorturedCluster({ random: new SeededRandom('sites'), hasHook: false, roundTripMs, log: () => {} })
    await cluster.begin(siteOfNode.length, [], siteOfNode)
    await using store = connect({ endpoints: [cluster.nodes[0]!.server!.ready.http] })
    await store.putBucket('sessions', {})
    await store.putBucket('merging', { conflict: 'merge' })
  })
  afterEach(() => cluster.links.heal())
  after(() => cluster[Symbol.asyncDispose]())

  test('only the level each, and strong requests from the other site, wait for the link', async () => {
    for (const site of sites) await assertServesLocally(site, `${site}-first-`)
    assertRoundTrips(await timesOf(writeEverywhere), 1, 'A put in each site')
    assertRoundTrips(await timesOf(increment('east', 'first-', 1)), 0, 'An increment at home')
    assertRoundTrips(await timesOf(increment('west', 'first-', 2)), 1, 'An increment from the west')
  })

  test('the example of the page runs', async () => {
    const program = withSources(blockOf('ts'), [nodesIn('west')[0]!.server!.ready.http])
    const { stdout, stderr } = await runProcess([process.execPath, '--input-type=module-typescript', '-e', program])
    assert.equal(stdout, blockOf('text'), stderr)
  })

  test('both sites serve all keys during a cut, and converge after it', async () => {
    await using held = new AsyncDisposableStack()
    const [east, west] = [applicationIn('east', held), applicationIn('west', held)]
    const loginOf = (generation: string) => ({ __fastifySessionMetadata: { generation } })
    await Promise.all([east.set('ended', loginOf('old')), east.set('renewed', loginOf('old'))])
    await east.limits.increment('ada')
    await until('the west has the sessions and the count', async () =>
      (await Promise.all([west.get('ended'), west.get('renewed'), west.limits.get('ada')])).every(Boolean),
    )
    await writeEverywhere('deleted')
    cluster.links.cutOff('east')
    // First before the nodes have noticed the cut, and then after.
    for (const site of sites) await assertServesLocally(site, `${site}-early-`)
    for (const site of sites) await untilNoticed(site)
    for (const site of sites) await assertServesLocally(site, 'both-')
    assert.equal((await send('west', 'DELETE', '/v1/kv/default/deleted')).status, 204)
    assert.equal((await send('west', 'GET', '/v1/kv/default/east-early-key0')).status, 404)
    assert.ok((await lagOf('west', 'east'))! > 0)

    // The west writes last, so its stamps are the later ones.
    await east.destroy('ended')
    await east.save('renewed', 'old', loginOf('new'))
    for (const id of ['ended', 'renewed']) await west.save(id, 'old', { ...loginOf('old'), theme: 'dark' })
    await west.bucket.touch('session:ended', 600_000)
    for (const { limits } of [east, west])
      for (const expected of [2, 3]) assert.equal((await limits.increment('ada')).totalHits, expected)
    await west.limits.decrement('ada')

    assertRoundTrips(await timesOf(increment('east', 'cut-', 1)), 0, 'An increment at home')
    const refuse = async (key: string): Promise<void> => {
      const { code, outcome } = problemOf(await send('west', 'POST', `/v1/kv/strong/cut-${key}?increment=1`))
      assert.deepEqual([code, outcome], ['QUORUM_NOT_MET', 'none'])
    }
    await Promise.all(keys.map(refuse))
    await untilDeclaredDead('west')
    assertRoundTrips(await timesOf(refuse), 0, 'The refusal of an increment')
    assert.equal(problemOf(await send('east', 'GET', '/v1/kv/default/both-key0?r=each')).code, 'QUORUM_NOT_MET')

    cluster.links.heal()
    await cluster.untilWhole()
    await until('no site lags', async () => (await lagOf('west', 'east')) === 0 && (await lagOf('east', 'west')) === 0)
    // These reads stay in their site, so they cannot fetch what it has missed.
    for (const site of sites) {
      const read = (key: string) => send(site, 'GET', `/v1/kv/default/${key}`)
      for (const key of keys) {
        for (const writer of sites) assert.equal((await read(`${writer}-early-${key}`)).body.toString(), writer)
        assert.equal((await read(`both-${key}`)).body.toString(), 'west', 'The later write stays')
      }
      assert.equal((await read('deleted')).status, 404)
    }
    for (const { get, limits } of [east, west]) {
      assert.deepEqual([await get('ended'), await get('renewed')], [null, loginOf('new')])
      const { totalHits, resetTime } = (await limits.get('ada'))!
      assert.deepEqual([totalHits, resetTime !== undefined], [4, true])
    }
    await Promise.all(keys.map(increment('west', 'cut-', 2)))
  })

  test('a site serves all keys and sessions after the home is lost', async () => {
    await writeEverywhere('kept')
    let isLost = false
    const loss = delay(50)
      .then(() => Promise.all(nodesIn('east').map((node) => cluster.kill(node))))
      .then(() => untilNoticed('west'))
      .finally(() => (isLost = true))
    while (!isLost) await assertServesLocally('west', 'loss-')
    await loss
    await assertServesLocally('west', 'alone-')
    assert.equal((await send('west', 'GET', '/v1/kv/default/kept')).body.toString(), 'v')

    await using store = connect({ endpoints: nodesIn('west').map(({ server }) => server!.ready.http) })
    const { get, set, compareAndSet, destroy } = fastifySessionStore(store, { bucket: 'sessions' })
    for (const id of keys) {
      await promisify(set)(id, {})
      await promisify(compareAndSet)(id, id, { user: id })
      assert.deepEqual(await promisify(get)(id), { user: id })
      await promisify(destroy)(id)
      assert.equal(await promisify(get)(id), null)
    }
    assert.deepEqual(cluster.wrong, [])
  })
})
