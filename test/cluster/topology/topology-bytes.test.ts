/**
 * Tests that each topology has exactly one encoding, that invalid bytes are rejected, and that
 * deltas are equivalent.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { beginMoves } from '../../../src/cluster/topology/moves.ts'
import { signed, type Topology } from '../../../src/cluster/topology/topology.ts'
import {
  applyDelta,
  decodeTopology,
  digestOf,
  digestOfBytes,
  encodeDelta,
  encodeTopology,
} from '../../../src/cluster/topology/topology-bytes.ts'
import { changeMembers, finish, putBucket } from '../../../src/cluster/topology/transitions.ts'
import { Limits } from '../../../src/config.ts'
import { fuzz } from '../../fuzz/fuzzing.ts'
import { scale } from '../../tier.ts'
import { clusterOf, created, given, idOf, joinOf, memberOf, settled, stepped, walk } from './topology-rig.ts'

const deltaOf = (before: Topology, after: Topology): Uint8Array =>
  encodeDelta(before, digestOf(before), after, digestOf(after))

/** Two members, one of them joining, one partition of each kind, and staged changes. */
function goldenTopology(): Topology {
  const joined = stepped(created(2), (before) =>
    changeMembers(before, [{ type: 'join', ...memberOf(1, 'b'), acceptor: '000000eff0f1f2f3' }]),
  )
  const moving = stepped(signed(joined, '1122334455667788'), (before) => beginMoves(before, 1))
  const staged = [
    { type: 'adjust', nodeId: idOf(0), weight: 2, zone: 'c' },
    { type: 'join', ...memberOf(2), weight: 1, zone: '', acceptor: undefined },
    { type: 'leave', nodeId: idOf(1), isDown: true },
  ] as const
  const waiting = { ...moving, staged }
  return given(putBucket(waiting, 'x', { n: 2, w: 1, conflict: 'lww', durability: 'os', ttlMs: 1000 }))
}

test('Topology bytes: a topology matches its golden encoding', () => {
  const hex = [
    // version, whole, cluster, epoch 4, 2 partitions, batch 3, next bucket 3
    '03 00 c8c7c6c5c4c3c2c1 04000000 01 00 03000000 03000000',
    '01 a000000000000000 01 8877665544332211', // one voter, one change
    '0200', // two members
    // normal, weight 1, joined at 1
    'a000000000000000 01 6400 01000000 0000000000000000 0000000000000000 0b 6e6f64652d303a37303731 00',
    // joining at 2, zone b
    'a100000000000000 00 6400 02000000 0000000000000000 f3f2f1f0ef000000 0b 6e6f64652d313a37303731 01 62',
    '0200', // two buckets
    // default: 3, quorum, quorum
    '01000000 07 64656661756c74 03 07 07 00 00 0000000000000000 00000000',
    '02000000 01 78 02 07 01 02 01 e803000000000000 00000000', // x: 2, quorum, 1, lww, os, 1 s
    '03', // three staged changes
    '03 a000000000000000 c800 01 63', // a0 is to have weight 2 and zone c
    '00 a200000000000000 6400 0000000000000000 0b 6e6f64652d323a37303731 00', // a2 is to join
    '01 a100000000000000 01', // a1 is to leave, and is down
    '49 00 02 0100 03 02', // writeBothReadOld: 0 to 1 0, since 3, minEpoch 1
    '48 00 02 0001 01 00', // stable, planned: 0 to 0 1, since 1
  ]
  assert.equal(encodeTopology(goldenTopology()).toHex(), hex.join('').replaceAll(' ', ''))
  assert.equal(digestOf(goldenTopology()), 'bf9ce0c483dd418d')
})

test('Topology bytes: a member name follows the zone and is flagged by bit 7 of the state', () => {
  const golden = goldenTopology()
  const named = given(changeMembers(golden, [{ type: 'adjust', nodeId: idOf(0), name: 'db1' }]))
  const hex =
    'a000000000000000 81 6400 01000000 0000000000000000 0000000000000000 0b 6e6f64652d303a37303731 00 03 646231'
  assert.ok(encodeTopology(named).toHex().includes(hex.replaceAll(' ', '')))
  assert.equal(decodeTopology(encodeTopology(named))!.members[0]!.name, 'db1')
  assert.deepEqual(applyDelta(golden, digestOf(golden), deltaOf(golden, named)), named)
})

test('Topology bytes: a delta matches its golden encoding', () => {
  const before = created(2)
  const after = stepped(before, (topology) => putBucket(topology, 'x', { n: 1, sloppy: true }))
  const hex = [
    // version, delta, from epoch 1, digests
    `03 01 01000000 ${swapped(digestOf(before))} ${swapped(digestOf(after))}`,
    'c8c7c6c5c4c3c2c1 02000000 01 00 00000000 03000000 01 a000000000000000 00', // frame
    '02 0200', // buckets only
    '01000000 07 64656661756c74 03 07 07 00 00 0000000000000000 00000000',
    '02000000 01 78 01 07 07 01 00 0000000000000000 00000000',
    '0000', // no partitions
  ]
  assert.equal(deltaOf(before, after).toHex(), hex.join('').replaceAll(' ', ''))
})

const swapped = (id: string): string => id.match(/../g)!.reverse().join('')

test('Topology bytes: topologies and deltas survive encoding and decoding', (t) => {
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

test('Topology bytes: the largest topology fits the size limit (slow)', (t) => {
  for (const [nodes, partitions] of [
    [1, 1024],
    [3, 1024],
    [12, 1024],
    [12, 16384],
  ] as const) {
    const topology = settledAtOnce(nodes, partitions)
    const moving = stepped(
      stepped(topology, (before) => changeMembers(before, [joinOf(nodes)])),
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
  const largest = Limits.clusterMembersMax * 350 + Limits.bucketsMax * 160 + Limits.partitionsMax * 32
  assert.ok(largest < Limits.topologyBytesMax)
})

test('Topology bytes: more than 256 members are encoded with two-byte indexes (slow)', () => {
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
  look: (input) => {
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
    stepped(before, (topology) => putBucket(topology, 'x', { n: 5 })),
    stepped(before, (topology) => changeMembers(topology, [joinOf(3)])),
    settled(
      stepped(before, (topology) => changeMembers(topology, [{ type: 'leave', nodeId: before.members[1]!.nodeId }])),
    ),
  ]
  const digests = new Set(afters.map(digestOf))
  return {
    inputs: afters.map((after) => deltaOf(before, after)),
    look: (input) => {
      const after = applyDelta(before, digest, input)
      if (after === undefined) return false
      assert.ok(digests.has(digestOf(after)), 'A forged delta was accepted')
      return true
    },
  }
})
