/** Bursts on a real store, through the library and the client. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { acquireLock } from '../../../../src/client/adapters/lock.ts'
import { connect } from '../../../../src/client/connect.ts'
import { open, type Store } from '../../../../src/index.ts'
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

test('The library serves waiting calls before it closes, and the client fails them unsent (slow)', async () => {
  const embedded = await open({ dir: temporaryPath(), http: '127.0.0.1:0', ...small })
  const client = connect({ endpoints: [embedded.url!] })
  const keys = Array.from({ length: 2000 }, (_, n) => `k${n}`)
  await Promise.all([...keys.map((key) => rejectsWith(client.put(key, 'v'), 'CLOSED', 'none')), client.close()])
  const puts = keys.map((key) => embedded.put(key, 'v'))
  await Promise.all([...puts, embedded.close(), rejectsWith(embedded.put('late', 'v'), 'CLOSED', 'none')])
})
