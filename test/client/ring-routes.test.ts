import assert from 'node:assert/strict'
import { test } from 'node:test'
import { identityIn, replicasOf, ringIn } from '../../src/client/ring-routes.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { fc } from '../support/property.ts'

test('replicasOf() maps a key to the same partition as the nodes', () => {
  const partitions = Array.from({ length: 1024 }, (_, partition) => ({
    partition,
    stage: 'rest',
    replicas: [`node ${partition}`],
  }))
  const ring = ringIn({ epoch: 3, partitions })!
  assert.equal(ring.epoch, 3)
  fc.assert(
    fc.property(fc.uint8Array({ minLength: 1, maxLength: 40 }), (key) => {
      assert.deepEqual(replicasOf(ring, key), [`node ${partitionOfKey(key)}`])
    }),
  )
})

test('ringIn() and identityIn() refuse malformed documents', () => {
  const row = { partition: 0, replicas: ['a'] }
  assert.ok(ringIn({ epoch: 1, partitions: [row] }) !== undefined)
  const wrong: unknown[] = [
    null,
    [],
    {},
    { epoch: 1 },
    { epoch: '1', partitions: [row] },
    { epoch: 1, partitions: [] },
    { epoch: 1, partitions: [row, row] },
    { epoch: 1, partitions: [row, { partition: 1, replicas: ['a'] }, { partition: 2, replicas: [] }] },
    { epoch: 1, partitions: [{ partition: 0, replicas: [1] }] },
    { epoch: 1, partitions: [{ partition: 0 }] },
  ]
  for (const document of wrong) assert.equal(ringIn(document), undefined, JSON.stringify(document))
  assert.deepEqual(identityIn({ nodeId: 'a', epoch: 2, more: true }), { nodeId: 'a', epoch: 2, site: undefined })
  for (const document of [undefined, 'x', { nodeId: 'a' }, { nodeId: 1, epoch: 2 }])
    assert.equal(identityIn(document), undefined)
  fc.assert(
    fc.property(fc.jsonValue(), (document) => {
      ringIn(document)
      identityIn(document)
    }),
  )
})
