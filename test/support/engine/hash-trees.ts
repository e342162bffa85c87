import { type HashTree, isLeaf, treeArity } from '../../../src/model/versions/hash-tree.ts'

const childrenOf = (node: number): number[] => Array.from({ length: treeArity }, (_, at) => treeArity * node + 1 + at)

/** Returns the children of inner nodes that differ from another tree. `halves` are that tree's `children`. */
export function differingChildren(tree: HashTree, nodes: readonly number[], halves: Int32Array): number[] {
  return nodes
    .flatMap(childrenOf)
    .filter((child, at) => halves[2 * at] !== tree.low(child) || halves[2 * at + 1] !== tree.high(child))
}

/** Whether each inner node is the sum of its children. */
export function isWholeTree(tree: HashTree): boolean {
  for (let node = 0; !isLeaf(node); node++) {
    const low = childrenOf(node).reduce((sum, child) => (sum + tree.low(child)) | 0, 0)
    const high = childrenOf(node).reduce((sum, child) => (sum + tree.high(child)) | 0, 0)
    if (low !== tree.low(node) || high !== tree.high(node)) return false
  }
  return true
}
