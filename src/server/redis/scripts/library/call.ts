/** The stack of one call of a C function, as its replacement in TypeScript sees it. */
import { type Heap, isOfType, LuaType, type LuaValue, valueBytes } from '../heap-format.ts'

/** Takes the address of a Lua thread, and returns how many results it has left on its stack. */
export type CFunction = (thread: number) => number

/** Returns the number of its results, like the function that it replaces. */
export type CReplacement = (call: Call, original: CFunction) => number

/** What a replacement can use of its sandbox. */
export type Runtime = {
  readonly heap: Heap
  /** Returns the built-in implementation of a library function, such as `string.format`. */
  original(path: string): CFunction
  /** Creates a Lua string. It must be put on the stack before Lua allocates anything else. */
  newString(call: Call, text: string): LuaValue
}

export class Call {
  readonly heap: Heap
  readonly #runtime: Runtime
  readonly #thread: number

  constructor(runtime: Runtime, thread: number) {
    this.heap = runtime.heap
    this.#runtime = runtime
    this.#thread = thread
  }

  /** The number of values on the stack: the arguments, and after `run` also the results. */
  get size(): number {
    return (this.heap.topOf(this.#thread) - this.heap.baseOf(this.#thread)) / valueBytes
  }

  /** As in Lua, 1 is the first value, and -1 the last. */
  get(index: number): LuaValue {
    return index > this.size ? undefined : this.heap.valueAt(this.#addressOf(index))
  }

  set(index: number, value: LuaValue | string): void {
    // Creating a string may move the stack, so it comes first.
    const created = typeof value === 'string' ? this.#runtime.newString(this, value) : value
    this.heap.setValueAt(this.#addressOf(index), created)
  }

  /** Returns a value as a number, if it is one or a string that Lua converts to one. */
  numberAt(index: number): number | undefined {
    const value = this.get(index)
    const number = isOfType(value, LuaType.string) ? this.invoke('tonumber', value) : value
    return typeof number === 'number' ? number : undefined
  }

  /** Returns a string as C reads it, which is up to its first zero byte. */
  cStringAt(index: number): string {
    const value = this.get(index)
    const text = isOfType(value, LuaType.string) ? this.heap.textOf(value) : ''
    return text.includes('\0') ? text.slice(0, text.indexOf('\0')) : text
  }

  /** Runs a function on the arguments of this call. Its errors name the function and the line of the script. */
  run(original: CFunction): number {
    return original(this.#thread)
  }

  /** Runs a function on a few other arguments, and returns its first result. The stack stays as it is. */
  invoke(original: CFunction | string, ...args: readonly LuaValue[]): LuaValue {
    const { heap, size } = this
    const thread = this.#thread
    const first = heap.topOf(thread)
    for (const [index, arg] of args.entries()) heap.setValueAt(first + index * valueBytes, arg)
    heap.setArguments(thread, first, first + args.length * valueBytes)
    const result = this.get(-this.run(typeof original === 'string' ? this.#runtime.original(original) : original))
    this.resize(size)
    return result
  }

  /** Keeps only the first values of the stack. */
  resize(size: number): void {
    const base = this.heap.baseOf(this.#thread)
    this.heap.setArguments(this.#thread, base, base + size * valueBytes)
  }

  #addressOf(index: number): number {
    return index < 0
      ? this.heap.topOf(this.#thread) + index * valueBytes
      : this.heap.baseOf(this.#thread) + (index - 1) * valueBytes
  }
}
