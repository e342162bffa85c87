/**
 * Parses and prints JSON without changing a literal. `JSON.parse` would round 64-bit ids, reorder
 * numeric names and drop repeated ones, and a save would store that.
 */

export type JsonNode = {
  /** The name as written, with its colon and a space. Empty outside of objects. */
  readonly label: string
  /** A literal as written, or the opening bracket. */
  readonly token: string
  readonly children?: readonly JsonNode[]
}

/** Deeper documents count as text: their indentation would grow quadratically. */
const depthMax = 64

/** Matches the tokens of valid JSON, except commas and colons. */
const tokenPattern = /"[^"\\]*(?:\\.[^"\\]*)*"|[{}[\]]|[^\s{}[\],:"]+/g

/** Returns why a text is not JSON, or undefined if it is. */
export function jsonProblem(text: string): string | undefined {
  try {
    JSON.parse(text)
    return undefined
  } catch (error) {
    return (error as Error).message
  }
}

/** Returns undefined if the text is not JSON, or is nested too deeply. */
export function parseJson(text: string): JsonNode | undefined {
  if (jsonProblem(text) !== undefined) return undefined
  const root = { token: '[', children: [] as JsonNode[] }
  const open = [root]
  let label = ''
  for (const [token] of text.matchAll(tokenPattern)) {
    const parent = open.at(-1)!
    if (token === '}' || token === ']') open.pop()
    else if (parent.token === '{' && label === '') label = `${token}: `
    else {
      const container = token === '{' || token === '[' ? { label, token, children: [] } : undefined
      parent.children.push(container ?? { label, token })
      if (container !== undefined && open.push(container) > depthMax) return undefined
      label = ''
    }
  }
  return root.children[0]
}

/** Returns the name of a member of an object. */
export const nameOf = ({ label }: JsonNode): string => JSON.parse(label.slice(0, -2))

export function closingOf({ token }: JsonNode): string {
  return token === '{' ? '}' : ']'
}

/** Prints a node with its label, one member per line. */
export function prettyJson(node: JsonNode, indent = ''): string {
  const head = `${indent}${node.label}${node.token}`
  if (node.children === undefined) return head
  if (node.children.length === 0) return `${head}${closingOf(node)}`
  const members = node.children.map((child) => prettyJson(child, `${indent}  `))
  return `${head}\n${members.join(',\n')}\n${indent}${closingOf(node)}`
}

/** Prints a node with its label, without white space. */
export function compactJson(node: JsonNode): string {
  const head = `${node.label.trimEnd()}${node.token}`
  return node.children === undefined ? head : `${head}${node.children.map(compactJson).join(',')}${closingOf(node)}`
}

export type JsonPiece = { readonly text: string; readonly kind?: 'name' | 'string' | 'literal' }

/** Splits printed JSON into pieces for syntax colours. */
export function jsonPieces(text: string): JsonPiece[] {
  return text.split(/("[^"\\]*(?:\\.[^"\\]*)*":?|[^\s{}[\],:"]+)/).map((piece, index) => {
    if (index % 2 === 0) return { text: piece }
    if (piece.endsWith(':')) return { text: piece, kind: 'name' }
    return { text: piece, kind: piece.startsWith('"') ? 'string' : 'literal' }
  })
}
