/**
 * Records what clients may rely on, if each key has one writer. After a crash, a read must return
 * the last acknowledged write, or a later write whose outcome is unknown. Later reads must agree
 * with it. For concurrent writers, see test/sim/cluster/checkers/history.ts.
 *
 * `undefined` is the value of a deleted key. Clocks are read before and after a request, so times
 * are intervals. A value that expires during a read may be present or absent.
 */

export type Interval = { readonly fromMs: number; readonly toMs: number }

/** One possible state of a key. */
type Candidate<Value> = { readonly value: Value | undefined; readonly expiry: Interval }

const never: Interval = { fromMs: Infinity, toMs: Infinity }
const absent = { value: undefined, expiry: never }

const describe = (value: unknown): string => (value === undefined ? 'nothing' : `"${String(value).slice(0, 40)}"`)

export class Witness<Key = string, Value = string> {
  #candidates = new Map<Key, readonly Candidate<Value>[]>()
  acknowledgedWrites = 0
  unknownWrites = 0

  /** Returns a copy of this witness, for a copy of the data. */
  copy(): Witness<Key, Value> {
    const copy = new Witness<Key, Value>()
    copy.#candidates = new Map(this.#candidates)
    return copy
  }

  get keys(): IterableIterator<Key> {
    return this.#candidates.keys()
  }

  /** Records an acknowledged write. Reads must no longer return earlier values of the key. */
  acknowledged(key: Key, value: Value | undefined, expiry = never): void {
    this.acknowledgedWrites++
    this.#candidates.set(key, [{ value, expiry }])
  }

  /** Records a write that may or may not have taken effect. */
  unknown(key: Key, value: Value | undefined, expiry = never): void {
    this.unknownWrites++
    this.#candidates.set(key, [...this.#of(key), { value, expiry }])
  }

  /** Checks the result of a read. Returns the problem, or undefined if the value is right. */
  verify(key: Key, found: Value | undefined, read: Interval = { fromMs: 0, toMs: 0 }): string | undefined {
    const before = this.#of(key)
    const after = before.filter(({ value, expiry }) =>
      found === undefined
        ? value === undefined || read.toMs >= expiry.fromMs
        : value === found && read.fromMs <= expiry.toMs,
    )
    if (after.length > 0) return void this.#candidates.set(key, found === undefined ? [absent] : after)
    const expected = before.map(
      ({ value, expiry }) => describe(value) + (expiry === never ? '' : ` until ${expiry.toMs} (read at ${read.toMs})`),
    )
    return `${key} has ${describe(found)} instead of ${expected.join(' or ')}`
  }

  /** Yields the keys that must have a value at this time. */
  *surelyLive(atMs: number): Generator<Key> {
    for (const [key, candidates] of this.#candidates) {
      if (candidates.every(({ value, expiry }) => value !== undefined && expiry.fromMs > atMs)) yield key
    }
  }

  /** Returns whether a key may have a value at or after this time. */
  mayBeLive(key: Key, fromMs: number): boolean {
    return this.#of(key).some(({ value, expiry }) => value !== undefined && expiry.toMs >= fromMs)
  }

  #of(key: Key): readonly Candidate<Value>[] {
    return this.#candidates.get(key) ?? [absent]
  }
}
