/** Helpers for topology tests: numbered members, checked transitions, and seeded random histories. */

import assert from 'node:assert/strict'
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import { invariantsOf } from '../../../src/cluster/topology/invariants.ts'
import { abortMoves, advanceMoves, beginMoves, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import { isRefusal, signed, type Topology, type TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import {
  changeMembers,
  changeReplicationFactor,
  create,
  finish,
  forceRemove,
  type MemberChange,
  type NewMember,
} from '../../../src/cluster/topology/transitions.ts'
import { addWaiting, dropWaiting, type JoinChange } from '../../../src/cluster/topology/waiting-nodes.ts'
import { deleteBucket, putBucket } from './bucket-changes.ts'
import { transitionInvariantsOf } from './transition-invariants.ts'

export const clusterId = 'c1c2c3c4c5c6c7c8'
export type Change = (topology: Topology) => Topology | TopologyRefusal

/** The id of node 0, 1, ... */
export const idOf = (node: number): string => (0xa0 + node).toString(16).padStart(16, '0')
export const addressOf = (node: number): string => `node-${node}:7071`
/** The acceptor id with which node 0, 1, ... votes at first. */
export const acceptorOf = (node: number): string => (0xac00 + node).toString(16).padStart(16, '0')
export const memberOf = (node: number, zone = ''): NewMember => ({ nodeId: idOf(node), address: addressOf(node), zone })
export const joinOf = (node: number, zone = ''): MemberChange => ({ type: 'join', ...memberOf(node, zone) })

/** Returns the topology of an outcome, after checking that it is valid. Throws on a refusal. */
export function given(outcome: Topology | TopologyRefusal): Topology {
  if (isRefusal(outcome)) throw new Error(`${outcome.refused}: ${outcome.why}`)
  assert.deepEqual(invariantsOf(outcome), [])
  return outcome
}

/** Applies a change that must succeed, and checks all invariants of the transition. */
export function afterTransition(before: Topology, change: Change): Topology {
  const after = given(change(before))
  assert.deepEqual(transitionInvariantsOf(before, after), [])
  return after
}

export function created(partitions = 16, zone = ''): Topology {
  return given(create({ clusterId, member: memberOf(0, zone), partitions }))
}

/** Returns the next transition of the planned moves, from begin to finish, or undefined. */
export function nextMove(topology: Topology, count = 64): Change | undefined {
  if (topology.wave !== 0) {
    const { wave } = topology
    const from = stageOfMoves(topology)
    return (before) => advanceMoves(before, { wave, from })
  }
  for (const change of [(before: Topology) => beginMoves(before, count), finish]) {
    if (!isRefusal(change(topology))) return change
  }
  return undefined
}

/** Completes all planned moves. `each` receives every epoch on the way. */
export function settled(topology: Topology, each: (topology: Topology) => void = () => {}, count = 64): Topology {
  let present = topology
  for (let move = nextMove(present, count); move !== undefined; move = nextMove(present, count)) {
    present = afterTransition(present, move)
    each(present)
  }
  return present
}

/** A cluster of `nodes`, at rest. */
export function clusterOf(nodes: number, partitions = 16, zones = 1): Topology {
  const zoneOf = (node: number): string => (zones === 1 ? '' : `zone ${node % zones}`)
  const joins = Array.from({ length: nodes - 1 }, (_, index) => joinOf(index + 1, zoneOf(index + 1)))
  const first = created(partitions, zoneOf(0))
  return joins.length === 0 ? first : settled(afterTransition(first, (before) => changeMembers(before, joins)))
}

/** Returns the cluster at rest with another replication factor. */
export function withFactor(topology: Topology, factor: number): Topology {
  return settled(afterTransition(topology, (before) => changeReplicationFactor(before, factor)))
}

/** Two members, one of them joining, one partition of each kind, a waiting node and two former members. */
export function goldenTopology(): Topology {
  const joined = afterTransition(created(2), (before) =>
    changeMembers(before, [{ type: 'join', ...memberOf(1, 'b'), acceptor: '000000eff0f1f2f3' }]),
  )
  const moving = afterTransition(signed(joined, '1122334455667788'), (before) => beginMoves(before, 1))
  const waiting = [{ ...memberOf(2), weight: 1, site: 'default', zone: '', acceptor: undefined, replaces: idOf(0) }]
  const members = moving.members.with(0, { ...moving.members[0]!, name: 'db1' })
  const users = [
    { name: 'app', role: 'read', buckets: ['x'], passwordHash: 'p' },
    { name: 'root', role: 'admin', buckets: undefined, passwordHash: 'q' },
  ] as const
  const tokens = [{ id: '0102030405060708', user: 'app', description: 'd', createdAtMs: 5, hash: 't' }]
  const eviction = { atMs: 7, siteSize: 3, wasJoining: false }
  const unreplaced = [{ nodeId: idOf(3), site: 'default', name: 'db3' }]
  const evicted = [{ ...memberOf(3), weight: 1, site: 'default', zone: '', acceptor: undefined, eviction }]
  return given(
    putBucket({ ...moving, members, waiting, evicted, removed: [idOf(4)], unreplaced, users, tokens }, 'x', {
      w: 1,
      conflict: 'lww',
      durability: 'os',
      ttlMs: 1000,
    }),
  )
}

/** Returns the topology with the acceptor ids of its members. */
export function withAcceptors(topology: Topology): Topology {
  const named = topology.members.map((member) => ({
    ...member,
    acceptor: acceptorOf(Number.parseInt(member.nodeId, 16) - 0xa0),
  }))
  return { ...topology, members: named }
}

/** Returns a random change, which may be refused. */
export function drawnChange(topology: Topology, random: SeededRandom, nodes = 7): Change {
  const node = random.below(nodes)
  const nodeId = idOf(node)
  const zone = `zone ${random.below(3)}`
  const weight = random.pick([0.5, 1, 1, 2, 3.25])
  const isDown = random.chance(1, 3)
  const bucket = `bucket-${random.below(4)}`
  switch (random.below(17)) {
    case 0:
    case 1:
      return (before) => changeMembers(before, [joinOf(node, zone)])
    case 2:
      return (before) => changeMembers(before, [{ type: 'leave', nodeId, isDown }])
    case 3: {
      const joiner = memberOf(random.below(nodes), zone)
      return (before) => changeMembers(before, [{ type: 'replace', leaver: nodeId, isDown, joiner }])
    }
    case 4:
      return (before) => changeMembers(before, [{ type: 'adjust', nodeId, weight }])
    case 5: {
      const other = joinOf(random.below(nodes), zone)
      return (before) => changeMembers(before, [{ type: 'leave', nodeId }, other])
    }
    case 6: {
      const factor = random.between(1, 5)
      const isBucket = random.chance(1, 2)
      return (before) => (isBucket ? putBucket(before, bucket, { w: factor }) : changeReplicationFactor(before, factor))
    }
    case 7:
      return (before) => deleteBucket(before, bucket)
    case 8:
      return random.chance(1, 4) ? (before) => forceRemove(before, nodeId) : finish
    case 9: {
      const { wave } = topology
      return (before) => abortMoves(before, wave)
    }
    case 10:
      return (before) => changeMembers(before, [{ type: 'stay', nodeId }])
    case 11: {
      const joiner = memberOf(random.below(nodes), zone)
      const change = random.pick<JoinChange>([
        { type: 'join', ...joiner },
        { type: 'replace', leaver: nodeId, joiner },
      ])
      return (before) => addWaiting(before, change)
    }
    case 12:
      return (before) => dropWaiting(before, [nodeId])
    default: {
      const count = random.between(1, 8)
      return nextMove(topology, count) ?? ((before) => changeMembers(before, [joinOf(node, zone)]))
    }
  }
}

/** Yields the epochs of a random history, each checked against the previous one. */
export function* walk(random: SeededRandom, steps: number, partitions = 16): Generator<Topology> {
  let topology = created(partitions)
  yield topology
  for (let step = 0; step < steps; step++) {
    const change = drawnChange(topology, random)
    const outcome = change(topology)
    if (isRefusal(outcome)) continue
    topology = afterTransition(topology, () => outcome)
    yield topology
  }
}
