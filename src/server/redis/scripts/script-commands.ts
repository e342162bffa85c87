/**
 * Checks and runs the commands that a script calls with `redis.call`: the data commands, and a few
 * that need no keys.
 */
import { RedisLimits } from '../../../config.ts'
import { type Args, hasArity, keysOf } from '../../../model/redis/command.ts'
import { dataCommands } from '../../../model/redis/data-commands.ts'
import type { Keyspace } from '../../../model/redis/keyspace.ts'
import { Refusal, type Reply, status } from '../../../model/redis/reply.ts'
import { quoted } from './script.ts'
import type { ScriptCall } from './task.ts'

const noName = new Refusal('ERR Please specify at least one argument for this redis lib call')
const noChannels = new Refusal("NOPERM The user executing the script can't publish: it is limited to buckets")
const tooManyMessages = new Refusal(`ERR a script may publish at most ${RedisLimits.scriptMessagesBytesMax} bytes`)
/** Counted for each message, so that the limit also bounds the number of empty messages. */
const messageOverheadBytes = 64

/**
 * Returns an error that names its command, because scripts often pass errors on to the client. The
 * texts begin as in Redis.
 */
const refusalOf = (text: string, [name]: Args): Refusal => new Refusal(`${text}: ${quoted(name!)}`)
const wrongArity = (args: Args): Refusal =>
  refusalOf('ERR Wrong number of args calling Redis command from script', args)
/** The error of a write command, for each kind of `ScriptCall.access`. */
const writeProblems = {
  write: undefined,
  compile: 'ERR The script is only being loaded, and cannot run this command',
  read: 'ERR Write commands are not allowed from read-only scripts',
  forbidden: "NOPERM The user executing the script lacks the role write, and can't run this command",
}

/** Thrown to abort a script that needs keys which were not read. The script then runs again with them. */
export class MissingKeys {
  readonly keys: readonly string[]

  constructor(keys: readonly string[]) {
    this.keys = keys
  }
}

export class ScriptCommands {
  readonly #keyspace: Keyspace
  readonly #copy: { has(key: string): boolean }
  readonly #script: ScriptCall
  readonly #messages: Args[]
  #messageBytes = 0

  /** `copy` has the keys that were read for the keyspace. PUBLISH adds itself to `messages`. */
  constructor(keyspace: Keyspace, copy: { has(key: string): boolean }, script: ScriptCall, messages: Args[]) {
    this.#keyspace = keyspace
    this.#copy = copy
    this.#script = script
    this.#messages = messages
  }

  /** @throws MissingKeys */
  call(args: Args): Reply {
    if (args.length === 0) return noName
    const name = args[0]!.toLowerCase()
    const command = dataCommands.get(name)
    if (command === undefined) return this.#callWithoutKeys(name, args)
    if (!hasArity(command, args)) return wrongArity(args)
    const refusal = command.role === 'write' ? this.#writeRefusal(args) : undefined
    if (refusal !== undefined) return refusal
    const missing = keysOf(command, args).filter((key) => !this.#copy.has(key))
    if (missing.length > 0) throw new MissingKeys(missing)
    return this.#keyspace.run(command, args)
  }

  #writeRefusal(args: Args): Refusal | undefined {
    const problem = writeProblems[this.#script.access]
    return problem === undefined ? undefined : refusalOf(problem, args)
  }

  #callWithoutKeys(name: string, args: Args): Reply {
    const { nowMs } = this.#keyspace
    switch (name) {
      case 'ping':
        return args.length > 2 ? wrongArity(args) : (args[1] ?? status('PONG'))
      case 'echo':
        return args.length === 2 ? args[1]! : wrongArity(args)
      case 'time':
        return args.length === 1 ? [String(Math.floor(nowMs / 1000)), String((nowMs % 1000) * 1000)] : wrongArity(args)
      case 'publish':
      case 'spublish':
        return args.length === 3
          ? (this.#writeRefusal(args) ?? this.#publish([name, args[1]!, args[2]!]))
          : wrongArity(args)
      default:
        return refusalOf('ERR Unknown Redis command called from script', args)
    }
  }

  /**
   * Queues a message until the commit, because the script may still be aborted or run again. The
   * number of subscribers is not known yet, so the reply is always 0.
   */
  #publish(args: Args): Reply {
    if (this.#script.lacksChannels) return noChannels
    this.#messageBytes += messageOverheadBytes + args[1]!.length + args[2]!.length
    if (this.#messageBytes > RedisLimits.scriptMessagesBytesMax) return tooManyMessages
    this.#messages.push(args)
    return 0
  }
}
