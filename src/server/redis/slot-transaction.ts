/**
 * Lets pipelined transactions such as `MULTI, INCR a, EXPIRE a 60, EXEC` share disk syncs and
 * packets. A **slot transaction** has only data commands on one slot of a strong bucket, and needs
 * no state of its connection. So consecutive ones run concurrently if their slots differ. Any other
 * EXEC runs alone (commands/transactions.ts).
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster.
 */
import { Limits } from '../../config.ts'
import { mayReturnValues } from '../../model/redis/command.ts'
import { Refusal, type Reply } from '../../model/redis/reply.ts'
import type { RedisClient } from './client.ts'
import { type DataCall, type DataCommandGroup, isDataCall, nothingWatched } from './command-group.ts'
import { countPart } from './counted-refusals.ts'
import { runInSlot } from './data-calls.ts'
import { bucketNameOf } from './databases.ts'
import { slotOf } from './slots.ts'

export type SlotTransaction = DataCommandGroup & {
  readonly slot: number
  /** The memory of the commands, which the client's `bodyMemory` still keeps. */
  readonly bytes: number
}

const bucketReplaced = new Refusal('TRYAGAIN The transaction has not run, because its bucket was replaced')

const consistencyOf = (client: RedisClient): string | undefined =>
  client.server.services.buckets.find(bucketNameOf(client))?.consistency

/**
 * Removes the client's transaction from its connection, if it is a slot transaction. The caller
 * must later release its `bytes`.
 */
export function takeSlotTransaction(client: RedisClient): SlotTransaction | undefined {
  const { transaction } = client
  if (transaction?.queued === undefined || transaction.isSpoiled || transaction.watched.length > 0) return undefined
  let slot: number | undefined
  let keyCount = 0
  for (const call of transaction.queued) {
    // EXEC cannot run again if its reply finds no memory. So only one at a time may have a large reply.
    if (!isDataCall(call) || call.keys.length === 0 || mayReturnValues(call.command, call.args)) return undefined
    keyCount += call.keys.length
    if (keyCount > Limits.transactionOperationsMax) return undefined
    for (const key of call.keys) {
      const own = slotOf(key)
      slot ??= own
      if (own !== slot) return undefined
    }
  }
  if (slot === undefined || consistencyOf(client) !== 'strong') return undefined
  client.resets.delete(transaction.reset)
  client.transaction = undefined
  const calls = transaction.queued as DataCall[]
  return { calls, watched: nothingWatched, mayStop: false, slot, bytes: transaction.bytes }
}

/** Calls `done` once with the reply to EXEC, possibly at once. */
export function runSlotTransaction(client: RedisClient, group: SlotTransaction, done: (reply: Reply) => void): void {
  if (consistencyOf(client) === 'available') return done(bucketReplaced)
  runInSlot(client, group, (replies) => {
    if (replies instanceof Refusal) return done(replies)
    for (const [at, reply] of replies.entries()) countPart(client, group.calls[at]!, reply)
    done(replies)
  })
}
