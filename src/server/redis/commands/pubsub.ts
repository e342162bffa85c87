/**
 * Implements the pub/sub commands. Channels belong to the whole store and to no database, so a user
 * who is limited to some buckets cannot use them.
 *
 * A shard channel is a channel of Redis's SSUBSCRIBE and SPUBLISH, and has nothing to do with the
 * store's shards. No pattern matches it. Heavy work runs one task at a time for each user
 * (../heavy-work.ts).
 */
import { RedisLimits } from '../../../config.ts'
import { textOf, toBytes } from '../../../model/redis/binary-text.ts'
import type { Args } from '../../../model/redis/command.ts'
import { matchesGlob } from '../../../model/redis/glob.ts'
import { Refusal, type Reply } from '../../../model/redis/reply.ts'
import { WorkMeter } from '../../../model/redis/work.ts'
import { BroadcastKind } from '../../broadcasts.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { refusalOf } from '../errors.ts'
import { Kind, Operation } from '../subscriptions.ts'

/** @throws Refusal unless the client may use these channels or patterns. */
function checkChannels(client: RedisClient, action: 'read' | 'write', names: readonly string[]): void {
  if (client.caller?.may(action) !== true)
    throw new Refusal('NOPERM this user has no permissions to access channels, because it is limited to buckets')
  if (names.some((name) => name.length > RedisLimits.channelBytesMax))
    throw new Refusal(`ERR a channel or pattern may have at most ${RedisLimits.channelBytesMax} bytes`, 'too_large')
}

/**
 * Sends an operation to the subscription tables of all threads, and returns the reply that
 * `combine` builds from their responses. Returns a promise only if it has to wait, which keeps a
 * pipeline fast.
 */
function broadcast(
  client: RedisClient,
  operation: number,
  kind: Kind,
  texts: readonly string[],
  combine: (responses: string[]) => Reply,
  awaited: 'node' | 'cluster' = 'cluster',
): Reply | Promise<Reply> {
  const message = [Uint8Array.of(operation, kind), ...texts.map(toBytes)]
  let reply: Reply | undefined
  let settle = (settled: Reply): void => {
    reply = settled
  }
  client.server.services.broadcasts.send(BroadcastKind.pubsub, message, awaited, (error, parts) => {
    try {
      settle(parts === undefined ? refusalOf(error) : combine(parts.map(textOf)))
    } catch (thrown) {
      settle(refusalOf(thrown))
    }
  })
  return (
    reply ??
    new Promise((resolve) => {
      settle = resolve
    })
  )
}

function confirmation(client: RedisClient, name: string, kind: Kind, channel: string | null): Reply {
  return { type: 'push', items: [name, channel, client.server.subscriptions.countOf(client, kind)] }
}

const forSubscribers = { group: 'pubsub', role: 'read', isForSubscribers: true } as const

/** Nothing is published on these channels, so a subscriber would wait forever without an error. */
const notificationChannel = /^__key(?:space|event)@/
/** Matches `__keyevent@0__:*`, `__key*` and `__*__:*`, but not `*`, which has other uses. */
const notificationPattern =
  /^\*?__(?:key(?:space|event)\\?@|key(?:space|event)?[*?[]|\*(?:@|__:))|^\*key(?:space|event)[@*]/
const noNotifications = new Refusal(
  'ERR this subscription is not supported: Sunwise has no keyspace notifications',
  'unsupported',
  'keyspace notifications',
)

function subscribe(name: string, kind: Kind, noun: string, summary: string): ServerCommand {
  const notifications = kind === Kind.pattern ? notificationPattern : notificationChannel
  const serve = (client: RedisClient, args: Args): Reply => {
    const { subscriptions } = client.server
    const channels = args.slice(1)
    checkChannels(client, 'read', channels)
    if (channels.some((channel) => notifications.test(channel))) throw noNotifications
    subscriptions.checkCapacity(client, kind, channels)
    const items = channels.map((channel) => {
      subscriptions.add(client, kind, channel)
      return confirmation(client, name, kind, channel)
    })
    return { type: 'several', items }
  }
  return { ...forSubscribers, name, arity: -2, syntax: `${noun} [${noun} ...]`, summary, serve }
}

function unsubscribe(name: string, kind: Kind, noun: string, summary: string): ServerCommand {
  const serve = (client: RedisClient, args: Args): Reply => {
    const { subscriptions } = client.server
    const channels = args.length > 1 ? args.slice(1) : subscriptions.namesOf(client, kind)
    if (channels.length === 0) return confirmation(client, name, kind, null)
    const items = channels.map((channel) => {
      subscriptions.remove(client, kind, channel)
      return confirmation(client, name, kind, channel)
    })
    return { type: 'several', items }
  }
  return { ...forSubscribers, name, arity: -1, syntax: `[${noun} ...]`, summary, serve }
}

/** Matching patterns takes longer for a longer channel name. Beyond this length, a PUBLISH counts as heavy work. */
const lightChannelBytesMax = RedisLimits.channelBytesMax / 8

const messageBytesOf = ([, channel, message]: Args): number => channel!.length + message!.length

/**
 * Returns whether a PUBLISH must queue as heavy work: if its channel name is long, or its user has
 * too many bytes in flight. One user could otherwise fill the broadcast queue, which would then
 * drop the messages of other users.
 */
function mustWait(client: RedisClient, kind: Kind, args: Args): boolean {
  if (kind === Kind.channel && args[1]!.length > lightChannelBytesMax) return true
  return !client.server.publishing.fits(client.user ?? '', messageBytesOf(args))
}

function publish(name: string, kind: Kind, summary: string): ServerCommand {
  const send: ServerCommand['serve'] = (client, args) => {
    checkChannels(client, 'write', [args[1]!])
    // A client that subscribes to this channel must get the reply to PUBLISH before its own
    // message.
    if (client.subscriptions > 0) client.holdMessages()
    // Every node gets the message, but PUBLISH waits for the others only if it lacks their counts.
    const others = client.server.subscriberCounts.ofOtherNodes(kind, args[1]!)
    const sumOf = (counts: string[]): number => counts.reduce((sum, count) => sum + Number(count), others ?? 0)
    const awaited = others === undefined ? 'cluster' : 'node'
    const reply = broadcast(client, Operation.publish, kind, args.slice(1), sumOf, awaited)
    if (!(reply instanceof Promise)) return reply
    const { user = '', server } = client
    server.publishing.reserve(user, messageBytesOf(args))
    return reply.finally(() => server.publishing.release(user, messageBytesOf(args)))
  }
  const serve: ServerCommand['serve'] = (client, args) =>
    mustWait(client, kind, args) ? client.server.heavyWork.run(client, () => send(client, args)) : send(client, args)
  return { name, group: 'pubsub', arity: 3, role: 'write', syntax: 'channel message', summary, serve }
}

function countSubscribers(client: RedisClient, kind: Kind, channels: readonly string[]): Reply | Promise<Reply> {
  checkChannels(client, 'read', channels)
  return broadcast(client, Operation.count, kind, channels, (counts) => {
    const sums = channels.map(() => 0)
    // Each thread responds with one count per channel, and the responses are concatenated.
    for (const [index, count] of counts.entries()) sums[index % sums.length]! += Number(count)
    return channels.flatMap((channel, index) => [channel, sums[index]!])
  })
}

/**
 * Serves PUBSUB CHANNELS and SHARDCHANNELS. The other threads filter only by the pattern's literal
 * prefix, and this thread matches the rest, so an expensive pattern cannot slow down every thread.
 */
function listChannels(client: RedisClient, kind: Kind, args: Args): Reply | Promise<Reply> {
  const [, subcommand, pattern = '*'] = args
  if (args.length > 3)
    throw new Refusal(`ERR unknown subcommand or wrong number of arguments for '${subcommand}'. Try PUBSUB HELP.`)
  checkChannels(client, 'read', [pattern])
  const prefix = pattern.split(/[*?[\\]/, 1)[0]!
  return withNames(client, kind, prefix, (names) => {
    const work = new WorkMeter()
    return [...names].filter((name) => matchesGlob(pattern, name, work))
  })
}

function countPatterns(client: RedisClient): Promise<Reply> {
  return withNames(client, Kind.pattern, '', (patterns) => patterns.size)
}

/** Collects the subscribed names with a prefix. That is heavy work, because each thread looks at all its names. */
function withNames(
  client: RedisClient,
  kind: Kind,
  prefix: string,
  reply: (names: Set<string>) => Reply,
): Promise<Reply> {
  return client.server.heavyWork.run(client, () => {
    // Checks the rights here, because the user may have lost them while it waited for its turn.
    checkChannels(client, 'read', [])
    return broadcast(client, Operation.list, kind, [prefix], (names) => reply(new Set(names)))
  })
}

const question = { group: 'pubsub', role: 'read', arity: -2 } as const

export const pubsubCommands: readonly ServerCommand[] = [
  subscribe('subscribe', Kind.channel, 'channel', 'Listens to channels.'),
  subscribe('psubscribe', Kind.pattern, 'pattern', 'Listens to the channels that match patterns.'),
  subscribe('ssubscribe', Kind.shardChannel, 'channel', 'Listens to shard channels. Every node serves all of them.'),
  unsubscribe('unsubscribe', Kind.channel, 'channel', 'Stops listening to some or all channels.'),
  unsubscribe('punsubscribe', Kind.pattern, 'pattern', 'Stops listening to some or all patterns.'),
  unsubscribe('sunsubscribe', Kind.shardChannel, 'channel', 'Stops listening to some or all shard channels.'),
  publish(
    'publish',
    Kind.channel,
    'Sends a message to a channel. The reply counts the subscribers of all nodes, and may lag by a second.',
  ),
  publish('spublish', Kind.shardChannel, 'Sends a message to a shard channel. The reply counts as for PUBLISH.'),
  {
    ...question,
    name: 'pubsub|channels',
    syntax: '[pattern]',
    summary: 'Returns the channels that have subscribers on any node.',
    serve: (client, args) => listChannels(client, Kind.channel, args),
  },
  {
    ...question,
    name: 'pubsub|shardchannels',
    syntax: '[pattern]',
    summary: 'Returns the shard channels that have subscribers on any node.',
    serve: (client, args) => listChannels(client, Kind.shardChannel, args),
  },
  {
    ...question,
    name: 'pubsub|numsub',
    syntax: '[channel ...]',
    summary: 'Counts the subscribers of channels on all nodes.',
    serve: (client, args) => countSubscribers(client, Kind.channel, args.slice(2)),
  },
  {
    ...question,
    name: 'pubsub|shardnumsub',
    syntax: '[channel ...]',
    summary: 'Counts the subscribers of shard channels on all nodes.',
    serve: (client, args) => countSubscribers(client, Kind.shardChannel, args.slice(2)),
  },
  {
    ...question,
    name: 'pubsub|numpat',
    arity: 2,
    syntax: '',
    summary: 'Counts the different patterns that have subscribers on any node.',
    serve: countPatterns,
  },
]
