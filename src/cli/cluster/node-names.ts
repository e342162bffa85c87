/** Translates between the node ids in the server's documents and the names that people use. */
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import type { MemberJson } from '../../cluster/documents.ts'
import { isNodeId } from '../../model/names.ts'
import { rowsOf } from '../document.ts'

/** `state` is that of a member, `waiting` for a node that waits to be added, `evicted` or `forgotten`. */
export type ListedNode = Partial<Omit<MemberJson, 'state'>> & { readonly nodeId: string; readonly state: string }
type NodeLists = Record<'members', readonly ListedNode[]> &
  Record<'waiting' | 'evicted' | 'unreplaced', readonly Omit<ListedNode, 'state'>[]>

/** Returns the nodes of `/v1/cluster` that are no members, each with its state. */
export function nonMembersOf(cluster: NodeLists): readonly ListedNode[] {
  const inState = (state: 'waiting' | 'evicted') => rowsOf(cluster, state).map((node) => ({ ...node, state }))
  const listed = [...inState('waiting'), ...inState('evicted')]
  const forgotten = rowsOf(cluster, 'unreplaced').filter(({ nodeId }) => !listed.some((node) => node.nodeId === nodeId))
  return [...listed, ...forgotten.map((node) => ({ ...node, state: 'forgotten' }))]
}

/** Of nodes with the same name or address, leaves out the evicted ones, unless there are no others. */
function withoutSuperseded(nodes: ListedNode[]): ListedNode[] {
  const current = nodes.filter(({ state }) => state !== 'evicted' && state !== 'forgotten')
  return current.length > 0 ? current : nodes
}

export class NodeNames {
  readonly #nodes: readonly ListedNode[]

  static async of(client: HttpClient): Promise<NodeNames> {
    return new NodeNames(await client.cluster('cluster'))
  }

  constructor(cluster: NodeLists) {
    this.#nodes = [...rowsOf(cluster, 'members'), ...nonMembersOf(cluster)]
  }

  /**
   * Returns the name of a node, or its id if it has none. A node may have the name of the one that
   * it replaces. The start of the id then tells them apart.
   */
  readonly nameOf = (nodeId: string): string => {
    const node = this.#nodes.find((each) => each.nodeId === nodeId)
    if (node?.name === undefined) return nodeId
    const { name } = node
    const isShared = withoutSuperseded(this.#nodes.filter((each) => each.name === name)).some((each) => each !== node)
    return isShared ? `${name}(${nodeId.slice(0, 6)})` : name
  }

  /**
   * Returns the id of the node with this name, address or start of an id. Of several matches, it
   * takes the only one in the state `preferred`. A whole id needs no match, because the cluster
   * may not list a forgotten node. @throws SunwiseError `CONFLICT`
   */
  idOf(word: string, preferred?: 'waiting' | 'leaving' | 'normal'): string {
    let found = this.#nodes.filter(({ nodeId, name }) => name === word || this.nameOf(nodeId) === word)
    if (found.length === 0) found = this.#nodes.filter(({ address }) => address === word)
    const fitting = found.filter(({ state }) => state === preferred)
    if (fitting.length > 0) found = fitting
    if (found.length === 0 && word !== '') found = this.#nodes.filter(({ nodeId }) => nodeId.startsWith(word))
    if (found.length === 1) return found[0]!.nodeId
    if (found.length === 0 && isNodeId(word)) return word
    const quoted = JSON.stringify(word)
    if (found.length === 0)
      throw new SunwiseError('CONFLICT', `There is no node ${quoted}: see "sunwise cluster members"`)
    const ids = found.map(({ nodeId, state }) => `${nodeId} (${state})`).join(', ')
    throw new SunwiseError('CONFLICT', `More than one node matches ${quoted}. Give one of these ids: ${ids}`)
  }
}
