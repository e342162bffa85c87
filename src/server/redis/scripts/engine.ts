/**
 * Runs one script after another in Lua 5.1, which `lua-redis-wasm` has compiled to WebAssembly. Lua has
 * a fixed amount of memory there, and no way out but the commands that its caller serves.
 *
 * After each script, that memory is set back to its state before the first. So nothing remains for the
 * next: no setting of `cjson`, no garbage, and no damage from a bug in the C code.
 */
import { type LuaEngine, load, type ReplyValue } from 'lua-redis-wasm'
import { Limits } from '../../../config.ts'
import type { Args } from '../../../redis/command.ts'
import { replyTooLarge } from '../../../redis/keyspace.ts'
import { Refusal, type Reply, type RespVersion, type TypedReply } from '../../../redis/reply.ts'
import { compileError, type Script } from './script.ts'
import { bootstrap, wrapper } from './wrapper.ts'

export type Evaluation = {
  readonly script: Script
  readonly keys: Args
  readonly args: Args
  /** The version of the reply. `compile` only checks the script, and replies with OK. */
  readonly mode: RespVersion | 'compile'
  /** Serves `redis.call` and `redis.pcall`. */
  readonly call: (args: Args) => Reply
}

/** Scripts use these to tell versions of Redis apart, or to choose a kind of replication. */
const redisProps = {
  REDIS_VERSION: { value: '7.2.4' },
  REDIS_VERSION_NUM: { value: 0x070204 },
  REPL_NONE: { value: 0 },
  REPL_AOF: { value: 1 },
  REPL_REPLICA: { value: 2 },
  REPL_SLAVE: { value: 2 },
  REPL_ALL: { value: 3 },
  replicate_commands: { returns: true },
  set_repl: { returns: null },
}
/** Time limits scripts (script-pool.ts). A script could catch the error of a limit on instructions. */
const limits = { maxFuel: 0x7fff_ffff }
const pageBytes = 65536
const bufferOf = (text: string): Buffer => Buffer.from(text, 'latin1')
const wrapperBytes = bufferOf(wrapper)

export class Engine {
  readonly #lua: LuaEngine
  readonly #memory: Uint8Array
  readonly #initial: Uint8Array
  #call: Evaluation['call'] | undefined
  /** The version in which the running script gets replies. */
  #version: RespVersion = 2

  static async load(): Promise<Engine> {
    return new Engine(await load({ profile: 'redis-7.2', redisProps, limits }))
  }

  private constructor(module: Awaited<ReturnType<typeof load>>) {
    const serve = (args: Buffer[]): ReplyValue =>
      luaValueOf(this.#call!(args.map((arg) => arg.toString('latin1'))), this.#version)
    this.#lua = module.create({
      redisCall: serve,
      redisPcall: serve,
      // The log of a node never has keys or values.
      log: () => {},
      onSetResp: (version) => {
        this.#version = version
      },
    })
    // The package does not publish its memory, so package.json names its exact version.
    this.#memory = (module as unknown as { readonly exports: { readonly HEAPU8: Uint8Array } }).exports.HEAPU8
    this.#initial = this.#memory.slice(0, usedBytesOf(this.#memory))
  }

  /** @throws if Lua has run out of memory or stack. The engine is then useless. */
  evaluate({ script, keys, args, mode, call }: Evaluation): Reply {
    this.#call = call
    this.#version = 2
    const seed = Math.floor(Math.random() * 0x7fff_ffff)
    const argv = [...[...args, script.body, String(seed), String(mode)].map(bufferOf), wrapperBytes]
    const result = this.#lua.evalWithArgs(bootstrap, keys.map(bufferOf), argv)
    this.#memory.set(this.#initial)
    this.#call = undefined
    if (Array.isArray(result)) return errorOf(script, result[0] as number, (result[1] as Buffer).toString('latin1'))
    if (!Buffer.isBuffer(result)) throw new Error('The wrapper of the script has failed')
    if (result.length > Limits.redisReplyBytesMax) return replyTooLarge
    if (result[0] === 0x2d) return new Refusal(result.toString('latin1', 1, result.length - 2))
    // A small buffer is a view of a pool, which would be copied whole to the other thread.
    return { type: 'encoded', bytes: new Uint8Array(result) }
  }
}

/** Returns the end of the last page that is not all zeros. The allocator assumes nothing about later ones. */
function usedBytesOf(memory: Uint8Array): number {
  const zeros = Buffer.alloc(pageBytes)
  let end = memory.length
  while (zeros.equals(memory.subarray(end - pageBytes, end))) end -= pageBytes
  return end
}

function errorOf({ sha, body }: Script, line: number, message: string): Refusal {
  if (line < 0) return compileError(message)
  // A tail call is usually the last statement.
  const where = `user_script:${line || body.trimEnd().split('\n').length}`
  const text = message.replace(
    /^ERR .*__RLUA_E__:global-read:(.*)$/s,
    (_, name) => `ERR ${where}: Script attempted to access nonexistent global variable '${name}'`,
  )
  return new Refusal(`${text} script: ${sha}, on @${where}.`)
}

function luaValueOf(reply: Reply, version: RespVersion): ReplyValue {
  if (typeof reply === 'string') return bufferOf(reply)
  if (reply === null || typeof reply !== 'object') return reply
  if (reply instanceof Uint8Array) return Buffer.from(reply.buffer, reply.byteOffset, reply.length)
  return 'type' in reply ? luaValueOfTyped(reply, version) : reply.map((item) => luaValueOf(item, version))
}

function luaValueOfTyped(reply: TypedReply, version: RespVersion): ReplyValue {
  if (reply.type === 'error') return { err: bufferOf(reply.text) }
  if (reply.type === 'status') return { ok: bufferOf(reply.text) }
  if (reply.type === 'double' && version === 3) return { double: Number(reply.text) }
  if ('text' in reply) return bufferOf(reply.text)
  if (!('items' in reply)) return null
  const items = reply.items.map((item) => luaValueOf(item, version))
  if (version === 2) return items
  if (reply.type === 'set') return { set: items }
  const pairs = Array.from({ length: items.length / 2 }, (_, at): [ReplyValue, ReplyValue] => [
    items[2 * at]!,
    items[2 * at + 1]!,
  ])
  return reply.type === 'map' ? { map: pairs } : pairs
}
