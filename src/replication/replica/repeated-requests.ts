/**
 * Detects forwarded requests that arrive twice. Otherwise a request could be applied the first time
 * and refused the second time, and its sender would learn that nothing was done. Remembers a fixed
 * number of recent requests.
 */

const requestsMax = 8192
const sendersMax = 4096

export class RepeatedRequests {
  readonly #latest = new RecentIds(requestsMax)
  /** A number for each sender. */
  readonly #senders = new Map<string, number>()
  #lastSender = 0

  /** Returns whether the request came before, and remembers it. `requestId` has 32 bits. */
  isRepeated(from: string, requestId: number): boolean {
    return !this.#latest.add(this.#numberOf(from) * 0x1_0000_0000 + requestId)
  }

  /**
   * Returns the number of a node. If the table is full, it is cleared, and all nodes get new
   * numbers. That happens too rarely for a duplicate to slip through in practice.
   */
  #numberOf(node: string): number {
    const known = this.#senders.get(node)
    if (known !== undefined) return known
    if (this.#senders.size >= sendersMax) this.#senders.clear()
    const number = this.#lastSender++
    this.#senders.set(node, number)
    return number
  }
}

/**
 * A fixed-size set of recent ids. A ring buffer keeps their order, because
 * finding the oldest entry of a `Set` scans all entries deleted before it.
 */
export class RecentIds {
  readonly #inOrder: Float64Array
  readonly #known = new Set<number>()
  #count = 0

  constructor(size: number) {
    this.#inOrder = new Float64Array(size)
  }

  /** Returns false if the id is already present. */
  add(id: number): boolean {
    if (this.#known.has(id)) return false
    const position = this.#count++ % this.#inOrder.length
    if (this.#count > this.#inOrder.length) this.#known.delete(this.#inOrder[position]!)
    this.#inOrder[position] = id
    this.#known.add(id)
    return true
  }
}
