/** Stores for the tests of adapters. */
import type { TestContext } from 'node:test'
import type { Bucket, Store } from '../../../src/client/api/store.ts'
import { connect } from '../../../src/client/connect.ts'
import { open } from '../../../src/index.ts'
import { temporaryPath } from '../../support/temporary-directory.ts'

/** Opens a store and a client of it. It has the buckets `available` and `merging`. */
export async function openStores() {
  const embedded = await open({ dir: temporaryPath(), shards: 1, memoryBytes: 96 * 2 ** 20, http: '127.0.0.1:0' })
  await embedded.putBucket('available')
  await embedded.putBucket('merging', { conflict: 'merge' })
  const client = connect({ endpoints: [embedded.url!], timeoutMs: 60_000 })
  return {
    embedded,
    client,
    async [Symbol.asyncDispose]() {
      await client.close()
      await embedded.close()
    },
  }
}

/** Returns the same store as another object, on which no adapter has been created yet. */
export function anotherProcess(store: Store): Store {
  return new Proxy(store, {
    get(real, name) {
      const member: unknown = Reflect.get(real, name)
      return typeof member === 'function' ? member.bind(real) : member
    },
  })
}

export type Checks = Readonly<Record<string, (store: Store, t: TestContext) => Promise<void>>>

/** Runs each check with the embedded store and through the client. Each starts without keys and adapters. */
export async function runChecks(t: TestContext, checks: Checks): Promise<void> {
  await using stores = await openStores()
  for (const kind of ['embedded', 'client'] as const) {
    for (const [title, check] of Object.entries(checks)) {
      await t.test(`${title}, ${kind}`, (t) => check(anotherProcess(stores[kind]), t))
      for (const name of ['default', 'strong', 'available', 'merging'])
        await stores.embedded.bucket(name).clear({ all: true })
    }
  }
}

/** Runs instead of a method of a bucket. `call` is the real call. */
export type Interceptor = (method: keyof Bucket, call: () => Promise<unknown>) => Promise<unknown>

/** Returns a store whose buckets pass each call through `intercept`. */
export function intercepted(store: Store, intercept: Interceptor): Store {
  const bucket = (name: string): Bucket =>
    new Proxy(store.bucket(name), {
      get: (real, method: keyof Bucket) =>
        method === 'name'
          ? name
          : (...values: unknown[]) => intercept(method, () => Reflect.apply(real[method], real, values)),
    })
  return { bucket, buckets: () => store.buckets() } as Store
}
