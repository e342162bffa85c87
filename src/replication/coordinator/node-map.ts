/**
 * A small map by node id, for the few nodes of one request. It searches two short arrays. Most
 * requests use only one or two entries, and creating a `Map` costs as much as the rest of the
 * request.
 */
const noNodes: string[] = []
const noValues: never[] = []

export class NodeMap<Value> {
  #nodes: string[] = noNodes
  #values: Value[] = noValues

  get size(): number {
    return this.#nodes.length
  }

  has(node: string): boolean {
    return this.#nodes.includes(node)
  }

  get(node: string): Value | undefined {
    const position = this.#nodes.indexOf(node)
    return position < 0 ? undefined : this.#values[position]
  }

  set(node: string, value: Value): void {
    const position = this.#nodes.indexOf(node)
    if (position >= 0) this.#values[position] = value
    else if (this.#nodes.length === 0) {
      this.#nodes = [node]
      this.#values = [value]
    } else {
      this.#nodes.push(node)
      this.#values.push(value)
    }
  }

  /** Returns false if the node has no entry. */
  delete(node: string): boolean {
    const position = this.#nodes.indexOf(node)
    if (position < 0) return false
    this.#nodes.splice(position, 1)
    this.#values.splice(position, 1)
    return true
  }

  copy(): NodeMap<Value> {
    const copy = new NodeMap<Value>()
    copy.#nodes = this.#nodes.slice()
    copy.#values = this.#values.slice()
    return copy
  }

  /** Returns a copy of the keys, in insertion order. */
  nodes(): readonly string[] {
    return this.#nodes.slice()
  }

  /** Returns a copy of the values, in the order of `nodes()`. */
  values(): readonly Value[] {
    return this.#values.slice()
  }
}
