/** The bounds of watches, on a cluster of three processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { type Client, connect } from '../../../src/client/connect.ts'
import { watchSuite } from '../../conformance/watch-suite.ts'
import { TestProcess } from '../../support/test-process.ts'
import { patient, until } from '../../support/wait.ts'
import { TorturedCluster } from '../../torture/tortured-cluster.ts'

const held = new AsyncDisposableStack()
let starting: Promise<string[]> | undefined
after(() => held.disposeAsync())

/** Returns the endpoints of this file's cluster. A tier without these tests starts none. */
function sharedEndpoints(): Promise<string[]> {
  starting ??= (async () => {
    const cluster = held.use(new TorturedCluster({ random: new SeededRandom(1), hasHook: false, log: () => {} }))
    await cluster.begin(3)
    return cluster.nodes.map(({ httpPort }) => `http://127.0.0.1:${httpPort}`)
  })()
  return starting
}

const newClient = async (): Promise<Client> => held.use(connect({ endpoints: await sharedEndpoints(), ...patient }))

watchSuite('A cluster', newClient, ' (slow)')

test('The command watch prints only the keys within its bounds (slow)', async () => {
  const client = await newClient()
  for (const key of ['{cli}1', '{cli}2', '{cli}4']) await client.put(key, 'old')
  const main = join(import.meta.dirname, '../../../src/main.ts')
  const options = ['--gt', '{cli}1', '--lte', '{cli}3', '--endpoint', (await sharedEndpoints())[0]!]
  await using command = new TestProcess([process.execPath, main, 'watch', '{cli}', ...options])
  await until('the command has printed a key', () => command.stdout !== '')
  for (const key of ['{cli}5', '{cli}3']) await client.put(key, 'new')
  await until('the command has printed the change', () => command.stdout.includes('{cli}3'))
  assert.equal(command.stdout, 'put\t{cli}2\nput\t{cli}3\n')
})
