/** Checks that plans predict the outcome. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  type ChangePlan,
  forceRisks,
  planOf,
  planOfReplicationFactor,
} from '../../../src/cluster/topology/change-plan.ts'
import { beginMoves, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import type { Placement } from '../../../src/cluster/topology/placement.ts'
import { isRefusal, stages, type Topology, type TopologyRefusal } from '../../../src/cluster/topology/topology.ts'
import { changeMembers, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { putBucket } from './bucket-changes.ts'
import { movedReplicas } from './moved-replicas.ts'
import {
  afterTransition,
  clusterOf,
  created,
  idOf,
  joinOf,
  memberOf,
  nextMove,
  settled,
  walk,
  withFactor,
} from './topology-fixture.ts'
import { isAtRest } from './transition-invariants.ts'

const leave = (node: number): MemberChange => ({ type: 'leave', nodeId: idOf(node) })
const isUp = (): boolean => true

function planned(topology: Topology, changes: readonly MemberChange[], isAlive: (nodeId: string) => boolean = isUp) {
  const plan = planOf(topology, changes, isAlive)
  if (isRefusal(plan)) assert.fail(plan.why)
  return plan
}
const risksOf = ({ risks }: ChangePlan): readonly string[] => risks.map(({ risk }) => risk)

test('planOf() predicts the replicas of each node, also while partitions move (slow)', (t) => {
  const random = new SeededRandom('change plans')
  let plans = 0
  for (let run = 0; run < 20; run++) {
    for (const topology of walk(random, 40, 16)) {
      const change = random.pick<MemberChange>([joinOf(8), leave(random.below(7))])
      const plan = planOf(topology, [change], isUp)
      if (isRefusal(plan) || isRefusal(changeMembers(topology, [change]))) continue
      const end = settled(afterTransition(topology, (before) => changeMembers(before, [change])))
      for (const { nodeId, after } of plan.nodes)
        assert.equal(end.partitions.filter(({ old }) => old.includes(nodeId)).length, after, nodeId)
      plans++
    }
  }
  assert.ok(plans > 50)
  t.diagnostic(`${plans} plans`)
})

test('planOf() counts the replicas that will move', () => {
  const before = clusterOf(4, 64)
  const plan = planned(before, [joinOf(5)])
  const after = afterTransition(before, (topology) => changeMembers(topology, [joinOf(5)]))
  const lists = (which: 'old' | 'new'): Placement => after.partitions.map((partition) => partition[which])
  assert.equal(plan.replicasToMove, movedReplicas(lists('old'), lists('new')))
  assert.deepEqual(
    plan.nodes.filter(({ receives }) => receives > 0).map(({ nodeId }) => nodeId),
    [idOf(5)],
  )
  const readdress = [{ type: 'adjust', nodeId: idOf(0), address: 'other:1' }] as const
  assert.equal(planned(before, readdress).replicasToMove, 0)
  assert.equal(planned(after, readdress).replicasToMove, plan.replicasToMove, 'Moves that are already planned count')
  assert.ok(isRefusal(planOf(before, [leave(6)], isUp)))
})

test('planOf() reports the risks of a change', () => {
  const four = clusterOf(4, 16, 2)
  assert.deepEqual(risksOf(planned(four, [leave(1)])), [])
  assert.deepEqual(risksOf(planned(four, [leave(1), leave(3)])), ['TOO_FEW_NODES', 'FEWER_ZONES'])
  assert.deepEqual(risksOf(planned(clusterOf(3), [leave(1)])), ['TOO_FEW_NODES'])
  const joining = afterTransition(clusterOf(2), (topology) => changeMembers(topology, [joinOf(2)]))
  assert.deepEqual(risksOf(planned(joining, [leave(2)])), [], 'Cancelling a join is no risk')
  const isAlive = (nodeId: string): boolean => nodeId !== idOf(2)
  const plan = planned(four, [leave(1)], isAlive)
  assert.deepEqual(risksOf(plan), ['NODE_DOWN', 'MOVES_BLOCKED'])
  assert.match(plan.risks[0]!.why, new RegExp(idOf(2)))
  const without = (nodeId: string): boolean => nodeId !== idOf(1) && nodeId !== idOf(2)
  assert.deepEqual(risksOf(planned(four, [leave(2)], without)), ['DATA_LOSS', 'NODE_DOWN', 'MOVES_BLOCKED'])
  assert.deepEqual(
    risksOf(planned(created(), [joinOf(1)], (nodeId) => nodeId === idOf(0))),
    [],
    'The joining node was never seen alive',
  )
})

test('The removal or replacement of an unreachable node warns of writes that only it has', () => {
  const four = clusterOf(4)
  const isAlive = (nodeId: string): boolean => nodeId !== idOf(2)
  for (const change of [leave(2), { type: 'replace', leaver: idOf(2), isDown: true, joiner: memberOf(5) } as const]) {
    const plan = planned(four, [change], isAlive)
    assert.deepEqual(risksOf(plan), ['DATA_LOSS'])
    assert.match(plan.risks[0]!.why, new RegExp(`^${idOf(2)} .*degraded.*keep its data directory`))
    assert.deepEqual(risksOf(planned(four, [change])), [])
  }
  assert.match(forceRisks(four, idOf(2)).at(-1)!.why, /keep its data directory/)
})

test('planOfReplicationFactor() counts the new replicas, and reports the risks', () => {
  const four = clusterOf(4)
  const planAt = (topology: Topology, factor: number) => planOfReplicationFactor(topology, factor, isUp) as ChangePlan
  assert.deepEqual([planAt(four, 4).replicasToMove, risksOf(planAt(four, 4))], [16, []])
  assert.deepEqual(risksOf(planAt(four, 5)), ['TOO_FEW_NODES'])
  assert.deepEqual(risksOf(planAt(four, 2)), ['FEWER_REPLICAS'])
  const numeric = afterTransition(four, (topology) => putBucket(topology, 'pairs', { r: 2, w: 2 }))
  assert.deepEqual(risksOf(planAt(numeric, 4)), ['NO_QUORUM_OVERLAP'])
  assert.ok(isRefusal(planAt(numeric, 1)))
})

test('forceRisks() reports which data may be lost with a node', () => {
  assert.match(forceRisks(created(), idOf(0))[0]!.why, /16 of 16 partitions have their only replica on/)
  assert.match(forceRisks(clusterOf(2), idOf(1))[0]!.why, /16 of 16 partitions have too few other replicas/)
  assert.match(forceRisks(clusterOf(3), idOf(1))[0]!.why, /Writes that only .* has are lost/)
  const few = withFactor(clusterOf(3), 1)
  const first = few.partitions.filter(({ old }) => old[0] === idOf(1)).length
  assert.match(forceRisks(few, idOf(1))[0]!.why, new RegExp(`^${first} of 16 partitions have their only replica`))
})

const codeOf = (outcome: Topology | TopologyRefusal): string => (isRefusal(outcome) ? outcome.refused : 'accepted')
const idsOf = ({ members }: Topology): readonly string[] => members.map(({ nodeId }) => nodeId)

test('Taking back: a reverted join or leave restores the members and aborts unread moves', () => {
  const before = clusterOf(4, 64)
  for (const at of stages.slice(1)) {
    for (const [change, back] of [
      [joinOf(5), { type: 'leave', nodeId: idOf(5) }],
      [leave(1), { type: 'stay', nodeId: idOf(1) }],
      [
        { type: 'replace', leaver: idOf(1), joiner: memberOf(5) },
        { type: 'stay', nodeId: idOf(1) },
      ],
    ] as const) {
      const planned = afterTransition(before, (topology) => changeMembers(topology, [change]))
      let moving = afterTransition(planned, (topology) => beginMoves(topology, 8))
      while (stageOfMoves(moving) !== at) moving = afterTransition(moving, nextMove(moving)!)
      const taken = afterTransition(moving, (topology) => changeMembers(topology, [back]))
      const isRead = at === 'writeBothReadNew' || at === 'cleanUp'
      assert.equal(stageOfMoves(taken), isRead ? at : 'stable')
      const end = settled(taken)
      assert.ok(isAtRest(end))
      assert.deepEqual(idsOf(end), idsOf(before), `${change.type} at ${at}`)
      // Before the new replicas are read, an abort moves nothing.
      if (!isRead) assert.deepEqual(sortedLists(end), sortedLists(before))
    }
  }
  assert.equal(codeOf(changeMembers(before, [{ type: 'stay', nodeId: idOf(1) }])), 'NO_CHANGE')
  assert.equal(codeOf(changeMembers(before, [{ type: 'stay', nodeId: idOf(6) }])), 'MEMBER_UNKNOWN')
})

const sortedLists = ({ partitions }: Topology): readonly string[] =>
  partitions.map(({ old }) => old.toSorted().join(' '))

test('planOf() names the imbalance that a small zone causes, and sees no risk in undoing it', () => {
  const move = (node: number, zone: string): MemberChange => ({ type: 'adjust', nodeId: idOf(node), zone })
  const changed = (topology: Topology, changes: readonly MemberChange[]): Topology =>
    settled(afterTransition(topology, (before) => changeMembers(before, changes)))
  const unzoned = clusterOf(4)
  const east = changed(
    unzoned,
    [0, 1, 2, 3].map((node) => move(node, 'east')),
  )
  for (const [even, zone] of [
    [unzoned, ''],
    [east, 'east'],
  ] as const) {
    const plan = planned(even, [move(3, 'odd')])
    assert.deepEqual(risksOf(plan), ['UNEVEN_ZONES'])
    assert.ok(plan.risks[0]!.why.startsWith(`${idOf(3)} would hold 16 of 16 partitions, 33% more than its share`))
    assert.deepEqual(risksOf(planned(changed(even, [move(3, 'odd')]), [move(3, zone)])), [])
  }
  assert.deepEqual(risksOf(planned(changed(east, [move(3, 'west')]), [leave(3)])), ['FEWER_ZONES'])
  assert.deepEqual(risksOf(planned(unzoned, [joinOf(4, 'odd')])), ['UNEVEN_ZONES'])
  assert.deepEqual(risksOf(planned(clusterOf(6, 16, 3), [leave(5)])), ['UNEVEN_ZONES'])
  assert.deepEqual(risksOf(planned(clusterOf(3, 16, 3), [joinOf(3, 'zone 0')])), [], 'No node gets too much')
})
