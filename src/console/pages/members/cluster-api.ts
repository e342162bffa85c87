/** Reads and changes the members of the cluster. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import type { ChangeJson, ClusterJson, NodeJson } from '../../../cluster/documents.ts'
import { sendJson } from '../../api.ts'
import { feed } from '../../state/status.ts'

export const ClusterContext = createContext<ClusterJson | undefined>(undefined)

/** Returns the latest state of the cluster. A dialog about members opens only when there is one. */
export const useCluster = (): ClusterJson => useContext(ClusterContext)!

/** Fails with status 412 unless the cluster is still in the state `seen`. */
export function changeCluster<Result>(name: string, body: object, seen: ClusterJson): Promise<Result> {
  return sendJson('POST', `/v1/cluster/${name}`, body, { 'If-Match': `"${seen.etag}"` })
}

type Labeled = Pick<NodeJson, 'nodeId' | 'name' | 'address'>

function joinerOf(change: ChangeJson): Labeled | undefined {
  if (change.type === 'join') return change
  return change.type === 'replace' ? change.joiner : undefined
}

export const labelOf = ({ name, address }: Labeled): string => name ?? address

/** Returns the name of a member, or of a node that joins in `changes`. */
export function nameOf(nodeId: string, changes: readonly ChangeJson[] = []): string {
  const member = feed.value.status?.nodes.find((node) => node.nodeId === nodeId)
  const joiner = changes.map(joinerOf).find((each) => each?.nodeId === nodeId)
  return member?.name ?? (joiner ? labelOf(joiner) : nodeId)
}

export function byName<Node extends { nodeId: string }>(nodes: readonly Node[], changes?: readonly ChangeJson[]) {
  return nodes.toSorted((a, b) =>
    nameOf(a.nodeId, changes).localeCompare(nameOf(b.nodeId, changes), 'en', { numeric: true }),
  )
}
