import { firstVersionWith } from '../../cluster/cluster-version.ts'
import { Limits } from '../../config.ts'
import { textOf } from '../../model/redis/binary-text.ts'
import type { DataCommand } from '../../model/redis/command.ts'
import { Keyspace } from '../../model/redis/keyspace.ts'
import { isError, ok, Refusal, type Reply } from '../../model/redis/reply.ts'
import { needsStrongBucket } from './available-writes.ts'
import type { RedisClient } from './client.ts'
import { type DataCall, type DataCommandGroup, keyspaceOptionsOf, nothingWatched } from './command-group.ts'
import { runInSlot } from './data-calls.ts'
import { checkAllowsNonAtomic, findBucket } from './databases.ts'
import { crossSlot } from './errors.ts'
import { partlyWritten, writeInParts } from './parts.ts'
import { renameByCopy } from './rename.ts'
import { commonSlotOf, slotOf } from './slots.ts'

const tooManyKeys = new Refusal(
  `ERR MSET cannot be atomic: it has more than ${Limits.transactionOperationsMax} keys`,
  'too_large',
)

const groupOf = (call: DataCall): DataCommandGroup => ({ calls: [call], watched: nothingWatched, mayStop: false })

/** Runs one command, whichever slots its keys have. Rejects with a Refusal or a SunwiseError. */
export async function runAnywhere(client: RedisClient, call: DataCall): Promise<Reply> {
  const { command, args, keys } = call
  if (keys.length === 0) return refusalOfArguments(client, call)
  const isInOneSlot = commonSlotOf(keys) !== undefined
  // `acrossSlots` is set if a command may give up atomicity to span slots. `read` fetches all keys
  // and runs once. A write runs once for each slot, and replies with the `sum` (DEL) or `ok`
  // (MSET).
  if (command.acrossSlots === 'move') return move(client, call, isInOneSlot)
  if (command.acrossSlots === undefined && !isInOneSlot) return crossSlot
  const { step } = command.keys.range ?? { step: 1 }
  const fitsOneGroup = isInOneSlot && keys.length <= Limits.transactionOperationsMax
  if (command.acrossSlots === undefined || command.acrossSlots === 'read' || fitsOneGroup) return runOne(client, call)
  // An MSET that lacks its last value must fail before any slot is written.
  if ((args.length - 1) % step !== 0) return refusalOfArguments(client, call)
  if (command.acrossSlots === 'ok') checkMayBeSplit(client, isInOneSlot)
  let sum = 0
  const writeFrom = (parts: readonly DataCall[], at: number, done: (failure?: unknown) => void): void =>
    runInSlot(client, groupOf(parts[at]!), (replies) => {
      const reply = onlyReplyIn(replies)
      // After the first part, some keys of this slot are already written.
      if (isError(reply)) return done(at === 0 ? reply : partlyWritten(reply))
      sum += command.acrossSlots === 'sum' ? integerIn(reply) : 0
      if (at + 1 < parts.length) writeFrom(parts, at + 1, done)
      else done()
    })
  await writeInParts(client, splitBySlot(call, step), (parts, done) => writeFrom(parts, 0, done))
  return command.acrossSlots === 'sum' ? sum : ok
}

/**
 * Refuses an MSET in parts if its bucket is strong, because two such commands can leave a mixture
 * of their values for good. A missing bucket would be created as a strong one.
 * @throws Refusal
 */
function checkMayBeSplit(client: RedisClient, isInOneSlot: boolean): void {
  if (client.server.services.clusterVersion() < firstVersionWith.atomicMset) return
  if (findBucket(client)?.consistency === 'available') return
  checkAllowsNonAtomic(client, isInOneSlot ? tooManyKeys : crossSlot, 'If MSET is only a batch for you')
}

/** Runs RENAME, atomically if the bucket can do that. */
function move(client: RedisClient, call: DataCall, isInOneSlot: boolean): Promise<Reply> {
  const bucket = findBucket(client)
  if (bucket?.conflict === 'merge') return renameByCopy(client, call.args)
  // A copy would lose the siblings of a key.
  if (bucket?.consistency === 'available') throw needsStrongBucket
  return isInOneSlot ? runOne(client, call) : renameByCopy(client, call.args)
}

/**
 * Returns the error of a command whose keys cannot be found in its arguments. It runs the command
 * on an empty keyspace, because only the handler knows the exact error of Redis.
 */
function refusalOfArguments(client: RedisClient, { command, args }: DataCall): Reply {
  return new Keyspace(keyspaceOptionsOf(client, 'light', () => undefined)).run(command, args)
}

function runOne(client: RedisClient, call: DataCall): Promise<Reply> {
  return new Promise((resolve) => runInSlot(client, groupOf(call), (replies) => resolve(onlyReplyIn(replies))))
}

const onlyReplyIn = (replies: readonly Reply[] | Refusal): Reply => (replies instanceof Refusal ? replies : replies[0]!)

/** A strong bucket returns its replies already encoded, such as `:3` and a line break. */
function integerIn(reply: Reply): number {
  return typeof reply === 'number' ? reply : Number(textOf((reply as { bytes: Uint8Array }).bytes).slice(1))
}

/** Returns the commands for each slot. A slot with many keys has several, which must run in order. */
function splitBySlot({ command, args, keys }: DataCall, step: number): DataCall[][] {
  const slots = new Map<number, { command: DataCommand; args: string[]; keys: string[] }[]>()
  for (let index = 0; index < keys.length; index++) {
    const key = keys[index]!
    const slot = slotOf(key)
    const parts = slots.get(slot)
    const last = parts?.at(-1)
    const start = 1 + index * step
    if (last !== undefined && last.keys.length < Limits.transactionOperationsMax) {
      last.keys.push(key)
      last.args.push(...args.slice(start, start + step))
      continue
    }
    // Most slots have one key, so the arrays begin with their exact size.
    const part = { command, args: args.slice(start - 1, start + step), keys: [key] }
    part.args[0] = args[0]!
    if (parts === undefined) slots.set(slot, [part])
    else parts.push(part)
  }
  return [...slots.values()]
}
