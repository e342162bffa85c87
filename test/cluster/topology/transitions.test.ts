/**
 * Tests topology changes: every epoch is valid, every transition is allowed, and every change is
 * completed in the end.
 */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { abortMoves, advanceMoves, beginMoves, movesLeft, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import {
  isRefusal,
  isRetiredBucket,
  isSettled,
  type Stage,
  stages,
  type Topology,
  type TopologyRefusal,
  votersOf,
} from '../../../src/cluster/topology/topology.ts'
import {
  changeMembers,
  changeReplicationFactor,
  create,
  finish,
  forceRemove,
  foundedWith,
  type MemberChange,
} from '../../../src/cluster/topology/transitions.ts'
import { ClusterLimits } from '../../../src/config.ts'
import { scale } from '../../tier.ts'
import { deleteBucket, putBucket } from './bucket-changes.ts'
import {
  afterTransition,
  type Change,
  clusterId,
  clusterOf,
  created,
  given,
  idOf,
  joinOf,
  memberOf,
  nextMove,
  settled,
  walk,
  withFactor,
} from './topology-fixture.ts'
import { isAtRest, transitionInvariantsOf } from './transition-invariants.ts'

const codeOf = (outcome: Topology | TopologyRefusal): string => (isRefusal(outcome) ? outcome.refused : 'accepted')
const changed = (topology: Topology, ...changes: MemberChange[]): Topology =>
  afterTransition(topology, (before) => changeMembers(before, changes))
const leaveOf = (node: number, isDown = false): MemberChange => ({ type: 'leave', nodeId: idOf(node), isDown })
const listsOf = (topology: Topology): readonly string[] => topology.partitions.map(({ old }) => old.join(' '))
const idsOf = (topology: Topology): readonly string[] => topology.members.map(({ nodeId }) => nodeId)
/** Returns the topology with a wave at this stage. */
function movingAt(topology: Topology, stage: Stage, count = 4): Topology {
  let present = afterTransition(topology, (before) => beginMoves(before, count))
  while (stageOfMoves(present) !== stage) present = afterTransition(present, nextMove(present)!)
  return present
}

test('Topology: a cluster of one has all partitions, and the built-in buckets', () => {
  const topology = created(1024)
  assert.equal(topology.epoch, 1)
  assert.deepEqual(topology.voters, [idOf(0)])
  assert.ok(isAtRest(topology))
  assert.deepEqual(
    topology.buckets.map(({ id, name, consistency }) => ({ id, name, consistency })),
    [
      { id: 1, name: 'default', consistency: 'available' },
      { id: 2, name: 'strong', consistency: 'strong' },
    ],
  )
  assert.equal(codeOf(create({ clusterId, member: { nodeId: 'x', address: 'a' } })), 'BAD_MEMBER')
})

test('Topology: founding members hold their share at once, and only the founder votes', () => {
  const together = given(foundedWith(created(1024), [memberOf(2), memberOf(1), memberOf(3)]))
  assert.ok(isAtRest(together))
  assert.deepEqual(together.voters, [idOf(0)])
  for (let node = 0; node < 4; node++) {
    const held = together.partitions.filter(({ old }) => old.includes(idOf(node))).length
    assert.equal(held, (3 * 1024) / 4)
  }
  assert.equal(codeOf(foundedWith(created(), [memberOf(1), memberOf(1)])), 'MEMBER_EXISTS')
})

test('Topology: a cluster stays fully replicated while it grows to three nodes and shrinks', (t) => {
  let topology = created(64)
  const stagesSeen = new Set<Stage>()
  for (const [change, members] of [
    [joinOf(1), 2],
    [joinOf(2), 3],
    [leaveOf(1), 2],
    [leaveOf(0), 1],
  ] as const) {
    topology = settled(changed(topology, change), (each) => stagesSeen.add(stageOfMoves(each)), 16)
    assert.ok(isAtRest(topology))
    assert.equal(topology.members.length, members)
    assert.ok(topology.partitions.every(({ old }) => old.length === members))
    assert.deepEqual(topology.voters, votersOf(topology.members, topology.home))
  }
  assert.deepEqual(idsOf(topology), [idOf(2)])
  assert.deepEqual([...stagesSeen].sort(), [...stages].sort())
  t.diagnostic(`${topology.epoch} epochs`)
})

test('Topology: two joins give the same placement in one epoch or in two', () => {
  const together = settled(changed(created(64), joinOf(1), joinOf(2)))
  const apart = settled(changed(changed(created(64), joinOf(1)), joinOf(2)))
  assert.deepEqual(listsOf(together), listsOf(apart))
  const both = changed(clusterOf(4, 64), leaveOf(1), joinOf(5))
  assert.ok(isAtRest(settled(both)))
  assert.equal(codeOf(changeMembers(created(), [joinOf(1), joinOf(1)])), 'MEMBER_EXISTS')
})

test('Topology: joins and leaves during a move are planned after it', () => {
  for (const stage of stages.slice(1)) {
    const moving = movingAt(changed(clusterOf(3, 64), joinOf(3)), stage)
    const later = changed(moving, joinOf(4), leaveOf(0))
    assert.ok(later.isPlanDue)
    assert.deepEqual(later.partitions, moving.partitions, 'Moves under way are not changed')
    assert.equal(codeOf(finish(later)), 'MOVES_LEFT')
    const end = settled(later)
    assert.ok(isAtRest(end))
    assert.deepEqual(idsOf(end), [1, 2, 3, 4].map(idOf))
  }
})

test('Topology: a replacement node takes exactly the partitions of its predecessor', () => {
  const before = clusterOf(5, 64)
  const joiner = memberOf(7)
  const planned = changed(before, { type: 'replace', leaver: idOf(2), joiner })
  const heir = (list: readonly string[]): readonly string[] =>
    list.map((nodeId) => (nodeId === idOf(2) ? joiner.nodeId : nodeId)).toSorted()
  for (const { old, new: added } of planned.partitions) assert.deepEqual(added.toSorted(), heir(old))
  // Planning again halfway gives the same result.
  const half = changed(movingAt(planned, 'streaming', 16), { type: 'adjust', nodeId: idOf(1), address: 'elsewhere:1' })
  const end = settled(half)
  for (const [index, { old }] of end.partitions.entries()) {
    assert.deepEqual(old.toSorted(), heir(before.partitions[index]!.old))
  }
  assert.deepEqual(idsOf(end), [0, 1, 3, 4, 7].map(idOf))
  assert.ok(end.members.every(({ replaces }) => replaces === undefined))
})

test('Topology: a new weight moves partitions, a new address does not', () => {
  const before = clusterOf(4, 64)
  const loadOf = (topology: Topology): number => topology.partitions.filter(({ old }) => old.includes(idOf(1))).length
  const after = settled(changed(before, { type: 'adjust', nodeId: idOf(1), weight: 0.5 }))
  assert.ok(loadOf(after) < loadOf(before))
  assert.equal(movesLeft(changed(before, { type: 'adjust', nodeId: idOf(1), address: 'other:1' })), 0)
  const adjust = (weight: number): string =>
    codeOf(changeMembers(before, [{ type: 'adjust', nodeId: idOf(1), weight }]))
  assert.deepEqual([1, 0, -1, Number.NaN, 0.001, 1000, 2].map(adjust), [
    'NO_CHANGE',
    ...Array.from({ length: 5 }, () => 'BAD_MEMBER'),
    'accepted',
  ])
})

test('Topology: moves can be aborted only before the new replicas are read', () => {
  const before = clusterOf(3, 64)
  for (const stage of stages.slice(1)) {
    const moving = movingAt(changed(before, joinOf(3)), stage)
    const { wave } = moving
    assert.equal(codeOf(abortMoves(moving, wave - 1)), 'STAGE_PASSED')
    if (stage === 'writeBothReadNew' || stage === 'cleanUp') {
      assert.equal(codeOf(abortMoves(moving, wave)), 'STAGE_PASSED')
      continue
    }
    const back = afterTransition(moving, (topology) => abortMoves(topology, wave))
    assert.equal(stageOfMoves(back), 'stable')
    assert.deepEqual(listsOf(back), listsOf(before))
    assert.ok(movesLeft(back) > 0, 'Planned moves remain')
    const end = settled(changed(back, leaveOf(3)))
    assert.deepEqual(listsOf(end), listsOf(before))
    assert.deepEqual(idsOf(end), idsOf(before))
  }
})

test('Topology: a transition for another wave or stage is refused', () => {
  const moving = movingAt(changed(created(16), joinOf(1)), 'streaming')
  const { wave } = moving
  assert.equal(codeOf(beginMoves(moving)), 'MOVES_UNDER_WAY')
  const next = afterTransition(moving, (before) => advanceMoves(before, { wave, from: 'streaming' }))
  assert.equal(codeOf(advanceMoves(next, { wave, from: 'streaming' })), 'STAGE_PASSED')
  const again = movingAt(
    afterTransition(moving, (before) => abortMoves(before, wave)),
    'streaming',
  )
  assert.equal(codeOf(advanceMoves(again, { wave, from: 'streaming' })), 'STAGE_PASSED', 'Another wave')
  assert.equal(codeOf(beginMoves(created())), 'NOTHING_TO_MOVE')
  assert.equal(codeOf(finish(created())), 'NOTHING_TO_FINISH')
})

test('Topology: a wave has the requested number of partitions, up to a limit', () => {
  const many = changed(created(2048), joinOf(1))
  const begun = afterTransition(many, (before) => beginMoves(before, 2000))
  assert.equal(begun.partitions.filter(({ stage }) => stage !== 'stable').length, ClusterLimits.movingPartitionsMax)
  const few = afterTransition(many, (before) => beginMoves(before, 3))
  assert.equal(few.partitions.filter(({ stage }) => stage !== 'stable').length, 3)
  assert.equal(few.partitions.filter((each) => !isSettled(each)).length, 2048, 'The other moves remain planned')
})

test('Topology: the dead half of a two-node cluster is removed only by force', () => {
  const two = clusterOf(2)
  assert.equal(codeOf(changeMembers(two, [leaveOf(1, true)])), 'FORCE_NEEDED')
  assert.equal(
    codeOf(changeMembers(two, [leaveOf(1)])),
    'accepted',
    'A live node may leave, since it hands off its data',
  )
  for (const node of [0, 1]) {
    const one = afterTransition(two, (before) => forceRemove(before, idOf(node)))
    assert.ok(isAtRest(one))
    assert.deepEqual(one.voters, [idOf(1 - node)])
    assert.ok(one.partitions.every(({ old, minEpoch }) => old.length === 1 && minEpoch === one.epoch))
  }
  assert.equal(codeOf(changeMembers(clusterOf(3), [leaveOf(1, true)])), 'accepted', 'Two other replicas have all data')
  assert.equal(codeOf(forceRemove(created(), idOf(0))), 'LAST_MEMBER')
  assert.equal(codeOf(forceRemove(two, idOf(6))), 'MEMBER_UNKNOWN')
})

test('Topology: a down node needs a forced removal if a partition has no majority without it', () => {
  for (const factor of [1, 2, 4]) {
    const five = withFactor(clusterOf(5, 64), factor)
    const outcome = changeMembers(five, [leaveOf(4, true)])
    assert.equal(codeOf(outcome), factor <= 2 ? 'FORCE_NEEDED' : 'accepted')
    if (isRefusal(outcome)) assert.match(outcome.why, /only copy/)
    assert.equal(codeOf(changeMembers(five, [leaveOf(4)])), 'accepted')
  }
})

test('Topology: a forced removal aborts moves, unless the new replicas are already read', () => {
  for (const stage of stages.slice(1)) {
    const moving = movingAt(changed(clusterOf(2, 64), joinOf(2)), stage)
    const forced = afterTransition(moving, (before) => forceRemove(before, idOf(1)))
    const isRead = stage === 'writeBothReadNew' || stage === 'cleanUp'
    for (const [index, { old, new: added, stage: at }] of moving.partitions.entries()) {
      const readers = (isRead && at !== 'stable' ? added : old).filter((nodeId) => nodeId !== idOf(1))
      assert.deepEqual(forced.partitions[index]!.old, readers)
    }
    const end = settled(forced)
    assert.deepEqual(idsOf(end), [0, 2].map(idOf))
    assert.ok(end.partitions.every(({ old }) => old.length === 2))
  }
})

test('Topology: invalid changes are refused and change nothing', () => {
  const three = clusterOf(3)
  const replacement = { type: 'replace', leaver: idOf(1), joiner: memberOf(5) } as const
  const refusals: [string, Change][] = [
    ['MEMBER_EXISTS', (before) => changeMembers(before, [replacement, replacement])],
    ['MEMBER_EXISTS', (before) => changeMembers(before, [joinOf(1)])],
    ['MEMBER_UNKNOWN', (before) => changeMembers(before, [leaveOf(6)])],
    ['MEMBER_LEAVING', (before) => changeMembers(before, [leaveOf(1), leaveOf(1)])],
    ['MEMBER_LEAVING', (before) => changeMembers(before, [leaveOf(1), joinOf(1)])],
    [
      'LAST_MEMBER',
      (before) =>
        changeMembers(
          before,
          [0, 1, 2].map((node) => leaveOf(node)),
        ),
    ],
    ['LAST_MEMBER', (before) => changeMembers(before, [...[0, 1, 2].map((node) => leaveOf(node)), joinOf(4)])],
    ['NO_CHANGE', (before) => changeMembers(before, [])],
    ['BAD_MEMBER', (before) => changeMembers(before, [{ ...joinOf(4), address: '' } as MemberChange])],
    ['BAD_MEMBER', (before) => changeMembers(before, [{ ...joinOf(4), zone: 'x'.repeat(65) } as MemberChange])],
    ['BUCKET_NEEDED', (before) => deleteBucket(before, 'default')],
    ['BUCKET_NEEDED', (before) => deleteBucket(before, 'strong')],
    ['BUCKET_IMMUTABLE', (before) => putBucket(before, 'default', { consistency: 'strong' })],
    ['BUCKET_IMMUTABLE', (before) => putBucket(before, 'strong', { consistency: 'available' })],
    ['BUCKET_UNKNOWN', (before) => deleteBucket(before, 'x')],
    ['BUCKET_IMMUTABLE', (before) => putBucket(before, 'default', { consistency: 'strong' })],
    ['BUCKET_IMMUTABLE', (before) => putBucket(before, 'default', { conflict: 'lww' })],
    ['BAD_BUCKET', (before) => putBucket(before, 'a b', {})],
    ['BAD_BUCKET', (before) => putBucket(before, 'x', { w: 6 })],
    ['BAD_BUCKET', (before) => putBucket(before, 'x', { r: 4 })],
    ['BAD_BUCKET', (before) => putBucket(before, 'x', { ttlMs: 0 })],
    ['NO_CHANGE', (before) => putBucket(before, 'default', { r: 'prefer-quorum' })],
  ]
  const before = JSON.stringify(three)
  for (const [code, change] of refusals) assert.equal(codeOf(change(three)), code)
  assert.equal(JSON.stringify(three), before)
})

test('Topology: a strong bucket refuses properties that contradict it, and always syncs', () => {
  const weaker = [
    { r: 'all' },
    { w: 'one' },
    { w: 3 },
    { w: 'prefer-quorum' },
    { conflict: 'lww' },
    { durability: 'os' },
  ] as const
  for (const properties of weaker) {
    for (const name of ['strong', 'x']) {
      const refused = putBucket(created(), name, { ...properties, consistency: 'strong' })
      assert.equal(codeOf(refused), 'BAD_BUCKET')
      assert.match(JSON.stringify(refused), new RegExp(`${Object.entries(properties)[0]!.join('=')}: a strong bucket`))
    }
  }
  const made = afterTransition(created(), (before) =>
    putBucket(before, 'x', { consistency: 'strong', r: 'one', durability: null }),
  )
  assert.partialDeepStrictEqual(made.buckets.at(-1), { consistency: 'strong', r: 'one', durability: 'sync' })
})

test('Topology: a bucket created from the properties of another gets its own id and name', () => {
  const made = afterTransition(created(), (before) => putBucket(before, 'x', { ttlMs: 5, durability: 'os' }))
  const read = made.buckets.at(-1)!
  const without = afterTransition(made, (before) => deleteBucket(before, 'x'))
  const again = afterTransition(without, (before) => putBucket(before, 'x', read)).buckets.at(-1)!
  assert.deepEqual([again.name, again.ttlMs, again.id > read.id], ['x', 5, true])
  const copy = afterTransition(made, (before) => putBucket(before, 'y', { ...read, ttlMs: null })).buckets.at(-1)!
  assert.deepEqual([copy.name, copy.ttlMs, copy.durability, copy.id > read.id], ['y', undefined, 'os', true])
})

test('Topology: bucket ids are never reused, and the number of buckets is limited', () => {
  let topology = afterTransition(created(), (before) => putBucket(before, 'x', {}))
  const { id } = topology.buckets.at(-1)!
  topology = afterTransition(topology, (before) => deleteBucket(before, 'x'))
  assert.ok(isRetiredBucket(topology, id) && !isRetiredBucket(topology, 1) && !isRetiredBucket(topology, id + 1))
  topology = afterTransition(topology, (before) => putBucket(before, 'x', {}))
  assert.equal(topology.buckets.at(-1)!.id, id + 1)
  const changedLater = afterTransition(topology, (before) => putBucket(before, 'x', { w: 'all', ttlMs: 5 }))
  assert.equal(changedLater.buckets.at(-1)!.id, id + 1)
  while (topology.buckets.length < ClusterLimits.bucketsMax) {
    topology = putBucket(topology, `bucket-${topology.buckets.length}`, {}) as Topology
  }
  given(topology)
  assert.equal(codeOf(putBucket(topology, 'one-more', {})), 'TOO_MANY_BUCKETS')
})

test('Topology: the replication factor sets the length of the replica lists', () => {
  let topology = clusterOf(6, 64)
  for (const factor of [5, 1, 3]) {
    topology = withFactor(topology, factor)
    assert.ok(topology.partitions.every(({ old }) => old.length === factor))
  }
  assert.equal(codeOf(changeReplicationFactor(topology, 3)), 'NO_CHANGE')
  for (const factor of [0, 1.5, 6])
    assert.equal(codeOf(changeReplicationFactor(topology, factor)), 'BAD_REPLICATION_FACTOR')
})

test('Topology: the replication factor is never below the r or w of a bucket', () => {
  for (const level of [{ r: 4 }, { w: 4 }]) {
    const topology = afterTransition(withFactor(created(), 5), (before) => putBucket(before, 'x', level))
    assert.equal(codeOf(changeReplicationFactor(topology, 4)), 'accepted')
    assert.equal(codeOf(changeReplicationFactor(topology, 3)), 'BAD_REPLICATION_FACTOR')
    const { clusterId, buckets, nextBucketId } = topology
    assert.equal(given(create({ clusterId, buckets, nextBucketId, member: memberOf(0) })).replicationFactor, 4)
  }
})

test('votersOf() takes the first 1, 3 or 5 by join order, one of each zone first', () => {
  const votersOfZones = (...zones: string[]): string =>
    votersOf(
      zones.map((zone, index) => ({
        nodeId: idOf(index),
        address: 'a',
        weight: 1,
        site: 'east',
        zone,
        joinedAt: index + 1,
        state: zone === '-' ? 'joining' : 'normal',
        replaces: undefined,
        acceptor: undefined,
      })),
      'east',
    )
      .map((voter) => Number.parseInt(voter, 16) - 0xa0)
      .join(' ')
  assert.equal(votersOfZones('a'), '0')
  assert.equal(votersOfZones('a', 'a'), '0')
  assert.equal(votersOfZones('a', '-', '-'), '0')
  assert.equal(votersOfZones('a', 'a', 'a'), '0 1 2')
  assert.equal(votersOfZones('a', 'a', 'b', 'c'), '0 2 3')
  assert.equal(votersOfZones('a', 'a', 'b', 'b', 'a'), '0 2 1 3 4')
  assert.equal(votersOfZones('a', 'a', 'a', 'b', 'b', 'c', 'c'), '0 3 5 1 4')
})

test('Topology: random changes keep every epoch valid, and all planned moves finish (slow)', (t) => {
  const random = new SeededRandom('topology lives')
  let epochs = 0
  for (let run = 0; run < Math.ceil(60 * scale); run++) {
    let last = created()
    for (const topology of walk(random, 120, 16)) {
      last = topology
      epochs++
    }
    const end = settled(last)
    assert.ok(isAtRest(end), `run ${run}`)
    assert.deepEqual(end.voters, votersOf(end.members, end.home))
  }
  t.diagnostic(`${epochs} epochs`)
})

test('Topology: the invariant checks detect invalid topologies and transitions', () => {
  const moving = movingAt(changed(clusterOf(3, 16), joinOf(3)), 'streaming')
  const at = moving.partitions.findIndex(({ stage }) => stage === 'streaming')
  const partition = moving.partitions[at]!
  const withPartition = (part: object): Topology => ({
    ...moving,
    partitions: moving.partitions.with(at, { ...partition, ...part }),
  })
  const wrong: Topology[] = [
    withPartition({ stage: 'cleanUp' }),
    withPartition({ new: partition.new.slice(1) }),
    withPartition({ new: [partition.new[0]!, partition.new[0]!, partition.new[1]!] }),
    withPartition({ new: [idOf(6), ...partition.new.slice(1)] }),
    withPartition({ minEpoch: partition.since + 1 }),
    { ...moving, wave: 0 },
    { ...moving, voters: [idOf(0), idOf(1)] },
    { ...moving, voters: [idOf(3)] },
    { ...moving, nextBucketId: 1 },
    { ...moving, buckets: [] },
    { ...moving, members: moving.members.toReversed() },
    { ...moving, partitions: moving.partitions.slice(1) },
  ]
  for (const [index, topology] of wrong.entries()) assert.notDeepEqual(invariantsOf(topology), [], `wrong ${index}`)
  const skipped = { ...moving, epoch: moving.epoch + 1 }
  assert.deepEqual(transitionInvariantsOf(moving, skipped), [])
  const { wave } = moving
  const next = afterTransition(moving, (before) => advanceMoves(before, { wave, from: 'streaming' }))
  const twice = given(advanceMoves(next, { wave, from: 'writeBothReadNew' }))
  assert.notDeepEqual(transitionInvariantsOf(moving, { ...twice, epoch: moving.epoch + 1 }), [], 'A stage is skipped')
})
