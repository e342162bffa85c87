import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decode, encode } from '@msgpack/msgpack'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { decodeTopology, encodeTopology } from '../../../src/cluster/topology/topology-codec.ts'
import { CatalogTopologyLogStore, voteCodec } from '../../../src/cluster/topology/topology-log-store.ts'
import { SimCatalog } from '../../sim/sim-catalog.ts'
import { created } from './topology-fixture.ts'

test('A stored topology and an accepted one get the list of unreplaced nodes, if they lack it', () => {
  const current = encodeTopology(created(2))
  const { unreplaced: _, ...fields } = decode(current.subarray(1)) as Record<string, unknown>
  const early = Uint8Array.of(current[0]!, ...encode(fields))
  assert.equal(decodeTopology(early), undefined)
  const ballot = { counter: 1, proposer: '00000000000000a0' }
  const voteFor = (value: Uint8Array) =>
    voteCodec.encode({ epoch: 2, state: { promised: ballot, accepted: { ballot, value } } })

  for (const stored of [early, current]) {
    const catalog = new SimCatalog({ random: new SeededRandom('rows') })
    catalog.restore(new Map(Object.entries({ 'topology/topology': stored, 'topology/vote': voteFor(stored) })))
    const { topology, vote } = new CatalogTopologyLogStore(catalog).read()
    assert.deepEqual([topology, vote], [current, voteFor(current)])
  }
})
