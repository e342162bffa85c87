/**
 * Checks and runs the commands that a script calls with `redis.call`: the data commands, and a few
 * that need no keys.
 */
import { RedisLimits } from '../../../config.ts'
import { type Args, hasArity, keysOf } from '../../../model/redis/command.ts'
import { dataCommands } from '../../../model/redis/data-commands.ts'
import type { Keyspace } from '../../../model/redis/keyspace.ts'
import { Refusal, type Reply, status } from '../../../model/redis/reply.ts'
import { findMissing, versionRefusal } from '../commands/unsupported.ts'
import { quoted } from './script.ts'
import { channelKeyOf, type RefusedCommands, type ScriptCall, type ScriptTask } from './task.ts'

const noName = new Refusal('ERR Please specify at least one argument for this redis lib call')
const noChannels = new Refusal("NOPERM The user executing the script can't publish: it is limited to buckets")
const tooManyMessages = new Refusal(
  `ERR a script may publish at most ${RedisLimits.scriptMessagesBytesMax} bytes`,
  'too_large',
)
/** Counted for each message, so that the limit also bounds the number of empty messages. */
const messageOverheadBytes = 64
const subcommandBytesMax = 32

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

/** The commands that Sunwise has, and that only Redis allows in a script. */
const notInScripts = new Set(
  `cluster command dbsize flushall flushdb info keys memory pubsub randomkey scan select slowlog wait
  waitaof`.split(/\s+/),
)

/** What the scripts of a job produce besides their replies and changes. */
export type JobOutput = { readonly messages: Args[]; refused: RefusedCommands[] | undefined }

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
  readonly #output: JobOutput
  readonly #nowUs: number
  readonly #subscribers: ScriptTask['subscribers']
  #messageBytes = 0

  /** `copy` has the keys that were read for the keyspace. PUBLISH and refused commands add themselves to `output`. */
  constructor(
    keyspace: Keyspace,
    copy: { has(key: string): boolean },
    script: ScriptCall,
    output: JobOutput,
    nowUs: number,
    subscribers?: ScriptTask['subscribers'],
  ) {
    this.#keyspace = keyspace
    this.#copy = copy
    this.#script = script
    this.#output = output
    this.#nowUs = nowUs
    this.#subscribers = subscribers
  }

  /** @throws MissingKeys */
  call(args: Args): Reply {
    if (args.length === 0) return noName
    const name = args[0]!.toLowerCase()
    const command = dataCommands.get(name)
    if (command === undefined) return this.#callWithoutKeys(name, args)
    if (!hasArity(command, args)) return wrongArity(args)
    const writeRefusal = command.role === 'write' ? this.#writeRefusal(args) : undefined
    const refusal = writeRefusal ?? versionRefusal(command, this.#script.clusterVersion)
    if (refusal !== undefined) return refusal
    const missing = keysOf(command, args).filter((key) => !this.#copy.has(key))
    if (missing.length > 0) throw new MissingKeys(missing)
    const reply = this.#keyspace.run(command, args)
    // Too much work stops the whole job, which then counts as the refusal.
    if (reply instanceof Refusal && !this.#keyspace.work.isExhausted) this.#record(command.name, reply)
    return reply
  }

  #record(name: string, { reason, feature }: Pick<Refusal, 'reason' | 'feature'>): void {
    if (reason === undefined) return
    this.#output.refused ??= []
    const { refused } = this.#output
    const known = refused.find((each) => each.name === name && each.reason === reason && each.feature === feature)
    if (known === undefined) refused.push({ name, reason, feature, count: 1 })
    else known.count++
  }

  #writeRefusal(args: Args): Refusal | undefined {
    const problem = writeProblems[this.#script.access]
    return problem === undefined ? undefined : refusalOf(problem, args)
  }

  #callWithoutKeys(name: string, args: Args): Reply {
    switch (name) {
      case 'ping':
        return args.length > 2 ? wrongArity(args) : (args[1] ?? status('PONG'))
      case 'echo':
        return args.length === 2 ? args[1]! : wrongArity(args)
      case 'time':
        return args.length === 1 ? [String(Math.floor(this.#nowUs / 1e6)), String(this.#nowUs % 1e6)] : wrongArity(args)
      case 'publish':
      case 'spublish':
        return args.length === 3
          ? (this.#writeRefusal(args) ?? this.#publish([name, args[1]!, args[2]!]))
          : wrongArity(args)
      default:
        return this.#refuseUnknown(name, args)
    }
  }

  #refuseUnknown(name: string, args: Args): Refusal {
    const missing = findMissing(name, args[1]?.slice(0, subcommandBytesMax).toLowerCase())
    if (missing !== undefined) this.#record(missing.name, missing)
    else if (notInScripts.has(name)) this.#record(name, { reason: 'script', feature: undefined })
    return refusalOf('ERR Unknown Redis command called from script', args)
  }

  /** Queues a message until the commit, because the script may still be aborted or run again. */
  #publish(args: Args): Reply {
    if (this.#script.lacksChannels) return noChannels
    this.#messageBytes += messageOverheadBytes + args[1]!.length + args[2]!.length
    if (this.#messageBytes > RedisLimits.scriptMessagesBytesMax) {
      this.#record(args[0]!, tooManyMessages)
      return tooManyMessages
    }
    this.#output.messages.push(args)
    return this.#subscribers?.get(channelKeyOf(args)) ?? 0
  }
}
