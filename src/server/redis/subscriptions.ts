/**
 * Stores the pub/sub subscriptions of one thread's clients, and delivers messages to them. Other
 * threads know only their numbers (subscriber-counts.ts). Messages and queries arrive as broadcasts
 * (../broadcasts.ts), whose first part is an `Operation` and a `Kind`.
 *
 *   operation   further parts       response
 *   publish     channel, payload    the number of deliveries
 *   count       names               for each name, the number of its subscribers
 *   list        prefix              the names that begin with the prefix
 *
 * Numbers are decimal text, one part each.
 *
 * A shard channel is a channel of Redis's SSUBSCRIBE and SPUBLISH, and has nothing to do with the
 * store's shards. Its names are separate from those of other channels, and no pattern matches it.
 */
import { ByteWriter, copyOf } from '../../base/bytes.ts'
import { anonymous } from '../../cluster/topology/requester.ts'
import { RedisLimits } from '../../config.ts'
import { textOf, toBytes } from '../../model/redis/binary-text.ts'
import { matchesGlob } from '../../model/redis/glob.ts'
import { Refusal, type Reply, type RespVersion, replyBytes, writeReply } from '../../model/redis/reply.ts'
import { BroadcastKind, type Broadcasts, type Parts } from '../broadcasts.ts'
import { SharedBudget } from '../shared-budget.ts'

/**
 * Maximum number of byte comparisons that matching one message against all patterns of a thread may
 * need. PSUBSCRIBE fails beyond it, because a subscriber could otherwise make every PUBLISH slow.
 */
export const channelComparisonsMax = 8_000_000

export const Kind = { channel: 0, pattern: 1, shardChannel: 2 } as const
export type Kind = (typeof Kind)[keyof typeof Kind]
export const Operation = { publish: 0, count: 1, list: 2 } as const

/** The fields of `RedisClient` (client.ts) that this file needs. */
export type Subscriber = {
  readonly user: string | undefined
  readonly version: RespVersion
  subscriptions: number
  readonly resets: Set<() => void>
  push(message: Reply): void
  pushLater(message: Reply, bytes: number): void
}

/**
 * The channels and patterns to which one client has subscribed, by kind. Their memory is charged to
 * `user`, the client's user at its first subscription, so that it is released from the same share
 * even if the login changes.
 */
type Held = { readonly user: string; readonly names: readonly Set<string>[]; bytes: number; readonly reset: () => void }

/** Memory of a subscription besides its name. */
const overheadBytes = 256
/** Maximum bytes of one message that are copied to subscribers synchronously. */
const sentAtOnceBytesMax = 4 * 1024 * 1024
/**
 * A work meter without a limit. `checkCapacity` has already limited the cost of all patterns, so a
 * message is never refused.
 */
export const unlimitedMeter = { spend: () => {} }

/** Gets the new number of subscribers of a channel or a pattern. */
type CountListener = (kind: Kind, name: string, count: number) => void

export class Subscriptions {
  readonly #onCount: CountListener
  readonly #broadcasts: Pick<Broadcasts, 'listen'>
  /** The subscribers by kind, then by channel or pattern. */
  readonly #subscribers = Object.values(Kind).map(() => new Map<string, Set<Subscriber>>())
  readonly #held = new Map<Subscriber, Held>()
  readonly #memory = new SharedBudget(RedisLimits.subscriptionBytesAllMax)
  /** The budget for the worst-case work of matching one message against all patterns. */
  readonly #comparisons = new SharedBudget(channelComparisonsMax)
  /**
   * How many clients of each user have subscribed to a pattern. The pattern counts only once
   * against the user's budget.
   */
  readonly #patternUses = new Map<string, number>()

  constructor(broadcasts: Pick<Broadcasts, 'listen'>, onCount: CountListener = () => {}) {
    this.#broadcasts = broadcasts
    this.#onCount = onCount
  }

  namesOf(client: Subscriber, kind: Kind): string[] {
    return [...(this.#held.get(client)?.names[kind] ?? [])]
  }

  /**
   * Returns the number of subscriptions that replies report. Redis counts channels and patterns
   * together, and shard channels apart.
   */
  countOf(client: Subscriber, kind: Kind): number {
    const shardChannels = this.#held.get(client)?.names[Kind.shardChannel]?.size ?? 0
    return kind === Kind.shardChannel ? shardChannels : client.subscriptions - shardChannels
  }

  /** @throws Refusal unless the client can `add` all of these names. */
  checkCapacity(client: Subscriber, kind: Kind, names: readonly string[]): void {
    const held = this.#held.get(client)
    const user = held?.user ?? client.user ?? anonymous.name
    let bytes = 0
    let comparisons = 0
    for (const name of new Set(names)) {
      if (!held?.names[kind]?.has(name)) bytes += memoryOf(name)
      if (kind === Kind.pattern && !this.#patternUses.has(`${user} ${name}`)) comparisons += comparisonsOf(name)
    }
    if ((held?.bytes ?? 0) + bytes > RedisLimits.subscriptionBytesMax)
      throw new Refusal('ERR this connection has too many subscriptions; unsubscribe from some', 'too_large')
    if (!this.#memory.fits(user, bytes))
      throw new Refusal('ERR this node has too many subscriptions; try another node', 'too_large')
    if (comparisons > 0 && !this.#comparisons.fits(user, comparisons))
      throw new Refusal(
        'ERR the patterns of this node would take too long to match; use fewer, or end them with *',
        'too_large',
      )
  }

  add(client: Subscriber, kind: Kind, name: string): void {
    const held = this.#held.get(client) ?? this.#enter(client)
    if (held.names[kind]!.has(name)) return
    const byName = this.#subscribers[kind]!
    if (!byName.has(name)) byName.set(name, new Set())
    if (kind === Kind.pattern) this.#countPattern(held.user, name, 1)
    this.#onCount(kind, name, byName.get(name)!.add(client).size)
    held.names[kind]!.add(name)
    held.bytes += memoryOf(name)
    this.#memory.reserve(held.user, memoryOf(name))
    client.subscriptions++
  }

  remove(client: Subscriber, kind: Kind, name: string): void {
    const held = this.#held.get(client)
    if (held === undefined || !held.names[kind]!.delete(name)) return
    const byName = this.#subscribers[kind]!
    const subscribers = byName.get(name)!
    subscribers.delete(client)
    this.#onCount(kind, name, subscribers.size)
    if (subscribers.size === 0) byName.delete(name)
    if (kind === Kind.pattern) this.#countPattern(held.user, name, -1)
    held.bytes -= memoryOf(name)
    this.#memory.release(held.user, memoryOf(name))
    if (--client.subscriptions > 0) return
    client.resets.delete(held.reset)
    this.#held.delete(client)
    // Without a listener, the other threads no longer send their messages to this one.
    if (this.#held.size === 0) this.#broadcasts.listen(BroadcastKind.pubsub, undefined)
  }

  #countPattern(user: string, pattern: string, change: 1 | -1): void {
    const key = `${user} ${pattern}`
    const before = this.#patternUses.get(key) ?? 0
    if (before === 0) this.#comparisons.reserve(user, comparisonsOf(pattern))
    if (before + change > 0) return void this.#patternUses.set(key, before + change)
    this.#patternUses.delete(key)
    this.#comparisons.release(user, comparisonsOf(pattern))
  }

  #enter(client: Subscriber): Held {
    const reset = (): void => {
      for (const kind of Object.values(Kind))
        for (const name of this.namesOf(client, kind)) this.remove(client, kind, name)
    }
    const user = client.user ?? anonymous.name
    const held = { user, names: Object.values(Kind).map(() => new Set<string>()), bytes: 0, reset }
    this.#held.set(client, held)
    client.resets.add(reset)
    this.#broadcasts.listen(BroadcastKind.pubsub, this.#receive)
    return held
  }

  readonly #receive = ([head, ...rest]: Parts): Parts => {
    const kind = head?.[1] as Kind
    const byName = this.#subscribers[kind]
    // A broadcast may come from another node. A malformed one is ignored, because an exception here
    // would crash this thread.
    if (byName === undefined || rest.length === 0) return []
    const operation = head![0]
    if (operation === Operation.count) return rest.map((name) => toBytes(String(byName.get(textOf(name))?.size ?? 0)))
    const name = textOf(rest[0]!)
    if (operation === Operation.list) return [...byName.keys()].filter((each) => each.startsWith(name)).map(toBytes)
    return rest.length === 2 ? [toBytes(String(this.#publish(kind, name, rest[1]!)))] : []
  }

  #publish(kind: Kind, channel: string, payload: Uint8Array): number {
    const delivery = new Delivery(payload)
    const subscribers = this.#subscribers[kind]!.get(channel)
    if (subscribers !== undefined) delivery.send(subscribers, [kind === Kind.channel ? 'message' : 'smessage', channel])
    if (kind !== Kind.channel) return delivery.count
    for (const [pattern, clients] of this.#subscribers[Kind.pattern]!)
      if (matchesGlob(pattern, channel, unlimitedMeter)) delivery.send(clients, ['pmessage', pattern, channel])
    return delivery.count
  }
}

/**
 * Sends one message to its subscribers. Copying a large message to thousands of them would block
 * the thread. So after `sentAtOnceBytesMax`, the remaining subscribers get it in their own turns of
 * the scheduler.
 */
class Delivery {
  count = 0
  readonly #payload: Uint8Array
  /** A copy of the payload for deferred deliveries, which happen after the broadcast's bytes are gone. */
  #copy: Uint8Array | undefined

  constructor(payload: Uint8Array) {
    this.#payload = payload
  }

  /** `head` is the message without its payload. */
  send(clients: ReadonlySet<Subscriber>, head: readonly Reply[]): void {
    const payload = this.#payload
    const encoded: Partial<Record<RespVersion, Reply>> = {}
    for (const client of clients) {
      if (this.count++ * payload.length < sentAtOnceBytesMax) {
        encoded[client.version] ??= encode({ type: 'push', items: [...head, payload] }, client.version)
        client.push(encoded[client.version]!)
      } else {
        // All subscribers share the copy, so its memory counts once.
        const bytes = this.#copy === undefined ? payload.length : 0
        this.#copy ??= copyOf(payload)
        client.pushLater({ type: 'push', items: [...head, this.#copy] }, bytes)
      }
    }
  }
}

function encode(reply: Reply, version: RespVersion): Reply {
  const writer = new ByteWriter(replyBytes(reply))
  writeReply(writer, reply, version)
  return { type: 'encoded', bytes: writer.written }
}

function memoryOf(name: string): number {
  return overheadBytes + name.length
}

/**
 * Returns the worst-case number of comparisons for matching a channel against a pattern. The part
 * after a star is tried at each byte of the channel.
 */
export function comparisonsOf(name: string): number {
  const afterStar = name.includes('*') ? name.length - name.indexOf('*') - 1 : 0
  return memoryOf(name) + afterStar * RedisLimits.channelBytesMax
}
