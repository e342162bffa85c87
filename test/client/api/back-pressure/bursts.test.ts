/** Bursts on a real store, through the library and the client. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { acquireLock } from '../../../../src/client/adapters/lock.ts'
import { connect } from '../../../../src/client/connect.ts'
import { open, type Store } from '../../../../src/index.ts'
import { LocalTransport } from '../../../../src/node/embedded/local-transport.ts'
import { rejectsWith } from '../../../support/errors.ts'
import { temporaryPath } from '../../../support/temporary-directory.ts'
import { cases } from '../../../tier.ts'

const small = { shards: 1, memoryBytes: 128 * 2 ** 20 }

for (const kind of ['library', 'client']) {
  test(`A burst succeeds in the order of each key, beside a lock and a watch: ${kind} (slow)`, async () => {
    await using embedded = await open({ dir: temporaryPath(), http: '127.0.0.1:0', ...small })
    await using client = connect({ endpoints: [embedded.url!] })
    const store: Store = kind === 'client' ? client : embedded
    const bucket = store.bucket('strong')
    await bucket.put('watched', 'v')
    const count = 4 * cases(25_000)
    const value = new Uint32Array(1)
    let written = 0
    const puts = Array.from({ length: count }, (_, n) => bucket.put(`k${n >> 2}`, value.fill(n)).then(() => written++))
    await (await acquireLock(store, 'report')).release()
    for await (const _ of bucket.watch({ key: 'watched' })) break
    assert.ok(written < count, 'the lock and the watch did not wait for the burst')
    await Promise.all(puts)
    const entries = await Promise.all(Array.from({ length: count / 4 }, (_, n) => bucket.get(`k${n}`)))
    for (const [n, entry] of entries.entries()) assert.equal(Buffer.from(entry!.value).readUInt32LE(), 4 * n + 3)
  })
}

for (const kind of ['library', 'client']) {
  test(`close() lets the writes end that have begun, and refuses later calls: ${kind} (slow)`, async () => {
    const dir = temporaryPath()
    const embedded = await open({ dir, http: '127.0.0.1:0', ...small })
    const store: Store = kind === 'client' ? connect({ endpoints: [embedded.url!] }) : embedded
    const strong = store.bucket('strong')
    const validate = (value: unknown) => delay(20, { value })
    const typed = store.bucket('strong', { schema: { '~standard': { version: 1, validate } } })
    const keysOf = (prefix: string): string[] => Array.from({ length: 2001 }, (_, n) => `${prefix}${n}`)
    await store.put('old', 'v')
    const writes = Promise.all([
      ...keysOf('put').map((key) => strong.put(key, 'v')),
      strong.batch(keysOf('batch').map((key) => ({ op: 'put', key, value: 'v' }))),
      strong.update('update', () => delay(20, 'v')),
      strong.transaction((tx) => delay(20).then(() => tx.put('function', 'v'))),
      ...keysOf('')
        .slice(0, 20)
        .map(() =>
          strong.transaction(async (tx) => tx.put('count', ((await strong.get('count'))?.json<number>() ?? 0) + 1)),
        ),
      typed.put('schema', 'v'),
      typed.transaction([], [{ op: 'put', key: 'list', value: 'v' }]),
      store.clear({ prefix: 'old' }),
    ])
    const closed = store.close()
    for (const late of [store.put('late', 'v'), typed.put('late', 'v'), strong.batch([])])
      await rejectsWith(late, 'CLOSED', 'none')
    await Promise.all([writes, closed])
    await embedded.close()
    await using again = await open({ dir, ...small })
    assert.equal((await Array.fromAsync(again.bucket('strong').list({ values: false }))).length, 2 * 2001 + 5)
    assert.equal((await again.bucket('strong').get('count'))!.json(), 20)
    assert.equal(await again.has('old'), false)
  })
}

test('Updates of a busy key share their writes, however fast the library reads it (slow)', async (t) => {
  await using store = await open({ dir: temporaryPath(), ...small })
  const strong = store.bucket('strong')
  const spies = [
    t.mock.method(LocalTransport.prototype, 'write'),
    t.mock.method(LocalTransport.prototype, 'transaction'),
  ]
  const [callers, rounds] = [64, 50]
  const caller = async (): Promise<void> => {
    for (let round = 0; round < rounds; round++) await strong.update<number>('count', (count = 0) => count + 1)
  }
  await Promise.all(Array.from({ length: callers }, caller))
  assert.equal((await strong.get('count'))!.json(), callers * rounds)
  const writes = spies[0]!.mock.callCount() + spies[1]!.mock.callCount()
  assert.ok(writes >= rounds && writes <= 8 * rounds, `${writes} writes`)
})

test('The library serves the reads that wait before it closes (slow)', async () => {
  const store = await open({ dir: temporaryPath(), ...small })
  const pages = Array.from({ length: 200 }, () => store.listPage())
  await Promise.all([...pages, store.close()])
})
