/** The official suite of keyv, which needs vitest. keyv.test.ts runs this file. */
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite'
import Keyv from 'keyv'
import * as vitest from 'vitest'
import { keyvAdapter } from '../../src/client/adapters/keyv.ts'
import { openStores } from '../client/adapters/stores.ts'

const stores = await openStores()
vitest.afterAll(() => stores[Symbol.asyncDispose]())

for (const kind of ['embedded', 'client'] as const) {
  vitest.describe(kind, () => {
    keyvTestSuite(vitest, Keyv, () => keyvAdapter(stores[kind]))
    keyvIteratorTests(vitest, Keyv, () => keyvAdapter(stores[kind]))
  })
}
