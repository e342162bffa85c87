/**
 * Finds the nodes that may have writes which no replica has. Say db4 is isolated, takes degraded
 * writes, and is evicted. All replicas then respond to a scan, but those writes arrive only when db4
 * returns. Each function returns one warning for each such node.
 *
 * These nodes do not count:
 *
 * - A removed node, because an operator has given up its writes.
 * - A forgotten node, because the members refuse its data (cluster/topology/former-members.ts).
 * - A fallback, because its hints are copies of writes that a replica has stored.
 */
import type { ClusterJson, MemberJson } from '../../cluster/documents.ts'
import type { ClusterStatus } from '../../cluster/status.ts'

/** Warns of the nodes that are evicted or being evicted, also if another node has replaced them. */
export function evictionWarningsOf(cluster: Partial<ClusterJson>): string[] {
  const lists = ['members', 'evicted', 'waiting', 'unreplaced'] as const
  const nodes = lists.flatMap((list): readonly Partial<MemberJson>[] => cluster[list] ?? [])
  return nodes
    .filter(({ evictedAtMs }) => evictedAtMs !== undefined)
    .map(({ nodeId, name = nodeId }) => {
      // `cluster remove` refuses a name that several nodes have had.
      const isShared = nodes.some((other) => other.name === name && other.nodeId !== nodeId)
      return (
        `warning: ${isShared ? `the old ${name}` : name} was evicted, and may return with writes that only it has. ` +
        'Start it, and back up again once it has joined. ' +
        `If it is gone for good, end this warning with "sunwise cluster remove ${isShared ? nodeId : name}"`
      )
    })
}

/**
 * Warns of the members that still have partitions which have moved away. If a member was down during
 * the move, as when it returns during its eviction, the new replicas lack its latest writes.
 */
export function handOverWarningsOf({ tasks = [] }: Partial<Pick<ClusterStatus, 'tasks'>>): string[] {
  const advice = 'Back up again once "sunwise status" no longer shows that'
  return tasks
    .filter(({ kind }) => kind === 'leftOver')
    .map(({ about }) => `warning: ${about}, which may have writes that no replica has yet. ${advice}`)
}
