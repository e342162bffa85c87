/** The sizes of buckets in the routes of buckets, in `bucket list` and in the metrics of a cluster. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { connect } from '../../../src/client/connect.ts'
import type { ClusterStatus } from '../../../src/cluster/status.ts'
import { succeed } from '../../cli/run-command.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import type { ServerProcess } from '../server-process.ts'

const textAt = async (node: ServerProcess, path: string): Promise<string> => `${(await node.request('GET', path)).body}`

for (const [count, tier] of [
  [3, '(slow)'],
  [4, '(nightly)'],
] as const) {
  test(`${count} nodes show the size of a bucket once ${tier}`, async (t) => {
    const root = temporaryDirectory(t)
    await using held = new AsyncDisposableStack()
    const founders = Array.from({ length: count }, (_, at) => ({
      directory: join(root, `${at}`),
      flags: ['--shards', '1'],
    }))
    const nodes = await foundCluster(held, founders)
    const first = nodes[0]!
    const store = held.use(connect({ endpoints: [first.ready.http], ...patient }))
    const posts = await store.putBucket('posts', { w: 'all' })
    // With one tag, a fourth node has none of the keys.
    await posts.batch(Array.from({ length: 300 }, (_, at) => ({ op: 'put', key: `{t}${at}`, value: 'x'.repeat(1000) })))

    const sizeAt = async (node: ServerProcess): Promise<{ keys: number; bytes: number }> =>
      JSON.parse(await textAt(node, '/v1/buckets/posts'))
    const agree = async (): Promise<boolean> => {
      const { buckets }: ClusterStatus = JSON.parse(await textAt(first, '/v1/status'))
      const { bytes } = buckets.find(({ name }) => name === 'posts')!
      const sizes = await Promise.all(nodes.map(sizeAt))
      return sizes.every((size) => size.keys === 300 && Math.abs(size.bytes - bytes) < bytes / 20)
    }
    await until('all nodes show the size of the status', agree)
    const { bytes } = await sizeAt(first)
    assert.ok(bytes > 300_000, String(bytes))
    assert.match((await succeed(`bucket list --endpoint ${first.ready.http}`)).output, /^posts .* 300 +[\d.]+ [KM]iB$/m)
    assert.ok((await store.buckets()).every((info) => !('keys' in info || 'bytes' in info)))

    const metrics = (await Promise.all(nodes.map((node) => textAt(node, '/metrics')))).join('')
    const sumOf = (name: string): number =>
      metrics
        .matchAll(new RegExp(`^${name}\\{bucket="posts"\\} (.*)$`, 'gm'))
        .reduce((sum, [, value]) => sum + Number(value), 0)
    assert.equal(Math.round(sumOf('sunwise_bucket_keys')), 300)
    assert.ok(Math.abs(sumOf('sunwise_bucket_bytes') - bytes) < bytes / 10)

    // A node that has all partitions needs no other for its estimate.
    if (count > 3) return
    for (const node of nodes.slice(1)) node.signal('SIGSTOP')
    await posts.put('{t}alone', '', { w: 'one' })
    await until('it shows the new key', async () => (await sizeAt(first)).keys === 301)
  })
}
