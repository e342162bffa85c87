/** Implements the commands about the server and whole databases, such as CONFIG GET, FLUSHDB and WAIT. */

import { SunwiseError, withOutcome } from '../../../base/errors.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import { integerOf, patternOf, syntaxError } from '../../../model/redis/arguments.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import type { Args } from '../../../model/redis/command.ts'
import { matchesGlob } from '../../../model/redis/glob.ts'
import { mapOf, ok, Refusal, type Reply } from '../../../model/redis/reply.ts'
import { WorkCost, WorkMeter } from '../../../model/redis/work.ts'
import type { DataOperationResult, ReadResponse } from '../../../model/requests.ts'
import { settled } from '../../../os/settled.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { databaseCount, findBucket } from '../databases.ts'
import { checkStoreAdmin } from './clients.ts'
import { leadersOf } from './cluster.ts'
import { countKeys, pagesOf } from './scan.ts'

/** The settings that clients and tools ask for, with the values that describe a strong bucket. */
const settings = {
  appendfsync: 'always',
  appendonly: 'yes',
  databases: String(databaseCount),
  maxmemory: '0',
  'maxmemory-policy': 'noeviction',
  'notify-keyspace-events': '',
  save: '',
  timeout: '0',
}

function getSettings(_client: RedisClient, args: Args): Reply {
  const work = new WorkMeter(RedisLimits.lightWorkUnitsMax)
  const patterns = args.slice(2).map((pattern) => {
    work.spend(WorkCost.member + WorkCost.byte * pattern.length)
    return patternOf(pattern.toLowerCase()) ?? '*'
  })
  const isWanted = (name: string): boolean => patterns.some((pattern) => matchesGlob(pattern, name, work))
  return mapOf(
    Object.entries(settings)
      .filter(([name]) => isWanted(name))
      .flat(),
  )
}

/** Deletes the keys of databases, page by page. */
async function flush(client: RedisClient, args: Args, databases: readonly number[]): Promise<Reply> {
  if (args.length > 2 || !/^a?sync$/i.test(args[1] ?? 'sync')) throw syntaxError
  const { router } = client.server.services
  const options = { limit: Limits.batchOperationsMax, values: false }
  let hasDeleted = false
  try {
    for (const database of databases) {
      for await (const { bucket, keys } of pagesOf(client, database, 'admin', options)) {
        if (keys.length === 0) continue
        const deletes = keys.map(({ key }) => ({ op: 'delete', key }) as const)
        const results = await settled<readonly DataOperationResult[]>((done) =>
          router.batch(bucket, deletes, { signal: client.signal, user: client.caller?.name }, done),
        )
        const errors = results.flatMap((result) => ('error' in result ? result.error : []))
        hasDeleted ||= errors.length < results.length
        // Prefer the error of a delete that may have been applied, so that the client is not told
        // that nothing has changed.
        if (errors.length > 0) throw errors.find(({ outcome }) => outcome !== 'none') ?? errors[0]
      }
    }
  } catch (thrown) {
    throw hasDeleted && thrown instanceof SunwiseError ? withOutcome(thrown, 'partial') : thrown
  }
  return ok
}

function flushAll(client: RedisClient, args: Args): Promise<Reply> {
  checkStoreAdmin(client, 'flushall')
  return flush(client, args, [...Array(databaseCount).keys()])
}

function time({ server }: RedisClient): Reply {
  const nowMs = server.services.clock.epochMs()
  return [String(Math.floor(nowMs / 1000)), String(Math.floor((nowMs % 1000) * 1000))]
}

async function memoryUsage(client: RedisClient, args: Args): Promise<Reply> {
  if (args.length > 3 && (args.length !== 5 || args[3]!.toLowerCase() !== 'samples' || integerOf(args[4]!) < 0))
    throw syntaxError
  const bucket = findBucket(client)
  if (bucket === undefined) return null
  const key = toBytes(args[2]!)
  const { values } = await settled<ReadResponse>((done) =>
    client.server.services.router.get(bucket, key, { isStoredForm: true }, done),
  )
  return values[0] === undefined ? null : args[2]!.length + values[0].value.length
}

/**
 * Returns how many nodes have every acknowledged write of the database on disk. A strong write is
 * acknowledged only when a majority has it, so there is nothing to wait for. Returns 0 for an
 * available bucket, which has no such guarantee.
 */
async function durableReplicasOf(client: RedisClient, args: Args): Promise<number> {
  for (const count of args.slice(1, -1)) integerOf(count)
  const timeoutMs = integerOf(args.at(-1)!, new Refusal('ERR timeout is not an integer or out of range'))
  if (timeoutMs < 0) throw new Refusal('ERR timeout is negative')
  if (findBucket(client)?.consistency === 'available') return 0
  return Math.floor((await leadersOf(client)).replicas / 2) + 1
}

/** Serves WAITAOF, whose reply splits the copies into a local one and those on replicas. */
async function waitForDisks(client: RedisClient, args: Args): Promise<Reply> {
  const copies = await durableReplicasOf(client, args)
  return [Math.min(1, copies), Math.max(0, copies - 1)]
}

const common = { group: 'server', role: 'monitor', arity: 1, syntax: '' } as const
const flushing = { group: 'server', role: 'admin', arity: -1, syntax: '[ASYNC | SYNC]' } as const

export const serverCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'config|get',
    arity: -3,
    syntax: 'pattern [pattern ...]',
    summary: 'Returns the few settings of Redis that clients ask for.',
    serve: getSettings,
  },
  {
    ...common,
    name: 'dbsize',
    role: 'read',
    summary: 'Counts the keys of the database in the whole cluster. For a large database, it is an estimate.',
    serve: countKeys,
  },
  {
    ...flushing,
    name: 'flushdb',
    summary: 'Deletes all keys of the database. It is not atomic, and always replies at its end.',
    serve: (client, args) => flush(client, args, [client.database]),
  },
  {
    ...flushing,
    name: 'flushall',
    summary: 'Runs FLUSHDB for each database. Other buckets keep their keys.',
    serve: flushAll,
  },
  { ...common, name: 'time', summary: 'Returns the time of the node.', serve: time },
  { ...common, name: 'role', summary: 'Returns `master` on every node.', serve: () => ['master', 0, []] },
  { ...common, name: 'module|list', arity: 2, summary: 'Returns an empty list.', serve: () => [] },
  {
    ...common,
    name: 'memory|usage',
    arity: -3,
    role: 'read',
    keys: { range: { first: 2, last: 2, step: 1 } },
    syntax: 'key [SAMPLES count]',
    summary: 'Returns the size of a key and its value, without any overhead.',
    serve: memoryUsage,
  },
  {
    ...common,
    name: 'wait',
    arity: 3,
    syntax: 'numreplicas timeout',
    summary: 'Returns the number of further replicas that every acknowledged write has. It never waits for more.',
    serve: async (client, args) => Math.max(0, (await durableReplicasOf(client, args)) - 1),
  },
  {
    ...common,
    name: 'waitaof',
    arity: 4,
    syntax: 'numlocal numreplicas timeout',
    summary: 'Returns 1 and the reply of WAIT, because an acknowledged write is on disk.',
    serve: waitForDisks,
  },
]
