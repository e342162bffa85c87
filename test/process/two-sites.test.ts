/** Runs the example of docs/operations/two-sites.md while either site is down. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { fastifySessionStore } from '../../src/adapters/session.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { connect } from '../../src/client/connect.ts'
import type { Store } from '../../src/index.ts'
import { until } from '../support/wait.ts'
import { TorturedCluster, type TorturedNode } from '../torture/tortured-cluster.ts'

const root = join(import.meta.dirname, '..', '..')
const page = readFileSync(join(root, 'docs', 'operations', 'two-sites.md'), 'utf8')
const blockOf = (language: string): string => page.split(`\`\`\`${language}\n`)[1]!.split('```')[0]!
const users = Array.from({ length: 24 }, (_, index) => `user ${index}`)

/** Runs the example once for each user, so that it meets every placement of replicas. */
async function runExample(endpoints: readonly string[]): Promise<void> {
  const program = blockOf('ts')
    .replace("'sunwise/client'", JSON.stringify(join(root, 'src', 'client', 'connect.ts')))
    .replace("['http://127.0.0.1:7070']", JSON.stringify(endpoints))
    .replace(/^await profiles\.put[\s\S]*/m, (calls) => `for (const user of ${JSON.stringify(users)}) {\n${calls}}`)
    .replaceAll("'ada'", 'user')
  const { stdout } = await promisify(execFile)(process.execPath, ['--input-type=module-typescript', '-e', program])
  assert.equal(stdout, blockOf('text').repeat(users.length))
}

/** Logs each user in, saves the session, and logs out. */
async function useSessions(store: Store, round: number): Promise<void> {
  const { get, set, compareAndSet, destroy } = fastifySessionStore(store, { bucket: 'sessions' })
  for (const user of users) {
    const id = `${user} ${round}`
    await promisify(set)(id, {})
    await promisify(compareAndSet)(id, id, { user })
    assert.deepEqual(await promisify(get)(id), { user })
    await promisify(destroy)(id)
    assert.equal(await promisify(get)(id), null)
  }
}

for (const zones of [
  ['east', 'west', 'east', 'west'],
  ['east', 'west'],
]) {
  test(`Two sites: ${zones.length} nodes serve all keys while either site is down (slow)`, async () => {
    await using cluster = new TorturedCluster({ random: new SeededRandom('sites'), hasHook: false, log: () => {} })
    await cluster.begin(zones.length, zones)
    const endpoints = cluster.nodes.map(({ server }) => server!.ready.http)
    {
      await using store = connect({ endpoints })
      for (const name of ['profiles', 'sessions']) await store.putBucket(name, { r: 'one', w: 'one' })
      for (const user of users) await store.put(user, '0', { w: 'all' })
    }
    const writeLevels = zones.length > 2 ? { sloppy: true } : ({ w: 'one' } as const)
    const levels = { ...writeLevels, r: 'one' } as const
    const seesAlive = async (node: TorturedNode, count: number): Promise<boolean> =>
      (await cluster.request(node, 'GET', '/v1/cluster'))?.body.toString().match(/"isAlive":true/g)?.length === count

    for (const [round, lost] of ['east', 'west'].entries()) {
      await Promise.all(cluster.nodes.filter((_, index) => zones[index] === lost).map((node) => cluster.kill(node)))
      for (const node of cluster.up) await until('the loss is noticed', () => seesAlive(node, zones.length / 2))
      // With r=one and w=one, only the same node is sure to show a write at once.
      for (const [index, { server }] of cluster.up.entries()) {
        const own = [server!.ready.http]
        if (index === round % cluster.up.length) await runExample(own)
        await using oneNode = connect({ endpoints: own })
        await useSessions(oneNode, 10 * round + index)
      }
      await using store = connect({ endpoints })
      const defaults = await Promise.allSettled(users.map((user) => store.get(user, { timeoutMs: 300 })))
      assert.ok(
        defaults.some(({ status }) => status === 'rejected'),
        'The default levels do not survive',
      )
      for (const user of users) {
        const entry = await store.merge(user, ([value]) => String(Number(value) + 1), levels)
        assert.equal(entry!.text(), String(round + 1))
        await store.delete(`absent ${user}`, writeLevels)
      }
      assert.equal((await Array.fromAsync(store.list({ r: 'one' }))).length, users.length)
      if (round > 0) continue
      await Promise.all(cluster.nodes.map((node) => (node.isUp ? undefined : cluster.start(node))))
      await cluster.untilWhole()
      // The site that returned must have the writes before the other one fails.
      for (const user of users) assert.equal((await store.get(user, { r: 'all', timeoutMs: 30_000 }))!.text(), '1')
    }
    assert.deepEqual(cluster.wrong, [])
  })
}
