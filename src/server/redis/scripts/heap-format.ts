/**
 * Reads and writes the data structures of Lua 5.1 in the memory of a sandbox. These are their
 * layouts on wasm32, with the offset of each field that is used:
 *
 *   value      0 f64 or u32 address | 8 u32 type                                     16 bytes
 *   string     4 u8 type | 12 u32 length | 16 bytes
 *   function   4 u8 type | 6 u8 is in C | 16 u32 index in the table of C functions
 *   table      4 u8 type | 8 u32 read-only | 12 u8 log2 of the nodes | 20 u32 address of the array |
 *              24 u32 address of the nodes | 36 u32 length of the array
 *   node       0 value | 16 key                                                      32 bytes
 *   thread     8 u32 top of the stack | 12 u32 first argument | 20 u32 address of the current call
 *   call       0 u32 first argument
 *
 * The memory is untrusted. An address beyond it throws a RangeError, which stops the script.
 */

export const LuaType = { nil: 0, boolean: 1, pointer: 2, number: 3, string: 4, table: 5, function: 6 } as const

/** A value that is no number and not nil. The address of a boolean is 0 or 1. */
export type Reference = { readonly type: number; readonly address: number }
export type LuaValue = undefined | number | Reference

export const valueBytes = 16
const nodeBytes = 32

export const isOfType = (value: LuaValue, type: number): value is Reference =>
  typeof value === 'object' && value.type === type

export class Heap {
  readonly #bytes: Buffer
  readonly #view: DataView

  constructor(memory: ArrayBuffer) {
    this.#bytes = Buffer.from(memory)
    this.#view = new DataView(memory)
  }

  valueAt(at: number): LuaValue {
    const type = this.#u32(at + 8)
    if (type === LuaType.number) return this.#view.getFloat64(at, true)
    return type === LuaType.nil ? undefined : { type, address: this.#u32(at) }
  }

  setValueAt(at: number, value: LuaValue): void {
    if (typeof value === 'number') this.#view.setFloat64(at, value, true)
    else this.#setU32(at, value?.address ?? 0)
    this.#setU32(at + 8, typeof value === 'number' ? LuaType.number : (value?.type ?? LuaType.nil))
  }

  /** Returns a view of the bytes of a string. */
  bytesOf(string: LuaValue): Buffer {
    const at = this.#addressOf(string, LuaType.string)
    return this.#bytes.subarray(at + 16, at + 16 + this.#u32(at + 12))
  }

  /** Returns a string with one character per byte. */
  textOf(string: LuaValue): string {
    const at = this.#addressOf(string, LuaType.string)
    return this.#bytes.toString('latin1', at + 16, at + 16 + this.#u32(at + 12))
  }

  /** Returns the index of a function in WebAssembly's table of C functions. */
  indexOf(cFunction: LuaValue): number {
    const at = this.#addressOf(cFunction, LuaType.function)
    return this.#view.getUint8(at + 6) === 1 ? this.#u32(at + 16) : unexpectedLayout()
  }

  /** Calls `visit` for each entry of a table, in the order of `pairs`. */
  forEach(table: LuaValue, visit: (key: number | Reference, value: number | Reference) => void): void {
    const at = this.#addressOf(table, LuaType.table)
    const [array, length] = [this.#u32(at + 20), this.#u32(at + 36)]
    for (let index = 0; index < length; index++) {
      const value = this.valueAt(array + index * valueBytes)
      if (value !== undefined) visit(index + 1, value)
    }
    const nodes = this.#u32(at + 24)
    const end = nodes + nodeBytes * 2 ** this.#view.getUint8(at + 12)
    for (let node = nodes; node < end; node += nodeBytes) {
      const value = this.valueAt(node)
      if (value !== undefined) visit(this.valueAt(node + valueBytes)!, value)
    }
  }

  /** Returns the value at a path of names, such as `string.format`. */
  find(table: LuaValue, path: string): LuaValue {
    let found = table
    for (const name of path.split('.')) {
      const parent = found
      found = undefined
      this.forEach(parent, (key, value) => {
        if (isOfType(key, LuaType.string) && this.textOf(key) === name) found = value
      })
    }
    return found
  }

  /** Locks a table that is unlocked, or the reverse. */
  setReadOnly(table: LuaValue, isReadOnly: boolean): void {
    const at = this.#addressOf(table, LuaType.table) + 8
    if (this.#u32(at) !== Number(!isReadOnly)) unexpectedLayout()
    this.#setU32(at, Number(isReadOnly))
  }

  /** Returns the address of the first argument of the C function that a thread runs. */
  baseOf(thread: number): number {
    return this.#u32(this.#u32(thread + 20))
  }

  /** Returns the address behind the last value on the stack of a thread. */
  topOf(thread: number): number {
    return this.#u32(thread + 8)
  }

  /** Sets the part of a thread's stack that a C function takes for its arguments. */
  setArguments(thread: number, base: number, top: number): void {
    this.#setU32(thread + 12, base)
    this.#setU32(thread + 8, top)
  }

  #addressOf(value: LuaValue, type: number): number {
    return isOfType(value, type) && this.#view.getUint8(value.address + 4) === type ? value.address : unexpectedLayout()
  }

  #u32(at: number): number {
    return this.#view.getUint32(at, true)
  }

  #setU32(at: number, value: number): void {
    this.#view.setUint32(at, value, true)
  }
}

export function unexpectedLayout(): never {
  throw new Error('The Lua engine has an unexpected layout; install the version of lua-redis-wasm that Sunwise names')
}
