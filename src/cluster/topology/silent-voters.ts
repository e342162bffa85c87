/** Explains to operators why a change gets no majority, and how to fix that. */
import { majorityOf } from './paxos.ts'
import { hasMajority } from './replica-sets.ts'
import { memberLabel, memberOperand, type Topology } from './topology.ts'

type Voters = Pick<Topology, 'members' | 'voters' | 'users'>

/**
 * Returns the flags with which a forced removal is accepted. Without a majority of the voters no
 * node can check a login, so the command must then run on the host of a node.
 */
export function forceFlagsOf({ voters, users }: Voters, isAlive: (nodeId: string) => boolean): string {
  return users.length === 0 || hasMajority(voters, isAlive) ? '--force' : '--force --data-dir DIR'
}

/** Returns undefined while a majority of the voters is up. */
export function whyNoMajority(topology: Voters, isAlive: (nodeId: string) => boolean): string | undefined {
  const { members, voters } = topology
  const silent = voters.filter((voter) => !isAlive(voter))
  const majority = majorityOf(voters.length)
  if (voters.length - silent.length >= majority) return undefined
  const names = silent.map((voter) => memberLabel(members, voter)).join(', ')
  const reached = new Set(members.flatMap(({ nodeId, site }) => (isAlive(nodeId) ? site : [])))
  const lost = members.find(({ nodeId, site }) => silent.includes(nodeId) && !reached.has(site))
  const nodes = silent.map((voter) => memberOperand(members, voter)).join(' ')
  const operand = lost === undefined || reached.size === 0 ? nodes : `--site ${lost.site}`
  return (
    `Cannot make the change: it needs ${majority} of ${voters.length} voters, and this node cannot reach ${names}. ` +
    `Start them, or use a node that reaches them. If they are lost for good, run "sunwise cluster remove ${operand} ${forceFlagsOf(topology, isAlive)}"`
  )
}
