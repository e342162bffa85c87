/** The rows of the catalog in memory, in key order. Keys are ASCII, so strings sort like their bytes. */
export class CatalogRows {
  readonly #values = new Map<string, Buffer>()
  readonly #keys: string[] = []

  get(key: string): Buffer | undefined {
    return this.#values.get(key)
  }

  /** Returns the keys that start with `prefix`, in order. */
  keysWith(prefix: string): string[] {
    const first = this.#indexOf(prefix)
    let end = first
    while (this.#keys[end]?.startsWith(prefix) === true) end++
    return this.#keys.slice(first, end)
  }

  put(key: string, value: Buffer): void {
    if (!this.#values.has(key)) this.#keys.splice(this.#indexOf(key), 0, key)
    this.#values.set(key, value)
  }

  delete(key: string): void {
    if (this.#values.delete(key)) this.#keys.splice(this.#indexOf(key), 1)
  }

  /** Returns the index of the first key that is not less than `key`. */
  #indexOf(key: string): number {
    let [low, high] = [0, this.#keys.length]
    while (low < high) {
      const middle = (low + high) >>> 1
      if (this.#keys[middle]! < key) low = middle + 1
      else high = middle
    }
    return low
  }
}
