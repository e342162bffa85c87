/** What an operator changes while faults strike: members, the replication factor, and single partitions. */
import { canSpan } from '../../../../src/cluster/topology/sites.ts'
import { nextOf, refusal, withSpans } from '../../../../src/cluster/topology/topology.ts'
import { changeReplicationFactor, type MemberChange } from '../../../../src/cluster/topology/transitions.ts'
import { Limits } from '../../../../src/config.ts'
import { isAtRest } from '../../../cluster/topology/transition-invariants.ts'
import { partitionOf } from '../checkers/observer.ts'
import { type ClusterSim, idOf, nameOf } from '../cluster-sim.ts'

/**
 * Lets a member join, leave, be replaced or change its weight, or two of these at once. Enough
 * members stay that no quorum depends on a node without a vote.
 */
export function changeSome(sim: ClusterSim): void {
  const { random, memberNames } = sim
  const others = random.shuffle(sim.nodes.map(({ name }) => name).filter((name) => !memberNames.includes(name)))
  // Skip members that are joining or leaving.
  const settled = sim.topology.members.filter(({ state }) => state === 'normal')
  const present = random.shuffle(settled.map(({ nodeId }) => nameOf(nodeId)))
  const changes: MemberChange[] = []
  let stay = present.length
  for (let left = random.pick([1, 1, 2]); left > 0; left--) {
    const kind = random.pick(['join', 'join', 'leave', 'leave', 'replace', 'weight'] as const)
    const other = others.at(-1)
    const member = present.at(-1)
    if (kind === 'join' && other !== undefined) {
      changes.push({ type: 'join', ...sim.joiner(others.pop()!) })
    } else if (kind === 'leave' && member !== undefined && stay > sim.topology.replicationFactor) {
      changes.push({ type: 'leave', nodeId: idOf(present.pop()!) })
      stay--
    } else if (kind === 'replace' && other !== undefined && member !== undefined) {
      const joiner = sim.joiner(others.pop()!)
      changes.push({ type: 'replace', leaver: idOf(present.pop()!), joiner })
    } else if (member !== undefined) {
      changes.push({ type: 'adjust', nodeId: idOf(present.pop()!), weight: random.pick([1, 1, 2, 3]) })
    }
  }
  if (changes.length > 0 && sim.takeChange()) sim.changeMembers(changes)
}

/** Sets another replication factor, even while partitions still move for the previous one. */
export function changeFactor(sim: ClusterSim): void {
  if (!sim.takeChange()) return
  const factors = Array.from({ length: Limits.replicasMax }, (_, index) => index + 1)
  const factor = sim.random.pick(factors.filter((each) => each !== sim.topology.replicationFactor))
  sim.anyServing()?.act((node) =>
    node.change(
      (before) => changeReplicationFactor(before, factor),
      () => {},
    ),
  )
}

/** Moves partitions that clients use to other replicas, unless some already move. */
export function moveSome(sim: ClusterSim): void {
  const { random, topology } = sim
  const members = topology.members.map(({ nodeId }) => nodeId)
  const bySite = [...Map.groupBy(topology.members, ({ site }) => site).values()]
  const lists = new Map(
    [...new Set(sim.keys.map(partitionOf))].map((partition) => {
      const { old } = topology.partitions[partition]!
      // With several sites, the order of the sites changes too, and so does the home.
      const list = random.shuffle([...bySite]).flatMap((inSite) => {
        const nodeIds = inSite.map(({ nodeId }) => nodeId)
        return random.shuffle(nodeIds).slice(0, old.filter((nodeId) => nodeIds.includes(nodeId)).length)
      })
      return [partition, list]
    }),
  )
  const spans = canSpan(topology.members, topology.replicationFactor) && random.chance(1, 2)
  sim.anyServing()?.act((node) =>
    node.change(
      (before) => {
        const isMember = (nodeId: string): boolean => before.members.some((member) => member.nodeId === nodeId)
        if (!isAtRest(before) || !members.every(isMember)) return refusal('NO_CHANGE', 'Partitions move already')
        const partitions = before.partitions.map((partition, index) => {
          const list = lists.get(index)
          return list?.length === partition.old.length
            ? withSpans({ ...partition, new: list }, partition.oldSpans, spans)
            : partition
        })
        return nextOf(before, { partitions })
      },
      () => {},
    ),
  )
}
