/** The commands that a script may call: data commands on its declared keys, and a few that need no keys. */
import { Limits } from '../../../config.ts'
import { type Args, hasArity, keysOf } from '../../../redis/command.ts'
import { dataCommands } from '../../../redis/data-commands.ts'
import type { Keyspace } from '../../../redis/keyspace.ts'
import { Refusal, type Reply, status } from '../../../redis/reply.ts'
import type { ScriptCall } from './task.ts'

const noName = new Refusal('ERR Please specify at least one argument for this redis lib call')
const unknownCommand = new Refusal('ERR Unknown Redis command called from script')
const wrongArity = new Refusal('ERR Wrong number of args calling Redis command from script')
const undeclaredKey = new Refusal('ERR Script attempted to access a key that it has not declared; pass it in KEYS')
const readOnly = new Refusal('ERR Write commands are not allowed from read-only scripts.')
const forbidden = new Refusal("NOPERM The user executing the script can't run this command: it needs the role write")
const noChannels = new Refusal("NOPERM The user executing the script can't publish: it is limited to buckets")
const tooManyMessages = new Refusal(`ERR a script may publish at most ${Limits.scriptMessagesBytesMax} bytes`)
const messageOverheadBytes = 64

export class ScriptCommands {
  readonly #keyspace: Keyspace
  readonly #keys: ReadonlySet<string>
  readonly #writeRefusal: Refusal | undefined
  readonly #publishRefusal: Refusal | undefined
  readonly #messages: Args[]
  #messageBytes = 0

  /** PUBLISH adds itself to `messages`. */
  constructor(keyspace: Keyspace, { keys, access, lacksChannels }: ScriptCall, messages: Args[]) {
    this.#keyspace = keyspace
    this.#keys = new Set(keys)
    this.#writeRefusal = access === 'write' ? undefined : access === 'forbidden' ? forbidden : readOnly
    this.#publishRefusal = this.#writeRefusal ?? (lacksChannels ? noChannels : undefined)
    this.#messages = messages
  }

  call(args: Args): Reply {
    if (args.length === 0) return noName
    const name = args[0]!.toLowerCase()
    const command = dataCommands.get(name)
    if (command === undefined) return this.#callWithoutKeys(name, args)
    if (!hasArity(command, args)) return wrongArity
    if (command.role === 'write' && this.#writeRefusal !== undefined) return this.#writeRefusal
    return keysOf(command, args).every((key) => this.#keys.has(key)) ? this.#keyspace.run(command, args) : undeclaredKey
  }

  #callWithoutKeys(name: string, args: Args): Reply {
    const { nowMs } = this.#keyspace
    switch (name) {
      case 'ping':
        return args.length > 2 ? wrongArity : (args[1] ?? status('PONG'))
      case 'echo':
        return args.length === 2 ? args[1]! : wrongArity
      case 'time':
        return args.length === 1 ? [String(Math.floor(nowMs / 1000)), String((nowMs % 1000) * 1000)] : wrongArity
      case 'publish':
      case 'spublish':
        return args.length === 3 ? (this.#publishRefusal ?? this.#publish([name, args[1]!, args[2]!])) : wrongArity
      default:
        return unknownCommand
    }
  }

  /** The number of receivers is not known yet. */
  #publish(args: Args): Reply {
    this.#messageBytes += messageOverheadBytes + args[1]!.length + args[2]!.length
    if (this.#messageBytes > Limits.scriptMessagesBytesMax) return tooManyMessages
    this.#messages.push(args)
    return 0
  }
}
