/**
 * Puts names into texts for operators. Replication and the rules of the topology know nodes only by
 * id, and so do the messages between nodes.
 */
import { SunwiseError } from '../../base/errors.ts'
import { memberOperand, nodeLabel, type Topology } from './topology.ts'

type Nodes = Pick<Topology, 'members' | 'waiting'>

/** Replaces the id of each member or waiting node that has a name of its own. The text may suggest a command. */
export function withNames(text: string, { members, waiting }: Nodes): string {
  return text.replace(/\b[0-9a-f]{16}\b/g, (id) => memberOperand([...members, ...waiting], id))
}

/** Returns the name of the node at an address. Of a lost member and its replacement, that is the later one. */
export function nameAt(address: string, { members, waiting }: Nodes): string | undefined {
  const nodes = [...members, ...waiting]
  const node = nodes.findLast((each) => each.address === address)
  return node && nodeLabel(nodes, node)
}

/** Returns a part of a document, such as a risk, with names in its explanation. */
export function explainedWithNames<Part extends { readonly why: string }>(part: Part, nodes: Nodes): Part {
  return { ...part, why: withNames(part.why, nodes) }
}

/** Returns the error with names in its message. Its other fields keep the ids, for programs. */
export function errorWithNames(error: SunwiseError, nodes: Nodes): SunwiseError {
  const message = withNames(error.message, nodes)
  if (message === error.message) return error
  const { code, outcome, extra, cause } = error
  return new SunwiseError(code, message, { outcome, cause, extra })
}
