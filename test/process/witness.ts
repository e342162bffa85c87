/**
 * Records what a set of clients may rely on. For each key, it stores the last acknowledged value,
 * and the values of later writes without a response. Each key has one client, so its writes are
 * ordered. After a crash, a read must return the acknowledged value or one of the later ones. The
 * value that it returns must stay from then on.
 */

/** A value, or undefined for a key without one. */
export type Held = string | undefined

const abbreviate = (value: Held): string => (value === undefined ? 'nothing' : `"${value.slice(0, 40)}"`)

type KeyState = { acknowledged: Held; possible: Held[] }

export class Witness {
  readonly #keys = new Map<string, KeyState>()
  /** Writes that were acknowledged. */
  acknowledgedWrites = 0
  /** Writes with an unknown outcome. */
  unknownWrites = 0

  /** Returns a copy of this witness, for a copy of the data. */
  copy(): Witness {
    const copy = new Witness()
    for (const [key, { acknowledged, possible }] of this.#keys) {
      copy.#keys.set(key, { acknowledged, possible: [...possible] })
    }
    return copy
  }

  get keys(): IterableIterator<string> {
    return this.#keys.keys()
  }

  /** Records an acknowledged write. Reads must no longer return earlier values of the key. */
  acknowledged(key: string, value: Held): void {
    this.acknowledgedWrites++
    this.#keys.set(key, { acknowledged: value, possible: [] })
  }

  /** Records a write that may or may not have taken effect. */
  unknown(key: string, value: Held): void {
    this.unknownWrites++
    this.#state(key).possible.push(value)
  }

  /** Checks the result of a read. Returns the problem, or undefined if the value is right. */
  judge(key: string, shown: Held): string | undefined {
    const state = this.#state(key)
    if (shown !== state.acknowledged && !state.possible.includes(shown)) {
      const expected = [state.acknowledged, ...state.possible].map(abbreviate).join(' or ')
      return `${key} shows ${abbreviate(shown)} instead of ${expected}`
    }
    this.#keys.set(key, { acknowledged: shown, possible: [] })
    return undefined
  }

  #state(key: string): KeyState {
    let state = this.#keys.get(key)
    if (state === undefined) {
      state = { acknowledged: undefined, possible: [] }
      this.#keys.set(key, state)
    }
    return state
  }
}
