import { useLayoutEffect, useReducer } from 'preact/hooks'

/** A value that several components show. */
export class Shared<Value> {
  #value: Value
  readonly #listeners = new Set<() => void>()

  constructor(value: Value) {
    this.#value = value
  }

  get value(): Value {
    return this.#value
  }

  set(value: Value): void {
    this.#value = value
    for (const listener of this.#listeners) listener()
  }

  /** Calls `listener` after each change. Returns a function that ends this. */
  subscribe(listener: () => void): () => void {
    this.#listeners.add(listener)
    return () => void this.#listeners.delete(listener)
  }
}

/** Returns the value, and renders the component again when it changes. */
export function useShared<Value>(shared: Shared<Value>): Value {
  const [, render] = useReducer<number, void>((count) => count + 1, 0)
  useLayoutEffect(() => shared.subscribe(render), [shared])
  return shared.value
}
