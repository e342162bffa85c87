/**
 * Reports the refusals that have a reason to the operator (cluster/refusals.ts). Each is counted
 * where it becomes final, which is one of three places: when its command is parsed, when the reply
 * is complete, or when the script that caused it has ended.
 */
import { Refusal, type Reply, type ReplyReason } from '../../model/redis/reply.ts'
import { otherCommands } from '../load/refusal-ring.ts'
import type { CommandCall, RedisClient } from './client.ts'
import { bucketNameOf, noDatabase } from './databases.ts'

/** Returns a name such as `client|tracking` as people type it: `CLIENT TRACKING`. */
export const typedNameOf = (name: string): string => name.replace('|', ' ').toUpperCase()

/** Returns whether a reply is an error that a single Redis would not have given. */
export const isCounted = (reply: Reply): reply is Refusal & { readonly reason: ReplyReason } =>
  reply instanceof Refusal && reply.reason !== undefined

/**
 * Counts a refusal if it has a reason. `name` must come from a table of commands, such as
 * `client|tracking`, and never from the client's input. It is undefined if it is not known.
 */
export function countRefusal(
  client: RedisClient,
  name: string | undefined,
  { reason, feature }: Pick<Refusal, 'reason' | 'feature'>,
  count = 1,
): void {
  const { caller, database } = client
  if (reason === undefined || caller === undefined) return
  // EXEC fails for its whole transaction, which people know by the name MULTI.
  const command = name === undefined ? otherCommands : typedNameOf(name === 'exec' ? 'multi' : name)
  const bucket = database === noDatabase ? '' : bucketNameOf(client)
  // This user could not have run the command in a Redis either. It may be a tool that only monitors.
  if (bucket !== '' && !caller.may('read', bucket)) return
  client.server.services.counters.refusal({ reason, command, feature, user: caller.name, bucket }, count)
}

/** Counts a command that the running EXEC has refused. */
export function countRefusedPart(client: RedisClient, call: CommandCall, refusal: Refusal): void {
  countRefusal(client, call.command.name, refusal)
  client.recorded.refusedCalls ??= new Set()
  client.recorded.refusedCalls.add(call)
}
