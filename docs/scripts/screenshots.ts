/**
 * Takes the pictures of the console for the README and docs/operations/console.md, from a real
 * cluster under a light load. It needs `chromium`, and takes about four minutes, because the charts
 * must fill.
 *
 *   node docs/scripts/screenshots.ts [DIRECTORY]
 *
 * The pictures look best with the fonts Inter and JetBrains Mono installed.
 */
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../src/client/connect.ts'
import type { ClusterStatus } from '../../src/cluster/status.ts'
import { launchBrowser, logIn } from '../../test/browser/browser.ts'
import { admin, ConsoleCluster } from '../../test/browser/console-cluster.ts'
import { Load } from '../../test/support/load.ts'
import { until } from '../../test/support/wait.ts'

const directory = process.argv[2] ?? join(import.meta.dirname, '..', 'images')
const zoneFlags = (index: number): string[] => ['--zone', `zone-${'abcd'[index]}`]

const startMs = performance.now()
await using cluster = await ConsoleCluster.start(zoneFlags)
await using browser = await launchBrowser()
const [node, , victim] = cluster.nodes
const page = await browser.newPage({ viewport: { width: 1280, height: 800 }, reducedMotion: 'reduce' })
await logIn(page, node!.origin, admin)

async function takePicture(name: string, address: string, colorScheme: 'light' | 'dark', text: string): Promise<void> {
  await page.emulateMedia({ colorScheme })
  await page.goto(`${node!.origin}/#/${address}`)
  await page.getByRole('main').getByText(text).first().waitFor()
  const path = join(directory, `console-${name}.png`)
  await page.screenshot({ path })
  console.log(path)
}

await node!.json('PUT', '/v1/buckets/carts', {})
await node!.json('PUT', '/v1/buckets/sessions', {})
const { token } = await node!.json<{ token: string }>('POST', '/v1/tokens', { user: admin.user })
await using store = connect({ endpoints: cluster.nodes.map(({ origin }) => origin), token })

const carts = store.bucket('carts')
const cart = { customer: 'Ada Lovelace', currency: 'EUR', items: { 'green tea': 2, teapot: 1 }, delivery: 'standard' }
for (const name of 'ada alan barbara donald edsger frances grace john ken leslie margaret niklaus tony'.split(' '))
  await carts.put(`cart:${name}`, cart)
const { context } = (await carts.get('cart:ada'))!
await carts.put('cart:ada', { ...cart, items: { ...cart.items, 'green tea': 3 }, delivery: 'express' }, { context })
await carts.put('cart:ada', { ...cart, items: { ...cart.items, cups: 4 } }, { context })
await takePicture('siblings', 'keys?bucket=carts&key=cart:ada', 'light', 'Merged value')

// An open console keeps the lines of a node that dies.
const sessions = store.bucket('sessions')
let hasHotKey = false
await using load = new Load(8, async (client, count) => {
  const key = hasHotKey && count % 4 > 1 ? 'session:crawler' : `session:${client}:${count >> 2}`
  const session = { visits: count, padding: 'x'.repeat(1000) }
  const request = count % 4 === 0 ? sessions.put(key, session, { ttlMs: 3_600_000 }) : sessions.get(key)
  // A write that the killed node had received has an unknown outcome.
  await request.catch((error) => console.error(`${key}: ${error}`))
  await sleep(70)
})
// The shortest time axis of the charts is two minutes.
await sleep(Math.max(0, startMs + 100_000 - performance.now()))
await victim!.process.kill()
await sleep(15_000)
await takePicture('overview', 'overview', 'light', `${victim!.name} is down`)

await victim!.restart()
hasHotKey = true
await cluster.untilHealthy()
await sleep(45_000)
await takePicture('load', 'load', 'light', 'Hot key')
await load.stop()
const joiner = await cluster.addNode(zoneFlags(3))
await until('a third of the data has moved', async () => {
  const { tasks } = await node!.json<ClusterStatus>('GET', '/v1/status')
  return tasks.some(({ kind, done, total }) => kind === 'moves' && done > total / 3)
})
await takePicture('ring', 'ring', 'dark', `${joiner.name} is joining`)
