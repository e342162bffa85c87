/**
 * Implements the EVAL and SCRIPT commands: finds each script, checks its keys and its user's
 * rights, and submits it to the runner. ../scripts/script-runner.ts explains how a script runs.
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster. Heavy work
 * runs one task at a time for each user, so that one user cannot delay the others
 * (../heavy-work.ts).
 */
import { Limits } from '../../../config.ts'
import { integerOf } from '../../../model/redis/arguments.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import type { Args } from '../../../model/redis/command.ts'
import { isError, ok, Refusal, type Reply } from '../../../model/redis/reply.ts'
import type { ResolvedBucket } from '../../../model/requests.ts'
import { checkStillAllowed } from '../calls.ts'
import type { CommandCall, RedisClient, ServerCommand, Watched } from '../client.ts'
import { isDataCall } from '../command-group.ts'
import { countRefusal } from '../counted-refusals.ts'
import { bucketNameOf, ensureBucket, findBucket } from '../databases.ts'
import { crossSlot } from '../errors.ts'
import { needsOneOrder } from '../merging-keyspace.ts'
import { inTurn } from '../parts.ts'
import { serve } from '../pipelined-command.ts'
import { isCompileError, isSha, quoted, scriptOf } from '../scripts/script.ts'
import type { Job, ScriptCall } from '../scripts/task.ts'
import { slotOf } from '../slots.ts'

const noScript = new Refusal('NOSCRIPT No matching script. Please use EVAL.')
/** Looking up more scripts than this at once is heavy work. */
const lightLookupsMax = 16

/** @throws FORBIDDEN if the user was removed since its command was queued. */
function userOf(client: RedisClient): string {
  checkStillAllowed(client, 'read')
  return client.caller!.name
}

const isBySha = ([name]: Args): boolean => /^evalsha/i.test(name!)

/** Returns the SHA-1 of an EVALSHA whose script this thread lacks. */
function missingShaOf(client: RedisClient, args: Args): string | undefined {
  const sha = isBySha(args) ? args[1]!.toLowerCase() : undefined
  return sha !== undefined && client.server.scriptCache.find(userOf(client), sha) === undefined ? sha : undefined
}

/** Copies the scripts that these commands need from other threads or nodes, if any has them. */
async function fetchScripts(client: RedisClient, commands: readonly Args[]): Promise<void> {
  const { scriptCache, heavyWork } = client.server
  const user = userOf(client)
  const missing = commands.flatMap((args) => missingShaOf(client, args) ?? [])
  for (const [sha, holder] of await locate(client, missing))
    await heavyWork.run(client, () => scriptCache.fetch(user, sha, holder))
}

/** Finds a cache that has each script. Every thread looks up each SHA-1, so a long list counts as heavy work. */
function locate(client: RedisClient, shas: readonly string[]): Promise<ReadonlyMap<string, string>> {
  const { scriptCache, heavyWork } = client.server
  const ask = () => scriptCache.locate(userOf(client), shas)
  return shas.length > lightLookupsMax ? heavyWork.run(client, ask) : ask()
}

/**
 * Parses a command of the EVAL family into its script, keys and arguments.
 * @throws Refusal
 */
function scriptCallOf(client: RedisClient, args: Args): ScriptCall {
  const [name, source, count, ...rest] = args
  const { server, caller } = client
  const user = userOf(client)
  const keyCount = integerOf(count!)
  if (keyCount < 0) throw new Refusal("ERR Number of keys can't be negative")
  if (keyCount > rest.length) throw new Refusal("ERR Number of keys can't be greater than number of args")
  const keys = rest.slice(0, keyCount)
  const stray = keys.find((key) => slotOf(key) !== slotOf(keys[0]!))
  if (stray !== undefined) throw crossSlot.withText(`${crossSlot.text}: ${quoted(keys[0]!)} and ${quoted(stray)}`)
  const script = isBySha(args) ? server.scriptCache.find(user, source!.toLowerCase()) : scriptOf(source!)
  if (script === undefined) throw noScript
  // Cache the script now, because the next command of a pipeline may be an EVALSHA for it.
  if (!isBySha(args)) server.scriptCache.add(user, script)
  const isReadOnly = /_ro$/i.test(name!)
  if (isReadOnly && script.writes) throw new Refusal('ERR Can not execute a script with write flag using *_ro command.')
  // A user who may not write can still run a script. With `forbidden`, only its writes fail.
  const writeAccess = caller?.may('write', bucketNameOf(client)) ? 'write' : 'forbidden'
  const access = isReadOnly || script.writes === false ? 'read' : writeAccess
  // Channels belong to no bucket, so publishing needs the right to write to the whole store.
  const lacksChannels = caller?.may('write') !== true
  const clusterVersion = server.services.clusterVersion()
  return { script, keys, args: rest.slice(keyCount), access, lacksChannels, clusterVersion }
}

const limiterAdvice = 'A rate limiter can use INCR and EXPIRE here instead, or in Node the adapter sunwise/rate-limit'

/** The keys that the commands of a job name, whether the job may write, and the keys that it watches. */
type JobAccess = {
  readonly named?: readonly string[]
  readonly mayWrite?: boolean
  readonly watched?: readonly Watched[]
}

/** Runs scripts and data commands atomically on keys of one slot. Returns a reply for each. */
async function runJob(
  client: RedisClient,
  calls: Job['calls'],
  { named = [], mayWrite = false, watched = [] }: JobAccess = {},
): Promise<readonly Reply[]> {
  const { server, database, version } = client
  const user = userOf(client)
  const keys = [...new Set([...named, ...watched.map(({ key }) => key)])]
  if (keys.length > Limits.transactionOperationsMax) {
    throw new Refusal(`ERR a script may have at most ${Limits.transactionOperationsMax} keys`, 'too_large')
  }
  const hasKeys = keys.length > 0
  const known = hasKeys ? server.services.buckets.find(bucketNameOf(client)) : undefined
  if (known?.conflict === 'merge') throw needsOneOrder('A script with keys', known.name, limiterAdvice)
  const bucketOf = async (): Promise<ResolvedBucket | undefined> =>
    findBucket(client, database) ?? (mayWrite ? ensureBucket(client) : undefined)
  // The jobs of one queue run in order. A job without keys has no slot, so it queues by connection.
  const queue = hasKeys ? `slot ${slotOf(keys[0]!)}` : `client ${client.id}`
  const check = (): void => checkStillAllowed(client, mayWrite ? 'write' : 'read')
  const submission = { user, database, queue, bucketOf, job: { version, calls }, keys, mayWrite, watched, check }
  const { replies, messages, refused } = await server.scriptRunner.run(submission, client.timeoutMs)
  if (refused !== undefined) for (const each of refused) countRefusal(client, each.name, each, each.count)
  // A string is the error of a job that was stopped at a limit, and has changed nothing.
  if (typeof replies === 'string') throw new Refusal(replies, 'too_large')
  if (messages.length > 0) await publishInOrder(client, messages)
  return replies.map((reply, index) => {
    if (typeof reply === 'string') return { type: 'encoded', bytes: toBytes(reply) }
    // The error was cloned from the script's thread, and has lost its class.
    const { text, reason, feature } = reply as Refusal
    const refusal = new Refusal(text, reason, feature)
    const call = calls[index]!
    // `scriptCallOf` has cached the script before it was compiled. EVALSHA must not find an invalid
    // one.
    if ('script' in call && isCompileError(refusal)) server.scriptCache.remove(user, call.script.sha)
    return refusal
  })
}

/** For each connection, a promise that resolves when the messages of its earlier scripts are published. */
const published = new WeakMap<RedisClient, Promise<void>>()

/**
 * Publishes the messages of a script one at a time, as a client would. A script may have thousands
 * of messages, each with many subscribers, so publishing them all at once would block the thread.
 */
function publishInOrder(client: RedisClient, messages: readonly Args[]): Promise<void> {
  const earlier = published.get(client)
  const publish = async (): Promise<void> => {
    await earlier
    for (const args of messages) {
      const call = { command: client.server.commands.get(args[0]!)!, args, keys: [] }
      const reply = await inTurn(client, () => new Promise<Reply>((resolve) => serve(client, call, resolve)))
      if (reply instanceof Refusal) countRefusal(client, call.command.name, reply)
    }
  }
  published.set(client, publish())
  return published.get(client)!
}

/**
 * For each connection that is fetching a script from another thread, a promise that resolves when
 * the connection's latest script may start.
 */
const fetching = new WeakMap<RedisClient, Promise<void>>()

async function evaluate(client: RedisClient, args: Args): Promise<Reply> {
  const earlier = fetching.get(client)
  // While one script of a pipeline is being fetched, the later ones wait too. Otherwise a cached
  // script would overtake it.
  if (earlier !== undefined || missingShaOf(client, args) !== undefined) {
    const fetch = (): Promise<void> => fetchScripts(client, [args])
    const fetched = earlier?.then(fetch, fetch) ?? fetch()
    fetching.set(client, fetched)
    try {
      await fetched
    } finally {
      if (fetching.get(client) === fetched) fetching.delete(client)
    }
  }
  const call = scriptCallOf(client, args)
  return (await runJob(client, [call], { named: call.keys, mayWrite: call.access === 'write' }))[0]!
}

export const isScriptCall = ({ command }: CommandCall): boolean => 'serve' in command && command.serve === evaluate

/** Runs the scripts and data commands of a transaction, which have keys of one slot. Returns their replies. */
export async function runWithScripts(
  client: RedisClient,
  calls: readonly CommandCall[],
  watched: readonly Watched[],
): Promise<readonly Reply[]> {
  const commands = calls.map(({ args }) => args)
  await fetchScripts(client, commands)
  // As in Redis, a command that fails within EXEC gets its own error, and the others still run.
  const parts = calls.map((call) => {
    try {
      return isDataCall(call) ? [call.command.name, ...call.args.slice(1)] : scriptCallOf(client, call.args)
    } catch (thrown) {
      if (thrown instanceof Refusal) return thrown
      throw thrown
    }
  })
  const valid = parts.filter((part): part is ScriptCall | string[] => !(part instanceof Refusal))
  const mayWrite =
    calls.some(({ command }) => command.role === 'write') ||
    valid.some((part) => 'script' in part && part.access === 'write')
  const keys = calls.flatMap((call) => call.keys)
  const replies = (await runJob(client, valid, { named: keys, mayWrite, watched })).values()
  return parts.map((part) => (part instanceof Refusal ? part : replies.next().value!))
}

async function load(client: RedisClient, args: Args): Promise<Reply> {
  const script = scriptOf(args[2]!)
  const { scriptCache, heavyWork } = client.server
  const user = userOf(client)
  if (scriptCache.isShared(user, script.sha)) return script.sha
  const [reply] = await runJob(client, [{ script, keys: [], args: [], access: 'compile' }])
  if (isError(reply!)) return reply
  await heavyWork.run(client, () => scriptCache.share(user, script))
  return script.sha
}

async function exists(client: RedisClient, args: Args): Promise<Reply> {
  const user = userOf(client)
  const shas = args.slice(2).map((sha) => sha.toLowerCase())
  const missing = shas.filter((sha) => client.server.scriptCache.find(user, sha) === undefined)
  const lost = new Set(missing.filter(isSha)).difference(await locate(client, missing))
  return shas.map((sha) => Number(isSha(sha) && !lost.has(sha)))
}

async function flush(client: RedisClient, args: Args): Promise<Reply> {
  if (args.length > 3 || !/^a?sync$/i.test(args[2] ?? 'sync')) {
    throw new Refusal('ERR SCRIPT FLUSH only support SYNC|ASYNC option')
  }
  await client.server.scriptCache.clear(userOf(client))
  return ok
}

const evaluating = {
  group: 'scripting',
  arity: -3,
  role: 'read',
  keys: { countAt: 2 },
  keepsOrder: true,
  serve: evaluate,
} as const
const keysAndArgs = 'numkeys [key ...] [arg ...]'

export const scriptingCommands: readonly ServerCommand[] = [
  {
    ...evaluating,
    name: 'eval',
    syntax: `script ${keysAndArgs}`,
    summary: 'Runs a Lua script atomically. All its keys must have one slot, also those that it does not declare.',
  },
  {
    ...evaluating,
    name: 'evalsha',
    syntax: `sha1 ${keysAndArgs}`,
    summary: 'Runs a script that the user has sent to any node.',
  },
  { ...evaluating, name: 'eval_ro', syntax: `script ${keysAndArgs}`, summary: 'Runs a script that only reads.' },
  {
    ...evaluating,
    name: 'evalsha_ro',
    syntax: `sha1 ${keysAndArgs}`,
    summary: 'Runs a script that the user has sent to any node, and that only reads.',
  },
  {
    name: 'script|load',
    group: 'scripting',
    arity: 3,
    role: 'read',
    syntax: 'script',
    summary: 'Keeps a script for EVALSHA, in the memory of all nodes. Only this user can run it.',
    serve: load,
  },
  {
    name: 'script|exists',
    group: 'scripting',
    arity: -3,
    role: 'read',
    syntax: 'sha1 [sha1 ...]',
    summary: 'Returns which scripts the user has on any node.',
    serve: exists,
  },
  {
    name: 'script|flush',
    group: 'scripting',
    arity: -2,
    role: 'write',
    syntax: '[ASYNC | SYNC]',
    summary: 'Lets all reachable nodes forget the scripts of the user.',
    serve: flush,
  },
  {
    name: 'script|kill',
    group: 'scripting',
    arity: 2,
    role: 'write',
    syntax: '',
    summary: 'Replies that no script is busy. A script that runs too long is stopped without it.',
    serve: () => new Refusal('NOTBUSY No scripts in execution right now.'),
  },
]
