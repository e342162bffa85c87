/** Translates between the node ids in the server's documents and the names that people use. */
import { SunwiseError } from '../../base/errors.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { type Row, rowsOf } from '../document.ts'

/** `state` is that of a member, or `waiting` for a node that waits to be added. */
type Node = { readonly nodeId: string; readonly name?: string; readonly address: string; readonly state: string }

export class NodeNames {
  readonly #nodes: readonly Node[]

  static async of(client: HttpClient): Promise<NodeNames> {
    return new NodeNames((await client.cluster('cluster')) as Row)
  }

  /** `cluster` is the document of `/v1/cluster`. */
  constructor(cluster: Row) {
    const waiting: readonly Row[] = rowsOf(cluster, 'waiting').map((node) => ({ ...node, state: 'waiting' }))
    this.#nodes = [...rowsOf(cluster, 'members'), ...waiting].map((node) => node as Node)
  }

  /**
   * Returns the name of a node, or its id if it has none. A node may have the name of the one that
   * it replaces. The start of the id then tells them apart.
   */
  readonly nameOf = (nodeId: unknown): string => {
    const name = this.#nodes.find((node) => node.nodeId === nodeId)?.name
    if (name === undefined) return String(nodeId)
    const isShared = this.#nodes.some((node) => node.name === name && node.nodeId !== nodeId)
    return isShared ? `${name}(${String(nodeId).slice(0, 6)})` : name
  }

  /**
   * Returns the id of the node with this name, address or start of an id. Of several matches, it
   * takes the only one in the state `preferred`. @throws SunwiseError `CONFLICT`
   */
  idOf(word: string, preferred?: 'waiting' | 'leaving' | 'normal'): string {
    let found = this.#nodes.filter(({ nodeId, name }) => name === word || this.nameOf(nodeId) === word)
    if (found.length === 0) found = this.#nodes.filter(({ address }) => address === word)
    const fitting = found.filter(({ state }) => state === preferred)
    if (fitting.length > 0) found = fitting
    if (found.length === 0 && word !== '') found = this.#nodes.filter(({ nodeId }) => nodeId.startsWith(word))
    if (found.length === 1) return found[0]!.nodeId
    const quoted = JSON.stringify(word)
    if (found.length === 0)
      throw new SunwiseError('CONFLICT', `There is no node ${quoted}: see "sunwise cluster members"`)
    const ids = found.map(({ nodeId, state }) => `${nodeId} (${state})`).join(', ')
    throw new SunwiseError('CONFLICT', `More than one node matches ${quoted}. Give one of these ids: ${ids}`)
  }
}
