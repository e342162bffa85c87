import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Outcome, SunwiseError } from '../../../src/base/errors.ts'
import { isForAdmins } from '../../../src/base/events.ts'
import { anonymous } from '../../../src/cluster/topology/requester.ts'
import type { MetadataRegistryOptions } from '../../../src/node/metadata-registry.ts'
import { EventLog, type LoggedEvent } from '../../../src/node/monitoring/event-log.ts'
import { registryWith } from '../registry-fixture.ts'

function registryOf(options: Partial<MetadataRegistryOptions> = {}) {
  const events: LoggedEvent[] = []
  const logger = new EventLog((event) => events.push(event))
  const registry = registryWith({ ...options, logger })
  return { registry, events, lines: () => events.map(({ event, message }) => `${event}: ${message}`) }
}

test('The log has each change of buckets and users with its requester, and no secret', async () => {
  const { registry, events, lines } = registryOf()
  await registry.ensureBuiltInBuckets()
  await registry.putBucket('carts', {}, anonymous)
  await registry.putFirstAdmin('ada', 'secret 1')
  const ada = { name: 'ada', role: 'admin', buckets: undefined, passwordHash: 'secret 1' } as const
  await registry.putBucket('carts', { ttlMs: 5000 }, ada)
  await registry.putBucket('carts', { ttlMs: 5000 }, ada)
  const bob = { type: 'putUser', name: 'bob', role: 'admin' } as const
  await registry.changeUsers({ ...bob, passwordHash: 'secret 2' }, ada)
  await registry.changeUsers({ ...bob, role: 'write', buckets: ['carts'] }, ada)
  await registry.changeUsers({ type: 'setPassword', name: 'bob', passwordHash: 'secret 3' }, ada)
  const token = { id: '0123456789abcdef', user: 'bob', description: undefined, createdAtMs: 1, hash: 'secret 4' }
  await registry.changeUsers({ type: 'createToken', token }, ada)
  await registry.changeUsers({ type: 'deleteUser', name: 'bob' })
  await assert.rejects(registry.deleteBucket('carts', { ...ada, passwordHash: 'old' }))
  await registry.deleteBucket('carts', ada)
  assert.deepEqual(lines(), [
    'bucket.created: Created the bucket "carts" (consistency=available r=prefer-quorum w=prefer-quorum conflict=siblings nonAtomicMulti=false nonExclusiveNx=false), by (anonymous)',
    'user.created: Added the user "ada" (role admin), by (local)',
    'bucket.changed: Changed the bucket "carts" (ttlMs=5000), by ada',
    'user.created: Added the user "bob" (role admin), by ada',
    'user.changed: Changed the user "bob" (role write, buckets carts), by ada',
    'user.passwordChanged: Changed the password of "bob", by ada',
    'token.created: Created the token 0123456789abcdef for "bob", by ada',
    'user.deleted: Removed the user "bob", by (local)',
    'token.revoked: Revoked the token 0123456789abcdef of "bob", by (local)',
    'bucket.deleted: Deleted the bucket "carts", by ada',
  ])
  assert.doesNotMatch(JSON.stringify(events), /secret/)
  assert.ok(events.every(({ event }) => isForAdmins(event)))
})

test('The log has a failed change only if it may still take effect', async () => {
  let outcome: Outcome
  const { registry, lines } = registryOf({
    decide: async (change) => {
      change(registry.current)
      throw new SunwiseError('TIMEOUT', 'Too few voters responded', { outcome })
    },
  })
  for (outcome of ['none', 'unknown'] as const) await assert.rejects(registry.putBucket(outcome, {}))
  assert.equal(lines().length, 1)
  assert.match(lines()[0]!, /^change.uncertain: .*Created the bucket "unknown".*Too few voters responded$/)
})
