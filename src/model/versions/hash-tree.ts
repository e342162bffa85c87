/**
 * A Merkle tree, which summarises a replica's data for one partition in 34 KiB. Its 4096 leaves
 * cover the hashes of (key, dots) of all its keys. Two replicas compare their roots, then the
 * children of each node that differs. So the traffic is proportional to the number of leaves that
 * differ.
 *
 * A leaf is the sum of its hashes, each half modulo 2^32, and a node is the sum of its children. So
 * a write subtracts the key's old hash and adds the new one, without reading the leaf's other keys.
 * It uses sums and not XOR, because a hash that is added twice must not cancel out. (Riak's TicTac
 * trees use XOR of 4 bytes. Cassandra builds chained trees by reading all data.) A hash has two
 * halves of 32 bits, so one in 2^64 random differences goes unnoticed.
 *
 *   node 0        root                 children of node n: 16 n + 1 to 16 n + 16
 *   node 1        first of 16
 *   node 17       first of 256
 *   node 273      first of 4096 leaves
 *
 *   words of the memory: low and high half of node 0, of node 1, and so on
 *
 * An empty tree has no memory of its own: all empty trees share one array of zeros. A node may hold
 * a thousand partitions of which few have data, and pays only for those few.
 *
 * Invariant: each inner node is the sum of its children. The memory may be shared, but has only one
 * writer. The tree does not know keys, and cannot tell which side of a difference is newer.
 */
import { assert } from '../../base/assert.ts'

export const treeArity = 16
export const treeLeaves = 4096
export const treeNodes = 1 + 16 + 256 + treeLeaves
/** Size of a tree's memory in words. */
export const treeWords = 2 * treeNodes
const firstLeaf = treeNodes - treeLeaves
/** The memory of all empty trees. Never written. */
const zeros = new Int32Array(treeWords)

export class HashTree {
  #words: Int32Array

  /**
   * Uses memory of `treeWords` words, all 0 for an empty tree. Without it the tree allocates its
   * own at the first `add`.
   */
  constructor(words: Int32Array = zeros) {
    assert(words.length === treeWords, 'A tree must fit its buffer')
    this.#words = words
  }

  /** Memory that belongs to this tree alone. */
  get bytes(): number {
    return this.#words === zeros ? 0 : this.#words.byteLength
  }

  /** Adds the hash of a key's dots to its leaf. */
  add(leaf: number, low: number, high: number): void {
    if (this.#words === zeros) this.#words = new Int32Array(treeWords)
    for (let node = firstLeaf + leaf; ; node = parentOf(node)) {
      this.#words[2 * node] = (this.#words[2 * node]! + low) | 0
      this.#words[2 * node + 1] = (this.#words[2 * node + 1]! + high) | 0
      if (node === 0) return
    }
  }

  /** Removes a hash that was added before. */
  remove(leaf: number, low: number, high: number): void {
    this.add(leaf, -low | 0, -high | 0)
  }

  /** Returns the low half of a node's hash. `high` returns the other half. */
  low(node: number): number {
    return this.#words[2 * node]!
  }

  high(node: number): number {
    return this.#words[2 * node + 1]!
  }

  /** Returns both halves of the root's hash. */
  root(): Int32Array {
    return this.#words.slice(0, 2)
  }

  /** Returns the hash halves of all children of these inner nodes, in order, to be sent for comparison. */
  children(nodes: readonly number[]): Int32Array {
    const halves = new Int32Array(2 * treeArity * nodes.length)
    for (const [index, node] of nodes.entries()) {
      const first = 2 * (treeArity * node + 1)
      halves.set(this.#words.subarray(first, first + 2 * treeArity), 2 * treeArity * index)
    }
    return halves
  }

  /** Whether both trees are equal. */
  equals(other: HashTree): boolean {
    const others = other.#words
    return this.#words === others || this.#words.every((word, index) => word === others[index])
  }
}

/** Whether a node is a leaf: below it there are only keys. */
export function isLeaf(node: number): boolean {
  return node >= firstLeaf
}

export function parentOf(node: number): number {
  return (node - 1) >>> 4
}

/** Returns the number of the leaf at this node. */
export function leafOfNode(node: number): number {
  assert(isLeaf(node) && node < treeNodes, 'The node must be a leaf')
  return node - firstLeaf
}
