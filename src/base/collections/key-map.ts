/**
 * A map whose keys are bytes. A `Map` needs them as text, and V8 internalizes each new string that
 * it looks up. That costs far more than to compare a few keys, so only further keys use one.
 */
import { isSameBytes, keyText } from '../bytes.ts'

const comparedKeysMax = 8

export class KeyMap<Value> {
  /** In the order in which they were added. */
  readonly values: Value[] = []
  readonly #firstKeys: Uint8Array[] = []
  #further: Map<string, Value> | undefined

  get(key: Uint8Array): Value | undefined {
    const keys = this.#firstKeys
    for (let index = 0; index < keys.length; index++)
      if (keys[index] === key || isSameBytes(keys[index]!, key)) return this.values[index]
    return this.#further?.get(keyText(key))
  }

  /** Adds a key that the map does not have. Its bytes must not change afterwards. */
  add(key: Uint8Array, value: Value): void {
    if (this.values.push(value) <= comparedKeysMax) this.#firstKeys.push(key)
    else {
      this.#further ??= new Map()
      this.#further.set(keyText(key), value)
    }
  }
}
