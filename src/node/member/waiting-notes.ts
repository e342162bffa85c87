/** Describes for the status the nodes that wait for an operator to add them. */
import type { StatusNote } from '../../cluster/status.ts'
import { hasSite, memberLabel, type Topology, type WaitingNode } from '../../cluster/topology/topology.ts'
import { listOf } from '../monitoring/status/problems.ts'

type Nodes = Pick<Topology, 'members' | 'waiting'>

/** Returns the name of a waiting node for people. It may be that of the member that it will replace. */
export function waitingLabel({ members }: Nodes, { nodeId, name }: WaitingNode): string {
  if (name === undefined) return nodeId
  return members.some((member) => member.name === name) ? `${name} (new)` : name
}

/** Returns the word that selects a node among some others: its name, unless one of them has it too. */
function operandOf({ nodeId, name }: WaitingNode, among: readonly Pick<WaitingNode, 'nodeId' | 'name'>[]): string {
  return name === undefined || among.some((other) => other.name === name && other.nodeId !== nodeId) ? nodeId : name
}

/** Returns one note for each group of waiting nodes that need the same command. */
export function waitingNotes(topology: Topology, isAlive: (nodeId: string) => boolean): StatusNote[] {
  const { members, waiting, evicted, unreplaced } = topology
  // The member to replace may have left while the node waited.
  const replacedBy = ({ replaces }: WaitingNode): string | undefined =>
    members.find(({ nodeId }) => nodeId === replaces)?.nodeId
  const newSiteOf = ({ site }: WaitingNode): string | undefined => (hasSite(topology, site) ? undefined : site)
  // Of several nodes that wait to replace one member, only one can be added.
  const groupOf = (node: WaitingNode): string =>
    [isAlive(node.nodeId), replacedBy(node) && node.nodeId, newSiteOf(node)].join()
  return [...Map.groupBy(waiting, groupOf).values()].map((nodes): StatusNote => {
    const [replaced, site] = [replacedBy(nodes[0]!), newSiteOf(nodes[0]!)]
    const [waits, does, it] = nodes.length === 1 ? ['waits', 'does', 'it'] : ['wait', 'do', 'them']
    const purpose = replaced === undefined ? 'be added' : `replace ${memberLabel(members, replaced)}`
    const message = `${listOf(nodes.map((node) => waitingLabel(topology, node)))} ${waits} to ${purpose}`
    if (isAlive(nodes[0]!.nodeId)) {
      const operands = site === undefined ? nodes.map((node) => operandOf(node, waiting)).join(' ') : `--site ${site}`
      return { kind: 'waitingNode', message, advice: `To approve that: sunwise cluster add ${operands}` }
    }
    const operands = nodes.map((node) => operandOf(node, [...members, ...waiting, ...evicted, ...unreplaced])).join(' ')
    const advice = `Start ${it}, or take ${it} off the list: sunwise cluster remove ${operands}`
    return { kind: 'waitingNodeDown', message: `${message}, but ${does} not respond`, advice }
  })
}

/** Returns the advice for a dead member if a running node waits that can take its place. */
export function replacementAdvice(
  topology: Topology,
  { nodeId, site }: Nodes['members'][number],
  isAlive: (nodeId: string) => boolean,
): string | undefined {
  const { members, waiting } = topology
  const running = waiting.filter((node) => node.site === site && isAlive(node.nodeId))
  const heir = running.find(({ replaces }) => replaces === nodeId)
  const node = heir ?? running.find(({ replaces }) => !members.some((member) => member.nodeId === replaces))
  if (node === undefined) return undefined
  const waits = heir === undefined ? 'waits to be added' : `waits to replace ${nodeId}`
  const operands = `${nodeId} ${operandOf(node, waiting)}`
  return `But ${waitingLabel(topology, node)} ${waits}. To let it take that place: sunwise cluster replace ${operands}`
}
