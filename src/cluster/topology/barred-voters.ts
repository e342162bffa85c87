/**
 * Explains to operators why barred voters (topology-log.ts) keep the cluster from changing, and how
 * to fix that. The status, `/readyz`, the log and the error of a change all use this text.
 */
import { SunwiseError } from '../../base/errors.ts'
import { majorityOf } from './paxos.ts'
import { memberLabel, type Topology } from './topology.ts'

export type BarredVoters = {
  /** Ids of the barred voters. */
  readonly voters: readonly string[]
  /** Ids of the members that are down. Without them there is no unanimous vote. */
  readonly down: readonly string[]
  /**
   * Whether `cluster recover` is allowed. It needs a majority of the voters to be up, because
   * otherwise that majority may be deciding changes on the other side of a network split.
   */
  readonly canRecover: boolean
  /** The problem, its cause and the remedy, with the names of the nodes. */
  readonly why: string
}

/** Maximum number of names in a list. */
const namesMax = 5

/** Returns undefined unless some voters are barred and too few of the others are up. */
export function barredVotersOf(
  { members, voters }: Pick<Topology, 'members' | 'voters'>,
  barred: readonly string[],
  isAlive: (nodeId: string) => boolean,
): BarredVoters | undefined {
  const majority = majorityOf(voters.length)
  const up = voters.filter(isAlive)
  if (barred.length === 0 || up.filter((voter) => !barred.includes(voter)).length >= majority) return undefined
  const namesOf = (nodes: readonly string[]): string => {
    const names = nodes.slice(0, namesMax).map((nodeId) => memberLabel(members, nodeId))
    return names.join(', ') + (nodes.length > namesMax ? ` and ${nodes.length - namesMax} more` : '')
  }
  const down = members.map(({ nodeId }) => nodeId).filter((nodeId) => !isAlive(nodeId))
  const canRecover = up.length >= majority
  const cause = `these voters are barred, because their disks were copied or restored: ${namesOf(barred)}`
  const recover = 'run "sunwise cluster recover", which keeps all members'
  const remedy =
    down.length === 0
      ? `They regain their votes within seconds. If they do not, ${recover}`
      : `Start ${namesOf(down)}, or ${canRecover ? recover : 'remove the nodes that are lost for good'}`
  return { voters: barred, down, canRecover, why: `Cannot change the cluster: ${cause}. ${remedy}` }
}

/** Returns the error of a change that was not proposed because of barred voters. */
export function barredError({ voters, why }: BarredVoters): SunwiseError {
  const extra = { barred: voters }
  return new SunwiseError('QUORUM_NOT_MET', why, { outcome: 'none', extra })
}
