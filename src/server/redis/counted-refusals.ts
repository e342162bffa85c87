/**
 * Counts the refusals of the Redis protocol (cluster/refusals.ts). Each is passed here when it
 * becomes final: when its command is parsed, when the reply is complete, or when the script that
 * caused it has ended.
 */
import { Refusal, type Reply } from '../../model/redis/reply.ts'
import { isDropError } from '../client-counters.ts'
import { otherCommands } from '../load/refusal-ring.ts'
import type { Command, CommandCall, RedisClient } from './client.ts'
import { bucketNameOf, noDatabase } from './databases.ts'
import { StoreRefusal } from './errors.ts'
import { mayWrite } from './recorded-command.ts'

/** The reply to a command that is not started. */
export const abandoned = new Refusal('ERR the connection is closed')

/** Returns a name such as `client|tracking` as people type it: `CLIENT TRACKING`. */
export const typedNameOf = (name: string): string => name.replace('|', ' ').toUpperCase()

/** Returns whether a command has failed because its client had gone, or would have needed that client's retry. */
export const wasDropped = (client: RedisClient, reply: Reply): boolean =>
  reply === abandoned || (reply instanceof StoreRefusal && isDropError(reply.error, client.isGone || client.isLost))

/**
 * Counts a refusal if it has a reason, and returns whether it has. `name` must come from a table of
 * commands, such as `client|tracking`, and never from the client's input. It is undefined if it is
 * not known.
 */
export function countRefusal(
  client: RedisClient,
  name: string | undefined,
  { reason, feature }: Pick<Refusal, 'reason' | 'feature'>,
  count = 1,
): boolean {
  if (reason === undefined) return false
  const { caller, database } = client
  // EXEC fails for its whole transaction, which people know by the name MULTI.
  const command = name === undefined ? otherCommands : typedNameOf(name === 'exec' ? 'multi' : name)
  const bucket = database === noDatabase ? '' : bucketNameOf(client)
  // Any other user could not have run the command in a Redis either. It may be a tool that only monitors.
  if (caller !== undefined && (bucket === '' || caller.may('read', bucket)))
    client.server.services.counters.refusal({ reason, command, feature, user: caller.name, bucket }, count)
  return true
}

/** Counts a dropped command, unless it only reads, or its user could not have run it. */
export function countDroppedWrite(client: RedisClient, command: Command, database = client.database, count = 1): void {
  const { caller } = client
  const bucket = bucketNameOf(client, database)
  if (!mayWrite(command) || database === noDatabase || caller?.may('write', bucket) !== true) return
  const name = typedNameOf(command.name)
  client.server.services.counters.refusal(
    { reason: 'dropped', command: name, user: caller.name, bucket: command.group === 'pubsub' ? '' : bucket },
    count,
  )
}

/** Counts a command if its reply says that it was dropped or refused. Returns whether it was refused. */
export function countReply(client: RedisClient, command: Command, reply: Reply, database?: number): boolean {
  if (!wasDropped(client, reply)) return reply instanceof Refusal && countRefusal(client, command.name, reply)
  countDroppedWrite(client, command, database)
  return false
}

/** Like `countReply`, for a command of the running EXEC. */
export function countPart(client: RedisClient, call: CommandCall, reply: Reply, database?: number): void {
  if (!countReply(client, call.command, reply, database)) return
  client.recorded.refusedCalls ??= new Set()
  client.recorded.refusedCalls.add(call)
}
