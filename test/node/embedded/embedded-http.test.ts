/** The store of an application with the option `http`. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { cachedDataVersionTag } from 'node:v8'
import type { ClusterLoad } from '../../../src/cluster/load.ts'
import { open } from '../../../src/index.ts'
import { httpOf } from '../../../src/node/embedded/embedded-http.ts'
import { succeed } from '../../cli/run-command.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const small = { memoryBytes: 192 * 2 ** 20, durability: 'os' } as const

for (const [kind, options] of [
  ['alone', { shards: 1 }],
  ['as a member with one shard', { shards: 1, peer: '127.0.0.1:0', insecure: true }],
  ['as a member with two shards', { shards: 2, peer: '127.0.0.1:0', insecure: true }],
] as const) {
  test(`open() with \`http\` serves keys and metrics to users, ${kind} (slow)`, async () => {
    const root = temporaryDirectory()
    const [dir, adminFile] = [join(root, 'data'), join(root, 'admin')]
    writeFileSync(adminFile, 'root:open sesame')
    const v8Flags = cachedDataVersionTag()
    await using store = await open({ dir, ...small, ...options, http: '127.0.0.1:0', adminFile })
    await store.put('a', 'b')
    // The socket in the directory needs no login. That must not open the address.
    assert.equal((await succeed(`get a --data-dir ${dir} --timeout 30s`)).output, 'b')
    assert.equal((await fetch(`${store.url}/metrics`)).status, 401)
    const headers = { authorization: `Basic ${btoa('root:open sesame')}` }
    const read = async (path: string): Promise<string> => (await fetch(`${store.url}${path}`, { headers })).text()
    assert.equal(await read('/v1/kv/default/a'), 'b')
    assert.match(await read('/metrics'), /^sunwise_requests_total/m)
    await store.putBucket('own')
    const own = store.bucket('own')
    // The application may reuse the buffer of a key as soon as the call returns.
    const withKey = (call: (key: Buffer) => Promise<unknown>): Promise<unknown> => {
      const key = Buffer.from('hot')
      const result = call(key)
      key.write('own')
      return result
    }
    await withKey((key) => own.batch([{ op: 'put', key, value: 'x' }]))
    await withKey((key) => own.put(key, 'y'))
    await withKey((key) => own.get(key))
    own.getSync('hot')
    assert.match(await read('/metrics'), /^sunwise_bucket_requests_total\{bucket="own",result="ok"\} 4$/m)
    await own.listPage({ prefix: '{acme}:' })
    const { keys, tags } = JSON.parse(await read('/v1/load')) as ClusterLoad
    assert.deepEqual([tags[0]!.key, tags[0]!.writesPerSecond], ['{acme}', 0])
    assert.deepEqual([keys[0]!.key, keys[0]!.readsPerSecond], ['hot', keys[0]!.writesPerSecond])
    assert.equal(cachedDataVersionTag(), v8Flags, 'The flags of V8 belong to the application')
    await store.close()
    await assert.rejects(read('/readyz'))
  })
}

test('open() refuses `http` on an address that other machines can reach, without TLS (slow)', async () => {
  await assert.rejects(open({ dir: temporaryDirectory(), ...small, http: '0.0.0.0:0' }), { code: 'ADDRESS_REFUSED' })
})

test('The options for HTTP need `http`, and an address', () => {
  assert.equal(httpOf({ insecure: true }), undefined)
  assert.throws(() => httpOf({ adminFile: 'admin' }), /require `http`/)
  assert.throws(() => httpOf({ http: '7070' }), /is not host:port/)
  assert.throws(() => httpOf({ http: 'a:1', tls: { key: 'k' } as never }), /`tls.certificate` must be the path/)
})
