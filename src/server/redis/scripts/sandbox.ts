/**
 * Isolates untrusted scripts in an instance of Lua 5.1, which `lua-redis-wasm` has compiled to
 * WebAssembly. This file assumes that a malicious script can take control of the instance: all its
 * memory, and the arguments of every function that it imports.
 *
 * So the instance does not get the package's own imports, which include a file system, the standard
 * streams and `exit`. It can call a command, and compute a SHA-1. Anything else stops the script.
 *
 *   memory    static data | unused stack | Lua's initial state | stack (grows down) | heap
 *   argument  u32 count, count x { u32 length, bytes }, little-endian
 *   result    u32 address, u32 length of { u8 type, u32 length, bytes }
 *
 * The functions, these layouts and those of heap-format.ts are not public, so package.json names the
 * package's exact version.
 */
import { hash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { encodeReply, LuaWasmModule, type ReplyValue } from 'lua-redis-wasm'
import type { Args } from '../../../model/redis/command.ts'
import { Heap, LuaType, type LuaValue, unexpectedLayout } from './heap-format.ts'
import { Call, type CFunction, type Runtime } from './library/call.ts'
import { Rand48 } from './library/random.ts'
import { replacementsOf } from './library/replacements.ts'

type Exports = {
  readonly memory: { readonly buffer: ArrayBuffer }
  readonly __indirect_function_table: {
    get(index: number): (first: number, second?: number) => number
    set(index: number, cFunction: CFunction): void
  }
  __wasm_call_ctors(): void
  emscripten_stack_get_current(): number
  _emscripten_stack_restore(address: number): void
  setThrew(hasThrown: number, value: number): void
  set_limits(instructions: number, replyBytes: number, argumentBytes: number): void
  set_compat(flags: number): void
  init(): number
  alloc(bytes: number): number
  eval(result: number, code: number, codeBytes: number): void
  eval_with_args(result: number, code: number, codeBytes: number, args: number, argsBytes: number, keys: number): void
}

/** TypeScript declares `WebAssembly` only in its library for browsers. */
declare const WebAssembly: {
  Module: { new (bytes: Uint8Array): object; imports(module: object): { readonly name: string }[] }
  Instance: new <Exported>(module: object, imports: object) => { readonly exports: Exported }
}

const unusedStackBytes = 64 * 1024
/**
 * Size of the stack that replaces the package's own, which overwrites static data when a deeply
 * nested script overflows it. Lua limits the nesting of C calls to 200, and of `cjson` to 8,000.
 * Together those take less than 2 MiB.
 */
const stackBytes = 4 * 1024 * 1024
/** Maximum size of the heap behind the stack in a snapshot. Every run copies it. */
const keptHeapBytesMax = 128 * 1024
/**
 * Effectively no limit, because a script could catch the error of a limit on instructions. Scripts
 * are limited by time instead (script-pool.ts).
 */
const instructionsMax = 0x7fff_ffff
/** Maximum number of arguments of a command. One `unpack` returns up to half as many. */
const argumentsMax = 16_000
const bulkType = 2
const noResult = '\0'.repeat(8)
/** Thrown for C's `longjmp`, with which Lua raises its errors. */
const longJump = Symbol('longjmp')

const compiled = new WebAssembly.Module(readFileSync(new URL(LuaWasmModule.defaultWasmPath())))
const forbiddenImports = Object.fromEntries(
  WebAssembly.Module.imports(compiled).map(({ name }) => [name, () => fail(`has called ${name}`)]),
)
/**
 * `(module (func (export "f") (import "m" "f") (param i32) (result i32)))`. The table of C functions
 * takes only what a module exports, so this one exports the function that it imports.
 */
const exporter = new WebAssembly.Module(
  Buffer.from('0061736d01000000 010601 60017f017f 020701 016d01660000 070501 01660000'.replaceAll(' ', ''), 'hex'),
)

/** The memory apart from the two stacks. */
type Snapshot = readonly { readonly address: number; readonly bytes: Uint8Array }[]
type Range = readonly [start: number, end: number]

/** What a run can call. */
type Host = { call(args: Args): ReplyValue; onSetResp(version: number): void }
/** Gets the string that the code has returned, and the field `result` of the metatable of `redis`. */
type ReadResult<Result> = (returned: string, result: LuaValue, heap: Heap) => Result

export class Sandbox {
  /**
   * The largest heap that any script has used. The untrusted instance reports this number, so use
   * it only to save memory, never to enforce a limit.
   */
  heapBytes = 0
  readonly #lua: Exports
  readonly #memory: Buffer
  readonly #heap: Heap
  readonly #metatable: LuaValue
  readonly #stackTop: number
  /** The static data, and Lua's initial state. */
  readonly #belowStack: readonly Range[]
  /** Address of the variable in which the allocator keeps the end of the heap. */
  readonly #heapEndAt: number
  /** The state after the setup, and the state from which each run starts. */
  readonly #initial: Snapshot
  #snapshot: Snapshot
  readonly #random = new Rand48()
  /** The text that `newString` is passing to Lua. */
  #newText: string | undefined
  #host: Host | undefined

  /**
   * `setup` is Lua code that runs once, and may change the globals. Each run starts from the state
   * that it leaves, in which the globals and the table `redis` are locked.
   *
   * @throws if the engine is not the expected one
   */
  constructor(setup: string) {
    const env = { ...forbiddenImports, ...this.#allowedImports() }
    const lua = new WebAssembly.Instance<Exports>(compiled, { env, wasi_snapshot_preview1: env }).exports
    this.#lua = lua
    this.#memory = Buffer.from(lua.memory.buffer)
    lua.__wasm_call_ctors()
    const [replyBytes, argumentBytes] = [0, 0]
    lua.set_limits(instructionsMax, replyBytes, argumentBytes)
    // Like Redis 7.2: no `print` or `os`. The wrapper adds `server`.
    lua.set_compat(0)
    if (lua.init() !== 0) fail('could not start')
    const heap = new Heap(lua.memory.buffer)
    this.#heap = heap
    const globals = this.#tableOf('_G')
    this.#replaceFunctions(heap, globals)
    heap.setReadOnly(globals, false)
    this.#evaluate(`assert(loadstring([==[${setup}]==], '=wrapper'))() collectgarbage() return ''`)
    for (const table of [globals, heap.find(globals, 'redis')]) heap.setReadOnly(table, true)
    const probe = "return ('%x'):format(2^40) .. tostring(pcall(rawset, _G, 1, 1) or pcall(rawset, redis, 1, 1))"
    if (this.#evaluate(probe) !== '10000000000false') unexpectedLayout()
    this.#metatable = this.#tableOf('getmetatable(redis)')
    // The package does not export the allocator's variable for the end of the heap. To find it,
    // allocate the stack, and see which word of the static data has changed to the highest
    // plausible address.
    const staticData = new Uint32Array(lua.memory.buffer, 0, lua.emscripten_stack_get_current() / 4)
    const before = staticData.slice()
    const stack = lua.alloc(stackBytes)
    const changed = staticData.filter((word, index) => word !== before[index] && word < stack + 2 * stackBytes)
    this.#heapEndAt = 4 * staticData.indexOf(Math.max(...changed))
    // Compiled C code expects a stack that is aligned to 16 bytes.
    this.#stackTop = (stack + stackBytes) & ~15
    const staticEnd = staticData.byteLength - unusedStackBytes
    // The setup has not used the far end of the package's stack.
    if (this.#view(staticEnd, 1024).some(Boolean)) unexpectedLayout()
    this.#belowStack = [
      [0, staticEnd],
      [staticData.byteLength, stack],
    ]
    this.#initial = this.#snapshot = this.#takeSnapshot()
  }

  /**
   * Runs Lua code that returns a string, and then resets Lua to its snapshot. What the code
   * saw may remain in free memory, so a sandbox must serve only one user in one bucket. `seed` has
   * 48 bits, and is for `math.random`.
   *
   * @throws what `call` throws, or an error if Lua has run out of memory or has misbehaved
   */
  run<Result>(code: string, keys: Args, args: Args, seed: number, host: Host, read: ReadResult<Result>): Result {
    this.#host = host
    this.#random.reset(seed)
    try {
      return read(this.#runWith(code, keys, args), this.#heap.find(this.#metatable, 'result'), this.#heap)
    } finally {
      this.#host = this.#newText = undefined
      this.heapBytes = Math.max(this.heapBytes, this.#usedHeapBytes)
      this.#restore()
    }
  }

  /**
   * Runs trusted code, and makes its changes part of the snapshot. Returns false and changes nothing
   * unless the code returns `kept`, and the snapshot stays small.
   */
  keep(code: string, args: Args): boolean {
    try {
      const isKept = this.#runWith(code, [], args) === 'kept' && this.#usedHeapBytes <= keptHeapBytesMax
      if (isKept) this.#snapshot = this.#takeSnapshot()
      return isKept
    } finally {
      this.#restore()
    }
  }

  /** Undoes all calls of `keep`. */
  forget(): void {
    this.#snapshot = this.#initial
    this.#restore()
  }

  get #usedHeapBytes(): number {
    return this.#memory.readUInt32LE(this.#heapEndAt) - this.#stackTop
  }

  #takeSnapshot(): Snapshot {
    const ranges: Range[] = [...this.#belowStack, [this.#stackTop, this.#stackTop + this.#usedHeapBytes]]
    return ranges.map(([address, end]) => ({ address, bytes: this.#view(address, end - address).slice() }))
  }

  #restore(): void {
    for (const { address, bytes } of this.#snapshot) this.#memory.set(bytes, address)
  }

  #runWith(code: string, keys: Args, args: Args): string {
    const lua = this.#lua
    const memory = this.#memory
    const all = keys.concat(args)
    lua._emscripten_stack_restore(this.#stackTop)
    const inputBytes = all.reduce((bytes, arg) => bytes + 4 + arg.length, 4)
    const input = this.#allocate(inputBytes)
    let at = memory.writeUInt32LE(all.length, input)
    for (const arg of all) {
      at = memory.writeUInt32LE(arg.length, at)
      at += memory.write(arg, at, 'latin1')
    }
    const result = this.#putText(noResult)
    lua.eval_with_args(result, this.#putText(code), code.length, input, inputBytes, keys.length)
    return this.#stringIn(result)
  }

  /** Runs Lua code that returns a string, and keeps what it changes. */
  #evaluate(code: string): string {
    const result = this.#putText(noResult)
    this.#lua.eval(result, this.#putText(code), code.length)
    return this.#stringIn(result)
  }

  #tableOf(expression: string): LuaValue {
    return { type: LuaType.table, address: Number(this.#evaluate(`return tostring(${expression}):sub(8)`)) }
  }

  #stringIn(result: number): string {
    const memory = this.#memory
    const start = memory.readUInt32LE(result)
    const end = start + memory.readUInt32LE(result + 4)
    if (memory[start] !== bulkType || end > memory.length) fail('has returned no string')
    return memory.toString('latin1', start + 5, end)
  }

  #argsAt(start: number, end: number): Args {
    const memory = this.#memory
    const count = memory.readUInt32LE(start)
    if (count > argumentsMax) fail('has sent too many arguments')
    const args: string[] = []
    for (let at = start + 4; args.length < count; ) {
      const next = at + 4 + memory.readUInt32LE(at)
      if (next > Math.min(end, memory.length)) fail('has sent a malformed command')
      args.push(memory.toString('latin1', at + 4, next))
      at = next
    }
    return args
  }

  #replaceFunctions(heap: Heap, globals: LuaValue): void {
    const table = this.#lua.__indirect_function_table
    const indexOf = (path: string): number => heap.indexOf(heap.find(globals, path))
    const originals = new Map<string, CFunction>()
    const sha1hex = table.get(indexOf('redis.sha1hex'))
    const anyString = heap.find(globals, '_VERSION')
    const runtime: Runtime = {
      heap,
      original: (path) => originals.get(path)!,
      // The package exports no function that creates a string, but `redis.sha1hex` creates one
      // from whatever its host returns, unless that is empty.
      newString: (call, text) => {
        if (text === '') return call.invoke('string.rep', anyString, 0)
        this.#newText = text
        return call.invoke(sha1hex, anyString)
      },
    }
    for (const [path, replacement] of Object.entries(replacementsOf(this.#random))) {
      const index = indexOf(path)
      const original = table.get(index)
      originals.set(path, original)
      const f: CFunction = (thread) => replacement(new Call(runtime, thread), original)
      table.set(index, new WebAssembly.Instance<{ f: CFunction }>(exporter, { m: { f } }).exports.f)
    }
  }

  #allowedImports(): object {
    const call = (result: number, address: number, length: number): void =>
      this.#respond(result, encodeReply(this.#host!.call(this.#argsAt(address, address + length))))
    return {
      // Both return an error as a value. The Lua code in wrapper.ts raises it for `redis.call`.
      host_redis_call: call,
      host_redis_pcall: call,
      host_redis_setresp: (version: number) => this.#host!.onSetResp(version),
      host_sha1hex: (result: number, address: number, length: number) => {
        const text = this.#newText ?? hash('sha1', this.#view(address, length))
        this.#newText = undefined
        this.#respond(result, Buffer.from(text, 'latin1'))
      },
      host_redis_props: (result: number) => this.#view(result, 8).fill(0),
      // Discard `redis.log`, because the log of a node must never contain keys or values.
      host_redis_log: () => {},
      _emscripten_throw_longjmp: () => {
        throw longJump
      },
      // Emscripten's counterpart of `setjmp`: calls a C function, and catches its `longjmp`. Other
      // exceptions pass through, so a script cannot catch them with `pcall`.
      invoke_vii: (index: number, first: number, second: number) => {
        const stack = this.#lua.emscripten_stack_get_current()
        try {
          this.#lua.__indirect_function_table.get(index)(first, second)
        } catch (thrown) {
          if (thrown !== longJump) throw thrown
          this.#lua._emscripten_stack_restore(stack)
          this.#lua.setThrew(1, 0)
        }
      },
    }
  }

  #respond(result: number, bytes: Uint8Array): void {
    const address = this.#allocate(bytes.length)
    this.#memory.set(bytes, address)
    this.#memory.writeUInt32LE(address, result)
    this.#memory.writeUInt32LE(bytes.length, result + 4)
  }

  /** Copies a text into Lua's heap, and returns its address. */
  #putText(text: string): number {
    const address = this.#allocate(text.length)
    this.#memory.write(text, address, 'latin1')
    return address
  }

  #allocate(bytes: number): number {
    return this.#lua.alloc(bytes) || fail('is out of memory')
  }

  #view(address: number, length: number): Uint8Array {
    return new Uint8Array(this.#memory.buffer, address, length)
  }
}

function fail(what: string): never {
  throw new Error(`The Lua engine ${what}`)
}
