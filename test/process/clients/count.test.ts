/** Counts on a cluster of three processes. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type Client, connect } from '../../../src/client/connect.ts'
import { Limits } from '../../../src/config.ts'
import { sunwise } from '../../cli/run-command.ts'
import { countSuite } from '../../conformance/count-suite.ts'
import { patient } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'

const held = new AsyncDisposableStack()
let endpoints: string[] = []
let starting: Promise<Client> | undefined
after(() => held.disposeAsync())

async function start(): Promise<Client> {
  const cluster = held.use(new TorturedCluster({ random: new SeededRandom(1), hasHook: false, log: () => {} }))
  await cluster.begin(3)
  endpoints = cluster.nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
  return held.use(connect({ endpoints, ...patient }))
}

function sharedClient(): Promise<Client> {
  starting ??= start()
  return starting
}

countSuite('A cluster', sharedClient, ' (slow)')

test('The client adds up the pages of a large count, which HTTP and the command line also serve (slow)', async () => {
  const client = await sharedClient()
  const total = Limits.countPageKeys + Limits.listLimitMax + 1000
  await client.batch(
    Array.from({ length: total }, (_, index) => ({ op: 'put', key: `{t}${100_000 + index}`, value: '' })),
  )
  const pageAt = async (query: string): Promise<{ count: number; cursor?: string; complete: boolean }> =>
    JSON.parse(await (await fetch(`${endpoints[0]}/v1/count/default?timeout=60s${query}`)).text())
  const first = await pageAt('')
  assert.deepEqual(Object.keys(first), ['count', 'cursor', 'complete'])
  assert.deepEqual(await pageAt(`&cursor=${first.cursor}`), { count: total - first.count, complete: true })
  assert.equal(await client.count(), total)
  const environment = { SUNWISE_ENDPOINT: endpoints[1]! }
  assert.equal((await sunwise('count {t} --lt {t}100007', '', environment)).output, '7\n')
  assert.equal((await sunwise('count none -o json', '', environment)).output, '{"count":0}\n')
})
