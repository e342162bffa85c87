/** The documents about members and their changes, as far as the console reads them. */
import { createContext } from 'preact'
import { useContext } from 'preact/hooks'
import type { StatusNote } from '../../../cluster/status.ts'
import { sendJson } from '../../api.ts'
import { feed } from '../../state/status.ts'

export type Joiner = {
  readonly nodeId: string
  readonly name?: string
  readonly address: string
  readonly weight: number
  readonly site: string
  readonly zone: string
  readonly replaces?: string
}

export type MemberJson = Joiner & {
  readonly state: 'joining' | 'normal' | 'leaving'
  readonly isAlive: boolean
  readonly isVoter: boolean
  readonly partitions: number
}

type EvictedJson = Joiner & { readonly rejoinsUntilMs: number }

type PreviewedChange =
  | ({ readonly type: 'join' } & Joiner)
  | { readonly type: 'leave' | 'stay' | 'adjust'; readonly nodeId: string }
  | { readonly type: 'replace'; readonly leaver: string; readonly joiner: Joiner }

export type Cluster = {
  readonly etag: string
  readonly replicationFactor: number
  readonly healAfterMs: number
  readonly members: readonly MemberJson[]
  readonly waiting: readonly (Joiner & { readonly isAlive?: boolean })[]
  readonly evicted: readonly EvictedJson[]
  readonly barred?: { readonly why: string }
}

export const ClusterContext = createContext<Cluster | undefined>(undefined)

/** Returns the latest state of the cluster. A dialog about members opens only when there is one. */
export const useCluster = (): Cluster => useContext(ClusterContext)!

export type Share = {
  readonly nodeId: string
  readonly before: number
  readonly after: number
  readonly receives: number
  readonly bytes: number | null
}

/** The plan of a forced removal has only risks. An impossible one has only `why`. */
export type Plan = {
  readonly isPossible: boolean
  readonly why?: string
  readonly changes?: readonly PreviewedChange[]
  readonly risks?: readonly { readonly why: string }[]
  readonly notes?: readonly StatusNote[]
  readonly nodes?: readonly Share[]
  readonly replicasToMove?: number
  readonly bytesToMove?: number | null
  readonly etaMs?: number | null
}

/** Fails with status 412 unless the cluster is still in the state `seen`. */
export function changeCluster<Result>(name: string, body: object, seen: Cluster): Promise<Result> {
  return sendJson('POST', `/v1/cluster/${name}`, body, { 'If-Match': `"${seen.etag}"` })
}

function joinerOf(change: PreviewedChange): Joiner | undefined {
  if (change.type === 'join') return change
  return change.type === 'replace' ? change.joiner : undefined
}

export const labelOf = ({ name, address }: Joiner): string => name ?? address

/** Returns the name of a member, or of a node that joins in `changes`. */
export function nameOf(nodeId: string, changes: readonly PreviewedChange[] = []): string {
  const member = feed.value.status?.nodes.find((node) => node.nodeId === nodeId)
  const joiner = changes.map(joinerOf).find((each) => each?.nodeId === nodeId)
  return member?.name ?? (joiner ? labelOf(joiner) : nodeId)
}

export function byName<Node extends { nodeId: string }>(nodes: readonly Node[], changes?: readonly PreviewedChange[]) {
  return nodes.toSorted((a, b) =>
    nameOf(a.nodeId, changes).localeCompare(nameOf(b.nodeId, changes), 'en', { numeric: true }),
  )
}
