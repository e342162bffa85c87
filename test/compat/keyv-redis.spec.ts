/** The official suite of keyv, with `@keyv/redis` at `REDIS_URL`. redis.test.ts runs this file. */
import KeyvRedis from '@keyv/redis'
import keyvTestSuite, { keyvIteratorTests } from '@keyv/test-suite'
import Keyv from 'keyv'
import * as vitest from 'vitest'

const stores: KeyvRedis<unknown>[] = []
vitest.afterEach(() => Promise.all(stores.splice(0).map((store) => store.disconnect())))

function createStore(): KeyvRedis<unknown> {
  stores.push(new KeyvRedis(process.env['REDIS_URL']))
  return stores.at(-1)!
}

keyvTestSuite(vitest, Keyv, createStore)
keyvIteratorTests(vitest, Keyv, createStore)
