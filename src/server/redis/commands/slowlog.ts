/** Implements SLOWLOG with the node's log of slow requests, which has all its threads and protocols. */

import { integerOf, wrongArity } from '../../../model/redis/arguments.ts'
import type { Args } from '../../../model/redis/command.ts'
import { ok, Refusal, type Reply } from '../../../model/redis/reply.ts'
import { settled } from '../../../os/settled.ts'
import type { SlowLogEntry } from '../../services.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { checkStoreAdmin } from './clients.ts'

const countDefault = 10

function entriesOf({ server, caller }: RedisClient): Promise<readonly SlowLogEntry[]> {
  return settled((done) => server.services.load.slowLog(caller!.requester, done))
}

/**
 * Returns the six fields that Redis has. The arguments are only the command and its first key,
 * because the others may be values. The place of the client's name has what Redis does not know.
 */
function replyOf(entry: SlowLogEntry): Reply {
  const { id, atMs, durationMs, operation, key64, keyBytes = 0, client, user, bucket, bytes, cause, replica } = entry
  const start = Buffer.from(key64 ?? '', 'base64url').toString('latin1')
  const key = keyBytes > start.length ? `${start}... (${keyBytes - start.length} more bytes)` : start
  const facts = Object.entries({ user, bucket, bytes, cause, replica, skipped: entry.skippedKeys }).filter(
    ([, value]) => value !== undefined,
  )
  return [
    id,
    Math.floor(atMs / 1000),
    1000 * durationMs,
    key64 === undefined ? [operation] : [operation, key],
    client ?? '',
    facts.map(([name, value]) => `${name}=${value}`).join(' '),
  ]
}

async function get(client: RedisClient, args: Args): Promise<Reply> {
  if (args.length > 3) throw wrongArity('slowlog|get')
  const badCount = new Refusal('ERR count should be greater than or equal to -1')
  const count = args[2] === undefined ? countDefault : integerOf(args[2], badCount)
  if (count < -1) throw badCount
  return (await entriesOf(client)).slice(0, count === -1 ? undefined : count).map(replyOf)
}

async function reset(client: RedisClient): Promise<Reply> {
  checkStoreAdmin(client, 'slowlog|reset')
  await settled((done) => client.server.services.load.resetSlowLog(done))
  return ok
}

const common = { group: 'server', role: 'monitor', arity: 2, syntax: '' } as const

export const slowlogCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'slowlog|get',
    arity: -2,
    syntax: '[count]',
    summary: 'Returns the latest slow requests of the node, with their cause and without values.',
    serve: get,
  },
  {
    ...common,
    name: 'slowlog|len',
    summary: 'Returns the number of slow requests that the user can see.',
    serve: async (client) => (await entriesOf(client)).length,
  },
  { ...common, name: 'slowlog|reset', role: 'admin', summary: 'Empties the slow log of the node.', serve: reset },
]
