/**
 * Runs one script after another in a sandbox (sandbox.ts), and converts between Lua's values and
 * replies. Nothing that comes from the sandbox is trusted.
 */
import type { ReplyValue } from 'lua-redis-wasm'
import { RedisLimits } from '../../../config.ts'
import type { Args } from '../../../model/redis/command.ts'
import { replyTooLarge } from '../../../model/redis/keyspace.ts'
import { isError, Refusal, type Reply, type RespVersion, type TypedReply } from '../../../model/redis/reply.ts'
import { Sandbox } from './sandbox.ts'
import { compileError, quoted, type Script } from './script.ts'
import { scriptReplyOf } from './script-reply.ts'
import type { JobReply } from './task.ts'
import { bootstrap, wrapper } from './wrapper.ts'

export type Evaluation = {
  readonly script: Script
  readonly keys: Args
  readonly args: Args
  /** The version of the reply. `compile` only checks the script, and replies with OK. */
  readonly mode: RespVersion | 'compile'
  /** For `math.random`. It has 48 bits. */
  readonly seed: number
  /** Serves `redis.call` and `redis.pcall`. */
  readonly call: (args: Args) => Reply
}

const bufferOf = (text: string): Buffer => Buffer.from(text, 'latin1')
/** After this many runs of scripts that it had to compile, an engine forgets the compiled ones. */
const missesMax = 1024

/** An engine must serve only one user in one bucket, because its memory may keep data of earlier scripts. */
export class Engine {
  readonly #sandbox = new Sandbox(wrapper)
  /** By SHA-1. The sandbox refuses a script that is invalid, or that does not fit into its snapshot. */
  readonly #scripts = new Map<string, 'seen' | 'compiled' | 'refused'>()
  #misses = 0

  /** The largest heap that any script has used. That memory stays resident. */
  get heapBytes(): number {
    return this.#sandbox.heapBytes
  }

  /** @throws what `call` throws, or an error if Lua has run out of memory or stack */
  evaluate({ script, keys, args, mode, seed, call }: Evaluation): JobReply {
    let version: RespVersion = 2
    let failed: { readonly args: Args; readonly text: string } | undefined
    // wrapper.ts takes the last three arguments off again, before the script sees ARGV.
    const argv = [...args, this.#isCompiled(script) ? '' : script.body, script.sha, String(mode)]
    const host = {
      call(args: Args): ReplyValue {
        const reply = call(args)
        if (isError(reply)) failed = { args, text: reply.text }
        return luaValueOf(reply, version)
      },
      onSetResp(wanted: number): void {
        version = wanted === 3 ? 3 : 2
      },
    }
    return this.#sandbox.run(bootstrap, keys, argv, seed, host, (returned, result, heap) => {
      if (returned.length > RedisLimits.replyBytesMax) return replyTooLarge
      // The wrapper reports an error as `!LINE MESSAGE`. If the message is that of the latest failed
      // command, that command has ended the script, and the reply names it.
      const [, line, message = ''] = /^!(-?\d+) (.*)$/s.exec(returned) ?? []
      if (line !== undefined) return errorOf(script, Number(line), message, message === failed?.text ? failed.args : [])
      const text = scriptReplyOf(heap, result, { client: mode === 3 ? 3 : 2, script: version })
      if (text === undefined) return replyTooLarge
      return text[0] === '-' ? new Refusal(text.slice(1, -2)) : text
    })
  }

  /** Compiles a script into the sandbox's snapshot at its second run. Returns whether it is there. */
  #isCompiled({ sha, body }: Script): boolean {
    const scripts = this.#scripts
    const state = scripts.get(sha)
    if (state === 'compiled') return true
    if (++this.#misses === missesMax) {
      this.#misses = 0
      scripts.clear()
      this.#sandbox.forget()
    }
    scripts.set(sha, state === undefined ? 'seen' : 'refused')
    if (state !== 'seen' || !this.#sandbox.keep(bootstrap, [body, sha, 'keep'])) return false
    scripts.set(sha, 'compiled')
    return true
  }
}

/**
 * Returns the reply for a script that has failed. The last parameter is the command whose error
 * ended the script, or empty.
 */
function errorOf({ sha, body }: Script, line: number, message: string, [name, key]: Args): Refusal {
  // The wrapper reports the line -1 for a script that does not compile.
  if (line < 0) return compileError(message)
  // The line is unknown after a tail call. Use the last line, where a tail call usually is.
  const where = `user_script:${line || body.trimEnd().split('\n').length}`
  // `lua-redis-wasm` reports the read of an undefined global with a marker. Replace it with the
  // text of Redis.
  const text = message.replace(
    /^ERR .*__RLUA_E__:global-read:(.*)$/s,
    (_, name) => `ERR ${where}: Script attempted to access nonexistent global variable '${name}'`,
  )
  const command = name === undefined ? '' : ` The command was ${quoted(key === undefined ? name : `${name} ${key}`)}.`
  return new Refusal(`${text} script: ${sha}, on @${where}.${command}`)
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
