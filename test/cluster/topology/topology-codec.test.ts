/**
 * Tests that each topology has exactly one encoding, that invalid bytes are rejected, and that
 * deltas are equivalent.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { decode, encode } from '@msgpack/msgpack'
import * as v from 'valibot'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { integer, maybe } from '../../../src/base/shape.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { beginMoves } from '../../../src/cluster/topology/moves.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import {
  applyDelta,
  decodeTopology,
  digestOf,
  digestOfBytes,
  encodeDelta,
  encodeTopology,
} from '../../../src/cluster/topology/topology-codec.ts'
import { memberShape } from '../../../src/cluster/topology/topology-shapes.ts'
import { changeMembers, changeReplicationFactor, finish } from '../../../src/cluster/topology/transitions.ts'
import { ClusterLimits, Limits } from '../../../src/config.ts'
import { bucketShape } from '../../../src/model/bucket-shape.ts'
import { fuzz } from '../../fuzz/fuzzing.ts'
import { scale } from '../../tier.ts'
import { putBucket } from './bucket-changes.ts'
import {
  afterTransition,
  clusterOf,
  created,
  given,
  goldenTopology,
  idOf,
  joinOf,
  settled,
  walk,
} from './topology-fixture.ts'

const deltaOf = (before: Topology, after: Topology): Uint8Array =>
  encodeDelta(before, digestOf(before), after, digestOf(after))

/** Returns a copy in which the fields of every object are in reverse order. */
function reversed<Value>(value: Value): Value {
  if (Array.isArray(value)) return value.map(reversed) as Value
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return value
  const fields = Object.entries(value).map(([name, field]) => [name, reversed(field)])
  return Object.fromEntries(fields.reverse()) as Value
}

test('Topology codec: the digest does not depend on the order of fields in objects', () => {
  const topology = goldenTopology()
  const other = reversed(topology)
  assert.notEqual(JSON.stringify(other), JSON.stringify(topology))
  assert.equal(digestOf(other), digestOf(topology))
  assert.deepEqual(deltaOf(reversed(created(2)), other), deltaOf(created(2), topology))
})

test('Topology codec: the digest does not depend on the order of fields in declarations', (t) => {
  const expected = digestOf(goldenTopology())
  const fieldsOf = (): string[] => Object.keys(v.parse(bucketShape, goldenTopology().buckets[0]))
  const fields = fieldsOf()
  for (const shape of [bucketShape, memberShape]) {
    const entries = Object.fromEntries(Object.entries(shape.entries).reverse())
    t.mock.property(shape as { entries: object }, 'entries', entries)
  }
  assert.deepEqual(fieldsOf(), fields.toReversed())
  assert.equal(digestOf(goldenTopology()), expected)
})

test('Topology codec: fields in another order on the wire are refused, so they give no second digest', () => {
  const bytes = encodeTopology(goldenTopology())
  const content = decode(bytes.subarray(1))
  const framed = (value: unknown): Uint8Array => Uint8Array.of(bytes[0]!, ...encode(value))
  assert.deepEqual(decodeTopology(framed(content)), goldenTopology())
  assert.equal(decodeTopology(framed(reversed(content))), undefined)
})

test('Topology codec: one declared field of a bucket is checked, compared, encoded and part of the digest', (t) => {
  const entries = { ...bucketShape.entries, quota: maybe(integer(1, 9)) }
  t.mock.property(bucketShape as { entries: object }, 'entries', entries)
  const withQuota = (topology: Topology, quota: number) => putBucket(topology, 'default', { quota } as object)
  const before = given(withQuota(given(putBucket(created(2), 'strong', { quota: 1 } as object)), 1))
  const after = given(withQuota(before, 2))
  assert.deepEqual(decodeTopology(encodeTopology(after)), after)
  assert.deepEqual(applyDelta(before, digestOf(before), deltaOf(before, after)), after)
  assert.notEqual(digestOf(after), digestOf(given(withQuota(before, 3))))
  assert.partialDeepStrictEqual(withQuota(after, 2), { refused: 'NO_CHANGE' })
  assert.partialDeepStrictEqual(withQuota(after, 10), { refused: 'BAD_BUCKET' })
})

test('Topology codec: the longest lists and texts fit the limits of the codec (slow)', () => {
  const base = { ...created(2), replicationFactor: 1 }
  const longest = {
    name: 'n'.repeat(ClusterLimits.memberNameBytesMax),
    address: 'a'.repeat(ClusterLimits.memberAddressBytesMax),
    site: 's'.repeat(ClusterLimits.siteNameBytesMax),
    zone: 'z'.repeat(ClusterLimits.zoneBytesMax),
  }
  const nodeOf = (node: number) => ({ ...longest, nodeId: idOf(node), weight: 0.01, acceptor: idOf(node) })
  const members = Array.from({ length: ClusterLimits.clusterMembersMax }, (_, node) => ({
    ...nodeOf(node),
    joinedAt: 1,
    state: 'normal' as const,
    replaces: undefined,
  }))
  const limits = { durability: 'interval', ttlMs: Limits.ttlMsMax, valueBytesMax: Limits.valueBytesMax } as const
  const buckets = Array.from({ length: ClusterLimits.bucketsMax }, (_, index) => {
    const name = index === 0 ? 'default' : String(index).padEnd(ClusterLimits.bucketNameBytesMax, 'b')
    return { ...base.buckets[0]!, ...limits, id: index + 1, name }
  })
  const waiting = Array.from({ length: ClusterLimits.waitingNodesMax }, (_, node) => {
    return { ...nodeOf(members.length + node), replaces: idOf(node) }
  })
  const changes = Array(ClusterLimits.topologyChangesMax).fill(idOf(0))
  const users = Array.from({ length: ClusterLimits.usersMax }, (_, index) => ({
    name: String(index).padStart(ClusterLimits.userNameBytesMax, '0'),
    role: index === 0 ? ('admin' as const) : ('monitor' as const),
    buckets: index === 0 ? undefined : buckets.slice(-ClusterLimits.userBucketsMax).map(({ name }) => name),
    passwordHash: 'h'.repeat(160),
  }))
  const tokens = Array.from({ length: ClusterLimits.tokensMax }, (_, index) => ({
    id: idOf(index),
    user: users[0]!.name,
    description: 'd'.repeat(ClusterLimits.tokenDescriptionBytesMax),
    createdAtMs: Number.MAX_SAFE_INTEGER,
    hash: 'h'.repeat(64),
  }))
  const topology = {
    ...base,
    home: members[0]!.site,
    members,
    buckets,
    users,
    tokens,
    waiting,
    changes,
    nextBucketId: buckets.length + 1,
  }
  const bytes = encodeTopology(topology)
  assert.deepEqual(decodeTopology(bytes), topology)
  const largest = bytes.length + ClusterLimits.partitionsMax * (12 + 4 * ClusterLimits.replicasInAllSitesMax)
  assert.ok(largest < ClusterLimits.topologyBytesMax, `The largest topology takes ${largest} bytes`)
})

test('Topology codec: topologies and deltas survive encoding and decoding (slow)', (t) => {
  const random = new SeededRandom('topology bytes')
  let wholeBytes = 0
  let deltaBytes = 0
  let count = 0
  for (let run = 0; run < Math.ceil(20 * scale); run++) {
    const seen: Topology[] = []
    for (const topology of walk(random, 60, 2 ** random.below(6))) {
      const bytes = encodeTopology(topology)
      assert.deepEqual(decodeTopology(bytes), topology)
      assert.equal(digestOfBytes(bytes), digestOf(topology))
      if (seen.length > 0) {
        const before = random.pick(seen)
        const delta = deltaOf(before, topology)
        assert.deepEqual(applyDelta(before, digestOf(before), delta), topology)
        assert.equal(applyDelta(topology, digestOf(topology), delta), undefined)
        wholeBytes += bytes.length
        deltaBytes += deltaOf(seen.at(-1)!, topology).length
        count++
      }
      seen.push(topology)
    }
  }
  t.diagnostic(
    `${count} epochs, ${(wholeBytes / count).toFixed(0)} B whole, ${(deltaBytes / count).toFixed(0)} B as deltas`,
  )
})

/** Creates a cluster without its moves, because there are too many. */
function settledAtOnce(nodes: number, partitions: number): Topology {
  const joins = Array.from({ length: nodes - 1 }, (_, index) => joinOf(index + 1))
  if (joins.length === 0) return created(partitions)
  const planned = given(changeMembers(created(partitions), joins))
  const moved = planned.partitions.map((partition) => ({ ...partition, old: partition.new, since: 2 }))
  return given(finish({ ...planned, partitions: moved }))
}

test('Topology codec: large partition tables survive encoding and decoding (nightly)', (t) => {
  for (const [nodes, partitions] of [
    [1, 1024],
    [3, 1024],
    [12, 1024],
    [12, 16384],
  ] as const) {
    const topology = settledAtOnce(nodes, partitions)
    const moving = afterTransition(
      afterTransition(topology, (before) => changeMembers(before, [joinOf(nodes)])),
      (before) => beginMoves(before),
    )
    const bytes = encodeTopology(topology)
    const startMs = performance.now()
    assert.deepEqual(decodeTopology(bytes), topology)
    const tookMs = performance.now() - startMs
    const begun = deltaOf(topology, moving)
    t.diagnostic(
      `${nodes} nodes, ${partitions} partitions: ${bytes.length} B, decoded in ${tookMs.toFixed(1)} ms; while one joins ${encodeTopology(moving).length} B, ${begun.length} B as a delta`,
    )
  }
})

test('Topology codec: more than 256 members are encoded with two-byte indexes (nightly)', () => {
  const topology = settledAtOnce(300, 1024)
  assert.equal(topology.members.length, 300)
  assert.deepEqual(decodeTopology(encodeTopology(topology)), topology)
})

/** Returns topologies from random histories. */
function samples(): Topology[] {
  const random = new SeededRandom('topology samples')
  const all = [goldenTopology()]
  for (let run = 0; run < 4; run++) all.push(...[...walk(random, 60, 2 ** run)].filter((_, index) => index % 6 === 5))
  return all
}

fuzz('a topology has one form in bytes, and others are refused', () => ({
  inputs: samples().map(encodeTopology),
  check: (input) => {
    const topology = decodeTopology(input)
    if (topology === undefined) return false
    assert.deepEqual(invariantsOf(topology), [])
    assert.equal(Buffer.compare(encodeTopology(topology), input), 0)
    return true
  },
}))

fuzz('a delta makes the topology that it names, or is refused', () => {
  const before = clusterOf(3)
  const digest = digestOf(before)
  const afters = [
    afterTransition(before, (topology) => changeReplicationFactor(topology, 5)),
    afterTransition(before, (topology) => changeMembers(topology, [joinOf(3)])),
    settled(
      afterTransition(before, (topology) =>
        changeMembers(topology, [{ type: 'leave', nodeId: before.members[1]!.nodeId }]),
      ),
    ),
  ]
  const digests = new Set(afters.map(digestOf))
  return {
    inputs: afters.map((after) => deltaOf(before, after)),
    check: (input) => {
      const after = applyDelta(before, digest, input)
      if (after === undefined) return false
      assert.ok(digests.has(digestOf(after)), 'A forged delta was accepted')
      return true
    },
  }
})
