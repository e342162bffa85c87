/** Tests when the node thread acknowledges bucket changes, and which value limit applies. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextIteration } from 'node:timers/promises'
import { ClusterLimits, hintBucketId } from '../../src/config.ts'
import { isRetired } from '../../src/engine/storage/known-buckets.ts'
import { NodeRecord } from '../../src/node/data-directory/node-record.ts'
import type { MetadataRegistry } from '../../src/node/metadata-registry.ts'
import { settled } from '../../src/os/settled.ts'
import type { ThreadMetadata } from '../../src/threads/messages.ts'
import { idOf } from '../cluster/topology/topology-fixture.ts'
import { SimCatalog } from '../sim/sim-catalog.ts'
import { range } from '../support/concurrency.ts'
import { hasCode } from '../support/errors.ts'
import { registryWith } from './registry-fixture.ts'

const MiB = 1024 * 1024

test('MetadataRegistry responds to a change only after all threads have applied it', async () => {
  const reported: { readonly names: readonly string[]; readonly take: () => void }[] = []
  const changed = ({ buckets }: ThreadMetadata): Promise<void> =>
    new Promise((resolve) => reported.push({ names: buckets.map(({ name }) => name), take: resolve }))
  const registry = registryWith({ changed })
  const responses: string[] = []
  void registry.putBucket('carts', {}).then(() => responses.push('put'))
  void registry.deleteBucket('carts').then(() => responses.push('delete'))
  await nextIteration()
  assert.deepEqual(reported[0]?.names, ['carts'])
  assert.deepEqual(responses, [])
  reported[0].take()
  await nextIteration()
  assert.deepEqual(responses, ['put'])
  assert.deepEqual(reported[1]?.names, [])
  reported[1].take()
  await nextIteration()
  assert.deepEqual(responses, ['put', 'delete'])
})

test('MetadataRegistry forgets its own ETag base when it adopts a cluster that has none', async () => {
  const record = new NodeRecord(new SimCatalog())
  await settled((done) => record.version.activate(record.version.supported.newest, done))
  const registry = registryWith({ record })
  const agreed = registry.current
  await registry.raiseETags(0, 0)
  assert.ok(registryWith({ record }).etagBase > 0)
  await registry.adopt(agreed)
  assert.deepEqual([registry.etagBase, registryWith({ record }).etagBase], [0, 0])
})

test('MetadataRegistry limits values to the smaller of the bucket and server limits', async () => {
  const catalog = new SimCatalog()
  const started = (valueBytesMax: number): MetadataRegistry =>
    registryWith({ record: new NodeRecord(catalog), valueBytesMax })
  const limitsOf = (registry: MetadataRegistry): Record<string, number> =>
    Object.fromEntries(registry.inForce.buckets.map(({ name, valueBytesMax }) => [name, valueBytesMax]))
  const first = started(MiB)
  await first.ensureBuiltInBuckets()
  await first.putBucket('small', { valueBytesMax: 1000 })
  assert.deepEqual(limitsOf(first), { default: MiB, strong: MiB, small: 1000 })
  const larger = started(16 * MiB)
  assert.deepEqual(limitsOf(larger), { default: 16 * MiB, strong: 16 * MiB, small: 1000 })
  const { bucket } = await larger.putBucket('large', { valueBytesMax: 8 * MiB })
  assert.equal(bucket.valueBytesMax, 8 * MiB)
  const smaller = started(MiB)
  assert.deepEqual(limitsOf(smaller), { default: MiB, strong: MiB, small: 1000, large: MiB })
  // Other properties can change even if the limit of the bucket exceeds that of the server.
  assert.equal((await smaller.putBucket('large', { ttlMs: 5000 })).bucket.valueBytesMax, MiB)
  await assert.rejects(smaller.putBucket('large', { valueBytesMax: 2 * MiB }), hasCode('BAD_BUCKET'))
  assert.deepEqual(limitsOf(started(16 * MiB)), { default: 16 * MiB, strong: 16 * MiB, small: 1000, large: 8 * MiB })
})

test('MetadataRegistry never assigns or retires the reserved bucket id of hints', async () => {
  const catalog = new SimCatalog()
  const value = new TextEncoder().encode(JSON.stringify({ next: hintBucketId - 1 }))
  catalog.commit([{ op: 'put', key: 'bucketId', value }], () => {})
  await nextIteration()
  const registry = registryWith({ record: new NodeRecord(catalog) })
  const { bucket } = await registry.putBucket('last', {})
  assert.equal(bucket.id, hintBucketId - 1)
  await assert.rejects(registry.putBucket('more', {}), { code: 'TOO_MANY_BUCKETS' })
  await registry.deleteBucket('last')
  const known = { live: new Set<number>(), below: registry.current.nextBucketId }
  assert.equal(isRetired(known, bucket.id), true)
  assert.equal(isRetired(known, hintBucketId), false)
})

test('MetadataRegistry keeps the limits on tokens, users and buckets under concurrent changes (nightly)', async () => {
  const registry = registryWith()
  await registry.putFirstAdmin('root', 'hash')
  const exceed = (limit: number, change: (index: number) => Promise<unknown>) =>
    Promise.allSettled(range(limit + 10).map(change))
  const createToken = (number: number, isSelfService: boolean) => {
    const token = { id: idOf(number), user: 'root', description: undefined, createdAtMs: 1, hash: 'hash' }
    return registry.changeUsers({ type: 'createToken', token, isSelfService })
  }

  await exceed(ClusterLimits.bucketsMax, (index) => registry.putBucket(`b${index}`, {}))
  assert.equal(registry.current.buckets.length, ClusterLimits.bucketsMax)
  await exceed(ClusterLimits.usersMax, (index) =>
    registry.changeUsers({ type: 'putUser', name: `u${index}`, role: 'read', passwordHash: 'hash' }),
  )
  assert.equal(registry.current.users.length, ClusterLimits.usersMax)
  await exceed(ClusterLimits.ownTokensMax, (index) => createToken(1 + index, true))
  assert.equal(registry.current.tokens.length, ClusterLimits.ownTokensMax)
  await exceed(ClusterLimits.tokensMax, (index) => createToken(100 + index, false))
  assert.equal(registry.current.tokens.length, ClusterLimits.tokensMax)
})
