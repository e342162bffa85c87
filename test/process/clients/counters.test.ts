/** Increments one key of a strong bucket through three processes. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { type Founder, foundCluster } from '../found-cluster.ts'

const root = temporaryDirectory()
const flags = ['--shards', '1', '--memory', '96mb']
const founder = (name: string): Founder => ({ directory: join(root, name), flags })
const upTo = (count: number): number[] => Array.from({ length: count }, (_, index) => index + 1)

test('1,000 simultaneous increments through three nodes return 1,000 different totals, and a retry counts once (nightly)', {
  timeout: 240_000,
}, async () => {
  await using held = new AsyncDisposableStack()
  const servers = await foundCluster(held, [founder('a'), founder('b'), founder('c')])
  const endpoints = servers.map(({ ready }) => ready.http)
  const bucketAt = (own: readonly string[]) => held.use(connect({ endpoints: own, timeoutMs: 25_000 })).bucket('strong')
  const sorted = (results: readonly { readonly total: number }[]) =>
    results.map(({ total }) => total).sort((a, b) => a - b)

  const buckets = endpoints.map((endpoint) => bucketAt([endpoint]))
  assert.deepEqual(sorted(await Promise.all(upTo(1000).map((each) => buckets[each % 3]!.increment('hot')))), upTo(1000))

  const totals: string[] = []
  for (const [index, server] of servers.entries()) {
    const query = `increment=1&writeId=7&sequence=1${index === 0 ? '' : '&repeat=1'}`
    totals.push(String((await server.request('POST', `/v1/kv/strong/hot?${query}`)).body))
  }
  assert.deepEqual(totals, ['1001', '1001', '1001'])

  // One of the three is the leader. The client must repeat what the paused node holds.
  const bucket = bucketAt(endpoints)
  const results: { readonly total: number }[] = []
  for (const server of servers) {
    const round = upTo(32).map(async (lane) => {
      for (const count of upTo(4)) {
        const pending = bucket.increment('paused')
        if (lane === 1 && count === 2) server.signal('SIGSTOP')
        results.push(await pending)
      }
    })
    await Promise.all(round).finally(() => server.signal('SIGCONT'))
  }
  assert.deepEqual(sorted(results), upTo(3 * 32 * 4))
  assert.equal((await bucket.get('paused'))!.json(), results.length)
})
