/** Starts two sites with one node and one shop each, and a page that shows both shops. */
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { mkdtempDisposable } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { connect } from 'sunwise/client'
import { serverOf, shopServerOf } from './server.ts'
import { setUp } from './shop.ts'

const host = '127.0.0.1'

await using held = new AsyncDisposableStack()
const directory = held.use(await mkdtempDisposable(join(tmpdir(), 'sunwise-shop-')))

const command = `dev --sites 2 --nodes 1 --shards 1 --memory 64mb --http ${host}:0 --output json`.split(' ')
const dev = fork(new URL('../../dist/main.js', import.meta.url), [...command, '--data-dir', directory.path], {
  stdio: ['ignore', 'pipe', 'inherit', 'ipc'],
  // Ctrl-C reaches only this process, which stops the nodes before it deletes their data.
  detached: true,
})
const ended = once(dev, 'exit')
const stop = () => dev.kill()
process.on('SIGINT', stop).on('SIGTERM', stop)
held.defer(async () => {
  stop()
  await ended
})

const ready = await createInterface(dev.stdout!)[Symbol.asyncIterator]().next()
if (ready.done) throw new Error('The nodes ended before they were ready')
const endpoints: string[] = JSON.parse(ready.value).nodes.map(({ http }: { http: string }) => http)
// With few attempts, a customer soon learns that a payment is refused.
const stores = endpoints.map((endpoint) => held.use(connect({ endpoints: [endpoint], attemptsMax: 2 })))
await setUp(stores[0]!)
const shops = await Promise.all(stores.map((store) => held.use(shopServerOf(store)).listen({ host, port: 0 })))

const page = held.use(serverOf('sites.html'))
page.get('/sites', async () => {
  const { devLink } = (await (await fetch(`${endpoints[0]}/v1/status`)).json()) as { devLink: object }
  return { shops, console: endpoints[0], ...devLink }
})
page.put('/link', ({ body }) =>
  fetch(`${endpoints[0]}/dev/link`, {
    method: 'PUT',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
  }),
)
console.log(`The shop is open: ${await page.listen({ host, port: Number(process.env['PORT'] ?? 3000) })}`)
await ended
