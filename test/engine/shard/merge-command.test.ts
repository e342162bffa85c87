/** Merges, dot sets and hash trees of a shard, in a simulated node. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { Topology } from '../../../src/cluster/topology/topology.ts'
import { BucketLimits, Limits, versionSetBytesMax } from '../../../src/config.ts'
import type { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { emptyRecord, encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import type { ContextEntry } from '../../../src/model/versions/context.ts'
import { decodeAttested, decodeStable, encodeStable, type Stable } from '../../../src/model/versions/stability.ts'
import { type ActorTable, emptyVersionSet, type Vector, type Version } from '../../../src/model/versions/version-set.ts'
import { deleteBucket, putBucket } from '../../cluster/topology/bucket-changes.ts'
import { ClusterSim } from '../../sim/cluster/cluster-sim.ts'
import type { SimNode } from '../../sim/cluster/sim-node.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { toHex } from '../../support/bytes.ts'
import { isWholeTree } from '../../support/engine/hash-trees.ts'
import { mergeEntry, submit, writeEntry } from '../../support/engine/request-frames.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'

const key = Buffer.from('{tag}key')
const partition = partitionOfSlot(slotOfKey(key, 0, key.length))
/** Actors of another node, by index. */
const actors: ActorTable = { lowOf: (index) => 100 + index, highOf: () => 5 }

/** Starts a single node that believes that its partition has other replicas. */
function nodeAlone(): { readonly sim: ClusterSim; readonly node: SimNode } {
  const sim = new ClusterSim({ seed: 'merge', nodes: 1, operations: 0, faults: [], keys: [key.toString()] })
  sim.start()
  sim.pass(500)
  sim.nodes[0]!.act(({ localShards }) =>
    localShards.track([partition], false, 1000, (error) => assert.equal(error, undefined)),
  )
  sim.pass(500)
  return { sim, node: sim.nodes[0]! }
}

function setOf(
  dots: readonly (readonly [actor: number, counter: number, value: string])[],
  vector: Vector,
): Uint8Array {
  const versions = dots.map(
    ([actor, counter, value]): Version => ({
      actor,
      counter,
      tombstone: value === '',
      expiresAtMs: 0,
      stamp: undefined,
      isBlind: false,
      contentType: 'application/octet-stream',
      value: Buffer.from(value),
    }),
  )
  return encodeSet({ ...emptyVersionSet, versions, vector }, actors)
}

/** Submits an entry and waits. Returns its error, if any. */
function run(sim: ClusterSim, node: SimNode, entry: RequestFrame): SunwiseError | undefined {
  const errors: (SunwiseError | undefined)[] = []
  node.act(({ localShards }) => submit(localShards, node.clock, entry, (error) => errors.push(error)))
  assert.ok(sim.passUntil(() => errors.length > 0, 3000))
  return errors[0]
}

/** Merges and waits. Returns the error code, or 'ok'. */
function merge(sim: ClusterSim, node: SimNode, set: Uint8Array, bucketId = 1): string {
  return run(sim, node, mergeEntry(key, set, { bucketId, durability: 'sync' }))?.code ?? 'ok'
}

const textOf = (sim: ClusterSim, node: SimNode): string =>
  Buffer.from(sim.held(node, key.toString())).toString('latin1')

test('Shard: an acknowledged merge survives a power cut, together with its dot set (slow)', () => {
  const { sim, node } = nodeAlone()
  assert.equal(merge(sim, node, setOf([[0, 2, 'value two']], [{ actor: 0, counter: 2 }])), 'ok')
  node.cutPower()
  node.start()
  sim.pass(500)
  assert.ok(textOf(sim, node).includes('value two'))
  const { store } = node.shard
  const actor = store.actors.indexOf(100, 5)
  const dotSet = store.dotSetOf(partition)!
  assert.ok(dotSet.covers(actor, 2) && !dotSet.covers(actor, 1))
})

test('Shard: merging an old version again does not bring it back', () => {
  const { sim, node } = nodeAlone()
  assert.equal(merge(sim, node, setOf([[0, 1, 'old']], [{ actor: 0, counter: 1 }])), 'ok')
  assert.equal(merge(sim, node, setOf([[0, 2, 'new']], [{ actor: 0, counter: 2 }])), 'ok')
  assert.equal(merge(sim, node, setOf([[0, 1, 'old']], [{ actor: 0, counter: 1 }])), 'ok')
  assert.ok(textOf(sim, node).includes('new') && !textOf(sim, node).includes('old'))
})

test('Shard: concurrent versions become siblings, whatever order they arrive in', () => {
  const left = setOf([[0, 1, 'left']], [{ actor: 0, counter: 1 }])
  const right = setOf([[1, 1, 'right']], [{ actor: 1, counter: 1 }])
  const held = [
    [left, right],
    [right, left, left],
  ].map((order) => {
    const { sim, node } = nodeAlone()
    for (const set of order) assert.equal(merge(sim, node, set), 'ok')
    return textOf(sim, node)
  })
  assert.equal(held[0], held[1])
  assert.ok(held[0]!.includes('left') && held[0]!.includes('right'))
})

test('Shard: a merge of an invalid version set is refused and changes nothing', () => {
  const { sim, node } = nodeAlone()
  assert.equal(merge(sim, node, Uint8Array.of(1, 2, 3)), 'UNPROCESSABLE')
  assert.ok(node.isUp)
  assert.equal(textOf(sim, node).length, emptyRecord.length)
})

test('Shard: merging an unknown version of its own actor makes the shard take a new actor', () => {
  const { sim, node } = nodeAlone()
  const { store } = node.shard
  const [low, high] = [store.actors.lowOf(store.actor), store.actors.highOf(store.actor)]
  const forged = encodeSet(
    {
      ...emptyVersionSet,
      versions: [
        {
          actor: 0,
          counter: 9,
          tombstone: false,
          expiresAtMs: 0,
          stamp: undefined,
          isBlind: false,
          contentType: 'application/octet-stream',
          value: Buffer.from('x'),
        },
      ],
      vector: [{ actor: 0, counter: 9 }],
    },
    { lowOf: () => low, highOf: () => high },
  )
  assert.equal(merge(sim, node, forged), 'NOT_READY')
  assert.notDeepEqual([store.actors.lowOf(store.actor), store.actors.highOf(store.actor)], [low, high])
  assert.equal(merge(sim, node, forged), 'ok', 'Versions of another incarnation are merged')
})

test('Shard: a merge that cannot be written does not advance the dot set, and can be retried', () => {
  const { sim, node } = nodeAlone()
  node.disk.fail({ kind: 'write', error: 'ENOSPC', times: Number.POSITIVE_INFINITY })
  const said = merge(sim, node, setOf([[0, 1, 'x'.repeat(100)]], [{ actor: 0, counter: 1 }]))
  assert.notEqual(said, 'ok')
  const { store } = node.shard
  assert.equal(store.dotSetOf(partition)!.covers(store.actors.indexOf(100, 5), 1), false)
  node.disk.heal()
  sim.pass(2000)
  assert.equal(
    merge(sim, node, setOf([[0, 1, 'y']], [{ actor: 0, counter: 1 }])),
    'ok',
    'The same versions are merged later',
  )
  assert.ok(textOf(sim, node).includes('y'))
})

/** Returns the hash halves below the root of the partition's tree, as a comparing replica receives them. */
function halvesOf(sim: ClusterSim, node: SimNode): string {
  let halves: Uint8Array | undefined
  const request = {
    partition,
    of: 'children',
    numbers: Uint8Array.of(0, 0),
    stable: new Uint8Array(0),
    isResyncing: false,
  } as const
  node.act(({ replicas }) =>
    replicas.own.compare(request, { purpose: 'repair', timeoutMs: 1000 }, (error, response) => {
      assert.equal(error, undefined)
      halves = response!.result
    }),
  )
  assert.ok(sim.passUntil(() => halves !== undefined, 2000))
  assert.notEqual(halves!.length, 0, 'One step builds the tree')
  return toHex(halves!)
}

test('Shard: the hash tree follows each merge, and a restart rebuilds it identically', () => {
  const { sim, node } = nodeAlone()
  const empty = halvesOf(sim, node)
  merge(sim, node, setOf([[0, 1, 'a']], [{ actor: 0, counter: 1 }]))
  const first = halvesOf(sim, node)
  assert.notEqual(first, empty)
  merge(sim, node, setOf([[0, 2, 'b']], [{ actor: 0, counter: 2 }]))
  const second = halvesOf(sim, node)
  assert.notEqual(second, first)
  node.kill()
  node.start()
  sim.pass(500)
  assert.equal(halvesOf(sim, node), second, 'A rebuilt tree has the same hash')
  assert.ok(isWholeTree(node.shard.store.partitions.trees.treeOf(partition)!))
})

test('Shard: writes to a deleted bucket do not change the hash tree', () => {
  const { sim, node } = nodeAlone()
  for (const apply of [
    (topology: Topology) => putBucket(topology, 'other', {}),
    (topology: Topology) => deleteBucket(topology, 'other'),
  ]) {
    node.act((each) => each.change(apply, ({ type }) => assert.equal(type, 'decided')))
    sim.pass(500)
  }
  const before = halvesOf(sim, node)
  for (const counter of [1, 2]) {
    assert.equal(merge(sim, node, setOf([[0, counter, 'late']], [{ actor: 0, counter }]), 2), 'ok')
    assert.equal(halvesOf(sim, node), before)
  }
  node.shard.store.reclaimRetired()
  assert.equal(halvesOf(sim, node), before)
})

test('LocalShards.compare(): invalid numbers of tree nodes are refused', () => {
  const { sim, node } = nodeAlone()
  let refusal: SunwiseError | undefined
  node.act(({ localShards }) =>
    localShards.compare(CompareVerb.children, partition, Uint8Array.of(0xff, 0xff), 1000, (error) => {
      refusal = error
    }),
  )
  assert.ok(sim.passUntil(() => refusal !== undefined, 2000))
  assert.ok(refusal instanceof SunwiseError && refusal.code === 'UNPROCESSABLE')
})

/** Sends the shard a stable state, if given. Returns what it now knows to be stable. */
function joinStable(sim: ClusterSim, node: SimNode, stable: Stable | undefined): Stable {
  const registry = new ActorRegistry()
  const payload = stable === undefined ? new Uint8Array(0) : encodeStable(stable, actors)
  let response: Uint8Array | undefined
  node.act(({ localShards }) =>
    localShards.compare(CompareVerb.joinStable, partition, payload, 1000, (error, bytes) => {
      assert.equal(error, undefined)
      response = bytes
    }),
  )
  assert.ok(sim.passUntil(() => response !== undefined, 2000))
  const known = decodeStable(response!, registry.indexOf)
  assert.ok(typeof known !== 'string')
  return known
}

test('Shard: the stable vector and the stable expiry time never go backwards', () => {
  const { sim, node } = nodeAlone()
  const report = (counter: number, horizonMs: number): number[] => {
    const stable = joinStable(sim, node, { vector: [{ actor: 0, counter }], horizonMs })
    return [stable.vector[0]!.counter, stable.horizonMs]
  }
  assert.deepEqual(report(5, 60_000), [5, 60_000])
  assert.deepEqual(report(3, 120_000), [5, 120_000])
  assert.deepEqual(report(6, 0), [6, 120_000])
  assert.deepEqual(joinStable(sim, node, undefined).vector[0]!.counter, 6)
})

test('Shard: the hash tree omits stable deletes and values that expired on all clocks', () => {
  const { sim, node } = nodeAlone()
  const empty = halvesOf(sim, node)
  merge(sim, node, setOf([[0, 4, '']], [{ actor: 0, counter: 4 }]))
  assert.notEqual(halvesOf(sim, node), empty)
  joinStable(sim, node, { vector: [{ actor: 0, counter: 3 }], horizonMs: 0 })
  assert.notEqual(halvesOf(sim, node), empty, 'The tombstone counts until all replicas have it')
  joinStable(sim, node, { vector: [{ actor: 0, counter: 4 }], horizonMs: 0 })
  assert.equal(halvesOf(sim, node), empty)
  const expiring = {
    actor: 0,
    counter: 5,
    tombstone: false,
    expiresAtMs: 100_000,
    stamp: undefined,
    isBlind: false,
    contentType: 'text/plain',
    value: Buffer.from('x'),
  }
  merge(sim, node, encodeSet({ ...emptyVersionSet, versions: [expiring], vector: [{ actor: 0, counter: 5 }] }, actors))
  joinStable(sim, node, { vector: [{ actor: 0, counter: 5 }], horizonMs: 60_000 })
  assert.notEqual(halvesOf(sim, node), empty, 'The value counts until it has expired on all nodes')
  joinStable(sim, node, { vector: [{ actor: 0, counter: 5 }], horizonMs: 120_000 })
  assert.equal(halvesOf(sim, node), empty)
})

test('Shard: a replica attests only writes that are on stable storage', () => {
  const { sim, node } = nodeAlone()
  const mergeUnsynced = (counter: number): void =>
    assert.ifError(run(sim, node, mergeEntry(key, setOf([[0, counter, 'x']], [{ actor: 0, counter }]))))
  mergeUnsynced(1)
  sim.pass(1000)
  mergeUnsynced(2)
  const { log } = node.shard!.store
  const { position } = log
  assert.ok(!log.isSynced(position))
  let attested: ReturnType<typeof decodeAttested> | undefined
  node.act(({ localShards }) =>
    localShards.compare(CompareVerb.attest, partition, new Uint8Array(0), 1000, (_error, bytes) => {
      assert.ok(log.isSynced(position), 'The attestation must wait for a sync')
      attested = decodeAttested(bytes!, new ActorRegistry().indexOf)
    }),
  )
  assert.ok(sim.passUntil(() => attested !== undefined, 2000))
  assert.equal(typeof attested === 'object' && attested.vector.at(-1)?.counter, 2)
})

test('Shard: a put that leaves siblings above the size limit is refused, a delete is accepted', () => {
  const { sim, node } = nodeAlone()
  const large = 'x'.repeat(900)
  const both = [0, 1].map((actor) => ({ actor, counter: 1 }))
  const [first] = both.map(({ actor, counter }) => [{ low: 100 + actor, high: 5, counter }])
  const write = (isDelete: boolean, valueBytes: number, context: readonly ContextEntry[] | undefined): string => {
    const parts = {
      kind: isDelete ? 'delete' : 'put',
      operand: Buffer.alloc(valueBytes),
      context: context && { vector: context, lastBlindStamp: undefined, dot: undefined },
    } as const
    const error = run(sim, node, writeEntry(key, node.clock.epochMs(), parts, { bytesMax: 1000 }))
    return error === undefined ? 'ok' : `${error.code} ${error.outcome}`
  }
  const dots = both.map(({ actor, counter }) => [actor, counter, large] as const)
  assert.equal(merge(sim, node, setOf(dots, both)), 'ok')
  assert.equal(write(false, 500, first), 'VERSION_SET_TOO_LARGE none')
  assert.equal(write(true, 0, first), 'ok')
  assert.equal(write(false, 500, undefined), 'ok')
  assert.equal(write(false, 300, first), 'ok')
  assert.equal(write(false, 300, first), 'VERSION_SET_TOO_LARGE none')
})

test('Shard: the maximum siblings of all replicas fit into one record of the smallest segment (slow)', () => {
  const valueBytesMax = Limits.valueBytesDefault
  const replicas = Limits.replicasMax
  const segmentBytes = 2 * versionSetBytesMax(valueBytesMax)
  const fixture = new ShardFixture({ disk: new SimDisk(), clock: new SimClock(), segmentBytes, segments: 12 }).open()
  fixture.wait((done) =>
    fixture.replica.track([partition], true, 1000, (error) => done(error, error ? undefined : true)),
  )
  for (let actor = 0; actor < replicas; actor++) {
    const share = versionSetBytesMax(valueBytesMax, replicas) - Limits.keyBytesMax
    const value = 'x'.repeat(Math.floor(share / BucketLimits.siblingsMax) - 64)
    const dots = Array.from({ length: BucketLimits.siblingsMax }, (_, at) => [actor, at + 1, value] as const)
    const set = setOf(dots, [{ actor, counter: BucketLimits.siblingsMax }])
    assert.ifError(fixture.run(mergeEntry(key, set)).error)
  }
  assert.equal(fixture.get(key).values.length, replicas * BucketLimits.siblingsMax)
})

test('Shard: a blind write that would reuse a counter is refused, and requests a new actor', () => {
  const clock = new SimClock()
  const fixture = new ShardFixture({ disk: new SimDisk(), clock }).open()
  const write = (text: string): string | undefined => {
    const parts = { operand: Buffer.from(text), isBlind: true }
    return fixture.run(writeEntry(key, clock.epochMs(), parts, { durability: 'sync' })).error?.code ?? 'ok'
  }
  assert.deepEqual([write('first'), write('second')], ['ok', 'ok'])
  // Simulates a shard that forgot its own counters.
  fixture.store.nextCounter = () => 2
  assert.equal(write('lost'), 'NOT_READY')
  assert.equal(fixture.actorIsStale, 1)
})
