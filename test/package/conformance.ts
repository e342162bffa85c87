/**
 * Runs the conformance suites against an installed package, on the Node that runs this file.
 * test/package/package.test.ts starts it.
 *
 *   node test/package/conformance.ts APPLICATION_DIRECTORY SERVER_URL
 */
import { createRequire, registerHooks } from 'node:module'
import { join } from 'node:path'
import { after } from 'node:test'

const [application, endpoint] = process.argv.slice(2) as [string, string]
const installed = createRequire(join(application, 'package.json'))
const library = join(application, 'node_modules', 'sunwise', 'dist', 'index.js')
const { open }: typeof import('../../src/index.ts') = installed('sunwise')
const { connect }: typeof import('../../src/client/connect.ts') = installed('sunwise/client')

// The suites must expect the package's class of errors, so they load after this.
registerHooks({
  resolve: (name, context, next) => next(name.endsWith('/src/base/errors.ts') ? library : name, context),
})
const { closedStoreSuite, storeSuite } = await import('../conformance/store-suite.ts')
const { mergingSuite } = await import('../conformance/merging-suite.ts')
const { strongSuite } = await import('../conformance/strong-suite.ts')
const { manyKeysSuite } = await import('../conformance/many-keys-suite.ts')
const { transactionSuite } = await import('../conformance/transaction-suite.ts')
const { updateSuite } = await import('../conformance/update-suite.ts')

const openAt = (name: string) =>
  open({ dir: join(application, name), shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' })
const connected = async () => connect({ endpoints: [endpoint], timeoutMs: 60_000 })

const stores = { 'open()': await openAt('conformance'), 'connect()': await connected() }
after(() => Promise.all(Object.values(stores).map((store) => store.close())))
for (const [name, store] of Object.entries(stores)) {
  storeSuite(name, async () => store)
  strongSuite(name, async () => store)
  mergingSuite(name, async () => store)
  updateSuite(name, async () => store)
  transactionSuite(name, async () => store)
  manyKeysSuite(name, () => store)
}
closedStoreSuite('open()', () => openAt('closed'))
closedStoreSuite('connect()', connected)
