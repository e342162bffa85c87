/** Runs data commands on a copy of their keys, and collects what they change. */
import { SeededRandom } from '../base/seeded-random.ts'
import { Limits } from '../config.ts'
import type { Content } from '../versions/mutation.ts'
import { Refusal, type Reply, replyBytes } from './reply.ts'

/** Runs a command whose arity is right. @throws Refusal, and then nothing changes. */
export type Handler = (keyspace: Keyspace, args: readonly string[]) => Reply

export type KeyspaceOptions = {
  /** Milliseconds since 1970. It is the same for all commands. */
  readonly nowMs: number
  readonly valueBytesMax: number
  /** Decides which members commands like SPOP choose. */
  readonly seed: number
  /** Returns the live value that a key has before the first command. @throws Refusal */
  readonly contentOf: (key: string) => Content | undefined
}

export const replyTooLarge = new Refusal(
  `ERR the command would read or return more than ${Limits.redisReplyBytesMax} bytes; ask for less at a time`,
)

/** A step of `spend` counts like this many bytes of a value. */
const stepBytes = 8

const tooMuchWork = new Refusal(
  'ERR the command, transaction or script would keep the server busy for too long; use smaller values or fewer commands',
)

export class Keyspace {
  readonly nowMs: number
  readonly valueBytesMax: number
  readonly #options: KeyspaceOptions
  /** What finished commands have changed, and what the running one has. Created on demand. */
  #changes: Map<string, Content | undefined> | undefined
  #pending: Map<string, Content | undefined> | undefined
  #readBytes = 0
  #workBytes = 0
  #random: SeededRandom | undefined

  constructor(options: KeyspaceOptions) {
    this.#options = options
    this.nowMs = options.nowMs
    this.valueBytesMax = options.valueBytesMax
  }

  /** The new value of each changed key. Undefined: it was deleted. */
  get changes(): ReadonlyMap<string, Content | undefined> {
    return this.#changes ?? noChanges
  }

  /** What the commands so far count against `Limits.redisWorkBytesMax`. */
  get workBytes(): number {
    return this.#workBytes
  }

  /** Runs a command whose arity is right. It changes nothing if its reply is an error. */
  run(
    command: { readonly run: Handler },
    args: readonly string[],
    replyBytesMax: number = Limits.redisReplyBytesMax,
  ): Reply {
    this.#pending = undefined
    this.#readBytes = 0
    try {
      const reply = command.run(this, args)
      if (replyBytes(reply) > replyBytesMax) return replyTooLarge
      this.#commit()
      return reply
    } catch (thrown) {
      if (thrown instanceof Refusal) return thrown
      throw thrown
    }
  }

  #commit(): void {
    if (this.#changes === undefined) this.#changes = this.#pending
    else for (const [key, content] of this.#pending ?? noChanges) this.#changes.set(key, content)
  }

  // For the handlers of commands.

  get(key: string): Content | undefined {
    const content = this.#find(key)
    // One key may be named any number of times.
    this.#readBytes += content?.value.length ?? 0
    if (this.#readBytes > Limits.redisReplyBytesMax) throw replyTooLarge
    this.#work(content?.value.length ?? 0)
    return content
  }

  /** Returns 0 if the key never expires, or does not exist. */
  expiryOf(key: string): number {
    return this.#find(key)?.expiresAtMs ?? 0
  }

  has(key: string): boolean {
    return this.#find(key) !== undefined
  }

  /** Undefined deletes the key. So does a value that has expired. */
  set(key: string, content: Content | undefined): void {
    if (content !== undefined) this.checkSize(content.value.length)
    this.#work(content?.value.length ?? 0)
    const isExpired = content !== undefined && content.expiresAtMs !== 0 && content.expiresAtMs <= this.nowMs
    this.#pending ??= new Map()
    this.#pending.set(key, isExpired ? undefined : content)
  }

  /** Refuses a value of this size. Call it before building one that may be huge. */
  checkSize(bytes: number): void {
    if (bytes <= this.valueBytesMax) return
    throw new Refusal(`ERR the value would have ${bytes} bytes, and the limit is ${this.valueBytesMax} (--value-max)`)
  }

  /** Counts the steps of a loop that the size of the values does not bound. Call it before or within the loop. */
  spend(steps: number): void {
    this.#work(stepBytes * steps)
  }

  /** All commands share the limit, because nothing else runs on the thread between them. */
  #work(bytes: number): void {
    if (bytes === 0) return
    this.#workBytes += bytes
    if (this.#workBytes > Limits.redisWorkBytesMax) throw tooMuchWork
  }

  get random(): SeededRandom {
    this.#random ??= new SeededRandom(this.#options.seed)
    return this.#random
  }

  #find(key: string): Content | undefined {
    if (this.#pending?.has(key)) return this.#pending.get(key)
    return this.#changes?.has(key) ? this.#changes.get(key) : this.#options.contentOf(key)
  }
}

const noChanges: ReadonlyMap<string, Content | undefined> = new Map()
