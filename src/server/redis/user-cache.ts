/**
 * A cache with separate entries for each user, and one limit for all. At the limit, the user that
 * has the most bytes loses its oldest entry. So a user cannot displace the entries of a user with
 * fewer bytes.
 */

type Entries<Key, Value> = { bytes: number; readonly byKey: Map<Key, Value> }

export class UserCache<Key, Value> {
  readonly #bytesMax: number
  readonly #sizeOf: (value: Value) => number
  readonly #users = new Map<string, Entries<Key, Value>>()
  #bytes = 0

  constructor(bytesMax: number, sizeOf: (value: Value) => number) {
    this.#bytesMax = bytesMax
    this.#sizeOf = sizeOf
  }

  get(user: string, key: Key): Value | undefined {
    return this.#users.get(user)?.byKey.get(key)
  }

  /** Adds or replaces an entry, and makes it the newest of its user. */
  set(user: string, key: Key, value: Value): void {
    this.delete(user, key)
    const entries = this.#users.get(user) ?? { bytes: 0, byKey: new Map() }
    this.#users.set(user, entries)
    entries.byKey.set(key, value)
    entries.bytes += this.#sizeOf(value)
    this.#bytes += this.#sizeOf(value)
    while (this.#bytes > this.#bytesMax) {
      const [largest, { byKey }] = this.#users.entries().reduce((a, b) => (b[1].bytes > a[1].bytes ? b : a))
      this.delete(largest, byKey.keys().next().value!)
    }
  }

  delete(user: string, key: Key): void {
    const entries = this.#users.get(user)
    const value = entries?.byKey.get(key)
    if (entries === undefined || value === undefined) return
    entries.byKey.delete(key)
    entries.bytes -= this.#sizeOf(value)
    this.#bytes -= this.#sizeOf(value)
    if (entries.byKey.size === 0) this.#users.delete(user)
  }

  clear(user: string): void {
    this.#bytes -= this.#users.get(user)?.bytes ?? 0
    this.#users.delete(user)
  }
}
