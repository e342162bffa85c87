/** Runs one test suite against both the library and the client, each with a real store. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Store } from '../../src/api/store.ts'
import { connect } from '../../src/client/connect.ts'
import { open } from '../../src/index.ts'
import { manyKeysSuite } from '../conformance/many-keys-suite.ts'
import { closedStoreSuite, storeSuite } from '../conformance/store-suite.ts'
import { ServerProcess } from '../process/server-process.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const root = temporaryDirectory()
let embedded: Store
let server: ServerProcess
let client: Store

const openAt = (name: string): Promise<Store> =>
  open({ dir: join(root, name), shards: 1, memoryBytes: 96 * 1024 * 1024, durability: 'os' })
const connected = (): Store => connect({ endpoints: [server.ready.http], timeoutMs: 60_000 })

before(async () => {
  const flags = ['--shards', '1', '--memory', '96mb', '--durability', 'os']
  ;[embedded, server] = await Promise.all([openAt('embedded'), ServerProcess.start(join(root, 'server'), { flags })])
  client = connected()
})

after(async () => {
  await embedded.close()
  await client.close()
  await server[Symbol.asyncDispose]()
})

storeSuite('open()', async () => embedded)
storeSuite('connect()', async () => client)
manyKeysSuite('open()', () => embedded)
manyKeysSuite('connect()', () => client)

test('Two clients that create a key with the context of their 404 leave siblings', async () => {
  const { status, headers } = await server.request('GET', '/v1/kv/default/unwritten')
  assert.equal(status, 404)
  const context = headers['sunwise-context'] as string
  await client.put('unwritten', 'left', { context })
  assert.equal((await client.put('unwritten', 'right', { context })).siblings, 2)
})

closedStoreSuite('open()', () => openAt('closed'))
closedStoreSuite('connect()', async () => connected())
