/** Checks that plans predict the outcome, and that only reviewed staged changes are committed. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import {
  type ChangePlan,
  commitStaged,
  forceRisks,
  planOf,
  planOfReplicationFactor,
  type StageableChange,
  stage,
  unstage,
} from '../../../src/cluster/topology/change-plan.ts'
import { beginMoves, movesLeft, stageOfMoves } from '../../../src/cluster/topology/moves.ts'
import type { Placement } from '../../../src/cluster/topology/placement.ts'
import { isRefusal, type Refusal, stages, type Topology } from '../../../src/cluster/topology/topology.ts'
import { digestOfStaged } from '../../../src/cluster/topology/topology-codec.ts'
import { changeMembers, forceRemove, type MemberChange } from '../../../src/cluster/topology/transitions.ts'
import { Limits } from '../../../src/config.ts'
import { putBucket } from './bucket-changes.ts'
import { movedReplicas } from './moved-replicas.ts'
import { isAtRest } from './step-invariants.ts'
import {
  clusterOf,
  created,
  idOf,
  joinOf,
  memberOf,
  nextMove,
  settled,
  stepped,
  walk,
  withFactor,
} from './topology-fixture.ts'

const leave = (node: number): StageableChange => ({ type: 'leave', nodeId: idOf(node) })
const isUp = (): boolean => true

function planned(topology: Topology, changes: readonly MemberChange[], isAlive: (nodeId: string) => boolean = isUp) {
  const plan = planOf(topology, changes, isAlive)
  if (isRefusal(plan)) assert.fail(plan.why)
  return plan
}
const risksOf = ({ risks }: ChangePlan): readonly string[] => risks.map(({ risk }) => risk)

test('planOf() predicts the replicas of each node, also while partitions move', (t) => {
  const random = new SeededRandom('change plans')
  let plans = 0
  for (let run = 0; run < 20; run++) {
    for (const topology of walk(random, 40, 16)) {
      const change = random.pick<MemberChange>([joinOf(8), leave(random.below(7))])
      const plan = planOf(topology, [change], isUp)
      if (isRefusal(plan) || isRefusal(changeMembers(topology, [change]))) continue
      const end = settled(stepped(topology, (before) => changeMembers(before, [change])))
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
  const after = stepped(before, (topology) => changeMembers(topology, [joinOf(5)]))
  const lists = (which: 'old' | 'new'): Placement => after.partitions.map((partition) => partition[which])
  assert.equal(plan.replicasToMove, movedReplicas(lists('old'), lists('new')))
  assert.deepEqual(
    plan.nodes.filter(({ receives }) => receives > 0).map(({ nodeId }) => nodeId),
    [idOf(5)],
  )
  assert.equal(planned(before, []).replicasToMove, 0)
  assert.equal(planned(after, []).replicasToMove, plan.replicasToMove, 'Moves that are already planned are counted')
  assert.ok(isRefusal(planOf(before, [leave(6)], isUp)))
})

test('planOf() reports the risks of a change', () => {
  const four = clusterOf(4, 16, 2)
  assert.deepEqual(risksOf(planned(four, [leave(1)])), [])
  assert.deepEqual(risksOf(planned(four, [leave(1), leave(3)])), ['TOO_FEW_NODES', 'FEWER_ZONES'])
  assert.deepEqual(risksOf(planned(clusterOf(3), [leave(1)])), ['TOO_FEW_NODES'])
  const joining = stepped(clusterOf(2), (topology) => changeMembers(topology, [joinOf(2)]))
  assert.deepEqual(risksOf(planned(joining, [leave(2)])), [], 'Cancelling a join is no risk')
  const isAlive = (nodeId: string): boolean => nodeId !== idOf(2)
  const plan = planned(four, [leave(1)], isAlive)
  assert.deepEqual(risksOf(plan), ['NODE_DOWN', 'MOVES_BLOCKED'])
  assert.match(plan.risks[0]!.why, new RegExp(idOf(2)))
  assert.deepEqual(risksOf(planned(four, [leave(2)], isAlive)), [], 'Removing a node that is down is no risk')
  const without = (nodeId: string): boolean => nodeId !== idOf(1) && nodeId !== idOf(2)
  assert.deepEqual(risksOf(planned(four, [leave(2)], without)), ['NODE_DOWN', 'MOVES_BLOCKED'])
  assert.deepEqual(
    risksOf(planned(created(), [joinOf(1)], (nodeId) => nodeId === idOf(0))),
    [],
    'The joining node was never seen alive',
  )
})

test('planOfReplicationFactor() counts the new replicas, and reports the risks', () => {
  const four = clusterOf(4)
  const planAt = (topology: Topology, factor: number) => planOfReplicationFactor(topology, factor, isUp) as ChangePlan
  assert.deepEqual([planAt(four, 4).replicasToMove, risksOf(planAt(four, 4))], [16, []])
  assert.deepEqual(risksOf(planAt(four, 5)), ['TOO_FEW_NODES'])
  assert.deepEqual(risksOf(planAt(four, 2)), ['FEWER_REPLICAS'])
  const numeric = stepped(four, (topology) => putBucket(topology, 'pairs', { r: 2, w: 2 }))
  assert.deepEqual(risksOf(planAt(numeric, 4)), ['NO_QUORUM_OVERLAP'])
  assert.ok(isRefusal(planAt(numeric, 1)))
})

test('forceRisks() reports which data may be lost with a node', () => {
  assert.match(forceRisks(created(), idOf(0))[0]!.why, /16 of 16 partitions have their only replica on/)
  assert.match(forceRisks(clusterOf(2), idOf(1))[0]!.why, /16 of 16 partitions have one other replica/)
  assert.match(forceRisks(clusterOf(3), idOf(1))[0]!.why, /Writes that only .* has are lost/)
  const few = withFactor(clusterOf(3), 1)
  const first = few.partitions.filter(({ old }) => old[0] === idOf(1)).length
  assert.match(forceRisks(few, idOf(1))[0]!.why, new RegExp(`^${first} of 16 partitions have their only replica`))
})

const codeOf = (outcome: Topology | Refusal): string => (isRefusal(outcome) ? outcome.refused : 'accepted')
const staged = (topology: Topology, ...changes: readonly StageableChange[]): Topology =>
  changes.reduce((present, change) => stepped(present, (before) => stage(before, change)), topology)
const join = (node: number): StageableChange => ({ type: 'join', ...memberOf(node) })
const idsOf = ({ members }: Topology): readonly string[] => members.map(({ nodeId }) => nodeId)

test('Staging: staged changes move nothing, and are committed together in one step', () => {
  const before = clusterOf(4, 64)
  const waiting = staged(before, join(5), leave(1), { type: 'adjust', nodeId: idOf(2), weight: 2 })
  assert.equal(movesLeft(waiting), 0)
  assert.deepEqual(idsOf(waiting), idsOf(before))
  assert.equal(waiting.staged.length, 3)
  const committed = stepped(waiting, commitStaged)
  assert.deepEqual(committed.staged, [])
  const together: readonly MemberChange[] = [joinOf(5), leave(1), { type: 'adjust', nodeId: idOf(2), weight: 2 }]
  const requested = stepped(before, (topology) => changeMembers(topology, together))
  assert.deepEqual(
    committed.partitions.map((partition) => partition.new),
    requested.partitions.map((partition) => partition.new),
  )
  assert.deepEqual(idsOf(settled(committed)), [0, 2, 3, 5].map(idOf))
})

test('Staging: changes of one node are merged, and changes without effect are dropped', () => {
  const before = clusterOf(3)
  const adjust = (part: object): StageableChange => ({ type: 'adjust', nodeId: idOf(1), ...part })
  const both = staged(before, adjust({ weight: 2 }), leave(2), adjust({ zone: 'b' }))
  assert.deepEqual(
    both.staged[0],
    { type: 'adjust', nodeId: idOf(1), weight: 2, zone: 'b' },
    'Two adjustments of one node are combined',
  )
  const back = staged(both, adjust({ weight: 1, zone: '' }))
  assert.deepEqual(
    back.staged.map(({ type }) => type),
    ['leave'],
  )
  assert.equal(codeOf(stage(back, adjust({ weight: 1 }))), 'NO_CHANGE')
  assert.equal(codeOf(stage(back, leave(2))), 'NO_CHANGE')
  const replaced = staged(back, join(4), { type: 'replace', leaver: idOf(2), joiner: memberOf(4) })
  assert.deepEqual(
    replaced.staged.map(({ type }) => type),
    ['replace'],
    'Both nodes had a change of their own before',
  )
})

test('Staging: a commit fails if the plan has changed since it was shown', () => {
  const waiting = staged(clusterOf(3), join(4))
  const seen = digestOfStaged(waiting)
  const later = staged(waiting, leave(0))
  assert.equal(codeOf(commitStaged(later, seen)), 'PLAN_CHANGED')
  assert.equal(codeOf(commitStaged(later, digestOfStaged(later))), 'accepted')
  // Other changes of the cluster do not matter.
  const other = stepped(waiting, (before) =>
    changeMembers(before, [{ type: 'adjust', nodeId: idOf(1), address: 'b:1' }]),
  )
  assert.equal(codeOf(commitStaged(other, seen)), 'accepted')
})

test('Staging: impossible changes are refused at once, and obsolete ones are dropped', () => {
  const before = clusterOf(3)
  assert.equal(codeOf(stage(before, join(1))), 'MEMBER_EXISTS')
  assert.equal(codeOf(stage(before, leave(5))), 'MEMBER_UNKNOWN')
  assert.equal(codeOf(stage(staged(before, leave(0), leave(1)), leave(2))), 'LAST_MEMBER')
  assert.equal(codeOf(commitStaged(before)), 'NOTHING_STAGED')
  assert.equal(codeOf(unstage(before)), 'NOTHING_STAGED')
  const waiting = staged(before, leave(0), join(4))
  assert.equal(codeOf(unstage(waiting, idOf(1))), 'NOTHING_STAGED')
  assert.equal(stepped(waiting, (topology) => unstage(topology, idOf(0))).staged.length, 1)
  assert.equal(stepped(waiting, (topology) => unstage(topology)).staged.length, 0)
  const gone = stepped(waiting, (topology) => forceRemove(topology, idOf(0)))
  const joined = stepped(gone, (topology) => changeMembers(topology, [joinOf(4)]))
  assert.deepEqual([gone.staged.length, joined.staged.length], [1, 0])
  let full = before
  for (let node = 0; node < Limits.stagedChangesMax; node++) full = staged(full, join(10 + node))
  assert.equal(codeOf(stage(full, leave(0))), 'TOO_MANY_CHANGES')
})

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
      const planned = stepped(before, (topology) => changeMembers(topology, [change]))
      let moving = stepped(planned, (topology) => beginMoves(topology, 8))
      while (stageOfMoves(moving) !== at) moving = stepped(moving, nextMove(moving)!)
      const taken = stepped(moving, (topology) => changeMembers(topology, [back]))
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
    settled(stepped(topology, (before) => changeMembers(before, changes)))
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
