/**
 * Implements MULTI, EXEC and WATCH. The data commands of a transaction run as one command sequence,
 * which makes them atomic. If the transaction has scripts, its scripts and data commands run as one
 * job (scripting.ts). Its other commands, such as PUBLISH, run after that. A transaction that needs
 * nothing of its connection leaves it when EXEC is parsed (../slot-transaction.ts).
 *
 * A transaction that cannot be atomic is refused. If its bucket has `nonAtomicMulti` and it watches
 * no key, its commands run one after another instead.
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster. A command
 * sequence is a list of data commands on one slot, which the store applies as one write
 * (model/redis/command-sequence.ts).
 */

import { SunwiseError } from '../../../base/errors.ts'
import { firstVersionWith } from '../../../cluster/cluster-version.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import { toBytes } from '../../../model/redis/binary-text.ts'
import { allKeys } from '../../../model/redis/command.ts'
import { replyTooLarge } from '../../../model/redis/keyspace.ts'
import { nullArray, ok, Refusal, type Reply, replyBytes, status } from '../../../model/redis/reply.ts'
import type { ETag, ReadResponse, ResolvedBucket, TransactionResponse } from '../../../model/requests.ts'
import { settled } from '../../../os/settled.ts'
import type { CommandCall, QueuedTransaction, RedisClient, ServerCommand, Watched } from '../client.ts'
import { isDataCall } from '../command-group.ts'
import { abandoned, countPart, countRefusal, typedNameOf, wasDropped } from '../counted-refusals.ts'
import { runInSlot } from '../data-calls.ts'
import {
  afterFailedSelect,
  bucketNameOf,
  checkAllowsNonAtomic,
  databaseOf,
  ensureBucket,
  findBucket,
} from '../databases.ts'
import { DroppedCommands } from '../dropped-writes.ts'
import { crossSlot, refusalOf, replyOfRead, StoreRefusal } from '../errors.ts'
import { needsOneOrder } from '../merging-keyspace.ts'
import { checkRemovesNothingRead } from '../merging-writes.ts'
import { inTurn } from '../parts.ts'
import { serve } from '../pipelined-command.ts'
import { mayWrite } from '../recorded-command.ts'
import { commonSlotOf } from '../slots.ts'
import { isScriptCall, runWithScripts } from './scripting.ts'

const queued = status('QUEUED')
/** Memory of a queued command besides its arguments. */
const callBytes = 128
const severalDatabases = new Refusal(
  'ERR The transaction cannot be atomic, because it uses several databases. Split it',
  'unsupported',
  'transactions across databases',
)
const tooLate = refusalOf(
  new SunwiseError('TIMEOUT', `EXEC did not start this command within ${RedisLimits.execMsMax} ms; split the MULTI`, {
    outcome: 'none',
  }),
)

export function transactionOf(client: RedisClient): QueuedTransaction {
  if (client.transaction === undefined) {
    const reset = (): void => endTransaction(client)
    client.transaction = { queued: undefined, isSpoiled: false, isRunning: false, watched: [], bytes: 0, reset }
    client.resets.add(reset)
  }
  return client.transaction
}

/** Forgets the queued commands and the watched keys. */
export function endTransaction(client: RedisClient): void {
  const { transaction } = client
  if (transaction === undefined) return
  client.bodyMemory.release(transaction.bytes)
  client.resets.delete(transaction.reset)
  client.transaction = undefined
}

/**
 * Keeps the memory for which the connection has waited before it took the command. Returns a
 * refusal if the transaction would be too large.
 */
function reserve(
  { user = '', bodyMemory }: RedisClient,
  transaction: QueuedTransaction,
  bytes: number,
): Refusal | undefined {
  if (transaction.bytes + bytes > RedisLimits.requestBytesMax) {
    return new Refusal(`ERR a transaction may have at most ${RedisLimits.requestBytesMax} bytes; split it`, 'too_large')
  }
  transaction.bytes += bytes
  bodyMemory.keep(user, bytes)
  return undefined
}

/**
 * Queues a command of `bytes` after MULTI, and returns its reply. Returns undefined if the command
 * must run now instead.
 */
export function queueInTransaction(client: RedisClient, call: CommandCall | Refusal, bytes: number): Reply | undefined {
  const { transaction } = client
  if (transaction?.queued === undefined) return undefined
  const mode = call instanceof Refusal || isDataCall(call) ? undefined : (call.command as ServerCommand).inTransaction
  if (mode === 'runs') return undefined
  let refusal: Refusal | undefined
  if (call instanceof Refusal) refusal = call
  else {
    refusal = mode === 'refused' ? notInTransaction(call) : reserve(client, transaction, callBytes + bytes)
    // A transaction that is too large counts once, however many commands follow.
    if (refusal !== undefined && !transaction.isSpoiled) countRefusal(client, 'multi', refusal)
  }
  if (refusal === undefined) transaction.queued.push(call as CommandCall)
  else transaction.isSpoiled = true
  return refusal ?? queued
}

function notInTransaction({ command: { name, group } }: CommandCall): Refusal {
  const text = `ERR Command '${name}' not allowed inside a transaction`
  // Redis refuses MULTI and WATCH too, but it queues AUTH and HELLO.
  return group === 'transactions' ? new Refusal(text) : new Refusal(text, 'unsupported', 'logins within a transaction')
}

const isInSequence = (call: CommandCall): boolean => isScriptCall(call) || (isDataCall(call) && call.keys.length > 0)

/**
 * Returns whether a command uses the data or the scripts, but cannot be part of a command sequence.
 * KEYS and FLUSHDB are examples. Commands that need only the role `monitor`, such as TIME, use
 * neither. SCRIPT FLUSH and the like count only beside scripts, because they would run after those
 * whatever their place in the transaction.
 */
function isOutsideSequence(call: CommandCall, hasScripts = false): boolean {
  const { role, group } = call.command
  if (isDataCall(call) || isScriptCall(call) || role === 'monitor') return false
  return group === 'generic' || group === 'server' || (group === 'scripting' && hasScripts)
}

/** Returns the start of a refusal if the transaction cannot be atomic, and otherwise undefined. */
function whyNotAtomic(
  client: RedisClient,
  calls: readonly CommandCall[],
  watched: readonly Watched[],
): Refusal | undefined {
  const keys = [...new Set([...watched.map(({ key }) => key), ...calls.flatMap((call) => call.keys)])]
  const hasSeveralSlots = keys.length > 0 && commonSlotOf(keys) === undefined
  if (hasSeveralSlots || watched.some(({ database }) => database !== client.database)) {
    return crossSlot.withText(`${crossSlot.text}, so the transaction cannot be atomic. Give its keys one {tag}`)
  }
  const start = 'ERR The transaction cannot be atomic, because'
  if (keys.length > Limits.transactionOperationsMax) {
    return new Refusal(`${start} it has more than ${Limits.transactionOperationsMax} keys. Split it`, 'too_large')
  }
  const hasScripts = calls.some(isScriptCall)
  const outside = calls.filter((call) => isOutsideSequence(call, hasScripts))
  const parts = outside.length + calls.filter(isInSequence).length + watched.length
  if (outside.length > 0 && parts > 1) {
    const { name } = outside[0]!.command
    const feature = `atomic transactions with ${typedNameOf(name)}`
    return new Refusal(`${start} it has the command '${name}'. Send that by itself`, 'unsupported', feature)
  }
  const bucket = findBucket(client)
  // A merging bucket applies all commands on one key as one edit, but each key separately.
  if (bucket?.conflict === 'merge') {
    if (keys.length <= 1) return undefined
    return new Refusal(`${start} its bucket merges, and it has several keys. Use a strong bucket`, 'bucket_kind')
  }
  if (bucket?.consistency === 'available' && (parts > 1 || keys.length > 1)) {
    return new Refusal(`${start} its bucket is available. Use a strong bucket`, 'bucket_kind')
  }
  return undefined
}

/**
 * Checks the commands for the selected database.
 * @throws Refusal, unless the transaction may run without being atomic
 */
function checkNonAtomic(
  client: RedisClient,
  problem: Refusal,
  calls: readonly CommandCall[],
  watched: readonly Watched[],
): void {
  // WATCH shows that the client relies on atomicity, whatever the bucket allows.
  if (watched.length > 0) throw problem
  const bucket = checkAllowsNonAtomic(client, problem, 'If MULTI is only a batch for you')
  if (bucket.conflict === 'merge') checkRemovesNothingRead(client, bucket, calls.filter(isDataCall))
}

async function exec(client: RedisClient): Promise<Reply> {
  const { transaction } = client
  if (transaction?.queued === undefined) throw new Refusal('ERR EXEC without MULTI')
  // The commands stay in memory even if the connection closes, so they must stay in the budget too.
  transaction.isRunning = true
  client.resets.delete(transaction.reset)
  try {
    if (transaction.isSpoiled) throw new Refusal('EXECABORT Transaction discarded because of previous errors.')
    return await runQueued(client, transaction.queued, transaction.watched)
  } catch (thrown) {
    if (thrown instanceof Refusal && wasDropped(client, thrown)) {
      transaction.isRunning = false
      new DroppedCommands(client).end(true)
    }
    // A watched key has changed, which Redis reports with a null reply. A hedged SET NX has the
    // same code, but may still apply.
    const error = thrown instanceof StoreRefusal ? thrown.error : undefined
    if (error?.code === 'PRECONDITION_FAILED' && error.outcome === 'none') return nullArray
    throw thrown
  } finally {
    endTransaction(client)
  }
}

async function runQueued(
  client: RedisClient,
  calls: readonly CommandCall[],
  watched: readonly Watched[],
): Promise<Reply[]> {
  const selected = client.database
  const databases = databasesOf(calls, selected)
  let replies: ReadonlyMap<CommandCall, Reply> = new Map()
  try {
    // The checks and the commands use the client's selected database, so it is switched for their
    // duration. The transaction's own SELECTs take effect later, in `runInOrder`.
    for (const [database, own] of databases) {
      client.database = database
      const problem = databases.size > 1 ? severalDatabases : whyNotAtomic(client, calls, watched)
      if (problem !== undefined) checkNonAtomic(client, problem, own, watched)
      else replies = await runAtomically(client, calls.filter(isInSequence), watched)
    }
  } finally {
    client.database = selected
  }
  // If the transaction subscribes to a channel, the confirmation is part of EXEC's reply. Hold
  // messages back, or the client could get one before it knows that it has subscribed.
  if (calls.some(({ command }) => command.group === 'pubsub')) client.holdMessages()
  return runInOrder(client, calls, replies)
}

/**
 * Returns the databases whose data a transaction uses, or else the selected one, with their commands.
 * @throws Refusal if a SELECT would fail, because the later commands would have no database
 */
function databasesOf(calls: readonly CommandCall[], selected: number): ReadonlyMap<number, readonly CommandCall[]> {
  const used = new Map<number, CommandCall[]>()
  let database = selected
  for (const call of calls) {
    if (call.command.name === 'select') database = selectedBy(call)
    else if (isInSequence(call) || isOutsideSequence(call)) {
      if (!used.has(database)) used.set(database, [])
      used.get(database)!.push(call)
    }
  }
  return used.size === 0 ? used.set(selected, []) : used
}

function selectedBy({ args }: CommandCall): number {
  try {
    return databaseOf(args[1]!)
  } catch (thrown) {
    throw afterFailedSelect(refusalOf(thrown).text)
  }
}

/** Runs scripts and data commands on keys of one slot, and returns the reply to each. */
async function runAtomically(
  client: RedisClient,
  calls: readonly CommandCall[],
  watched: readonly Watched[],
): Promise<ReadonlyMap<CommandCall, Reply>> {
  if (calls.length + watched.length === 0) return new Map()
  if (watched.some(({ etag }) => etag !== etagWithoutBucket) && findBucket(client) === undefined)
    throw refusalOf(new SunwiseError('PRECONDITION_FAILED', 'The bucket of a watched key was deleted'))
  const replies = calls.every(isDataCall)
    ? await new Promise<readonly Reply[] | Refusal>((resolve) =>
        runInSlot(client, { calls, watched, mayStop: false }, resolve),
      )
    : await runWithScripts(client, calls, watched).catch(refusalOf)
  if (replies instanceof Refusal) throw replies
  return new Map(calls.map((call, index) => [call, replies[index]!]))
}

/** Runs the commands that have no reply yet, one after another. Returns the replies of all. */
async function runInOrder(
  client: RedisClient,
  calls: readonly CommandCall[],
  known: ReadonlyMap<CommandCall, Reply>,
): Promise<Reply[]> {
  const replies: Reply[] = []
  const { signal } = client
  const { listener, services } = client.server
  const deadlineMs = services.clock.monotonicMs() + RedisLimits.execMsMax
  const isLate = (): boolean => services.clock.monotonicMs() > deadlineMs
  // Half of a transaction would do more harm than a late write. So in a strong bucket, EXEC has its
  // own time limit, even if its connection has ended.
  const lasting = {
    get aborted(): boolean {
      return client.isGone && (isLate() || listener.hasStopped)
    },
  }
  let bytes = 0
  let { database } = client
  const run = (call: CommandCall): Reply | Promise<Reply> => {
    client.signal = isInStrongBucket(client, call) ? lasting : signal
    // Without a client, a read has no use, and a subscription would never end.
    const isUseless = (client.isGone || client.isLost) && !mayWrite(call.command)
    if ((client.signal.aborted || isUseless) && call.command.name !== 'select') return abandoned
    if (isLate()) return tooLate
    if (bytes > RedisLimits.replyBytesMax && !client.isGone && !client.isLost) return replyTooLarge
    return new Promise((resolve) => serve(client, call, resolve))
  }
  listener.lastingRequests++
  try {
    for (const call of calls) {
      // A command that has already run keeps its reply even beyond the limits, because a refusal
      // would tell the client that it was not applied.
      if (!known.has(call)) await new Promise<void>((resolve) => client.whenCaughtUp(resolve))
      const reply = known.has(call) ? known.get(call)! : await inTurn(client, () => run(call))
      if (call.command.name === 'select') database = databaseOf(call.args[1]!)
      countPart(client, call, reply === tooLate ? abandoned : reply, database)
      if (client.isGone || client.isLost) replies.length = 0
      bytes += replyBytes(reply)
      replies.push(mayWrite(call.command) ? reply : replyOfRead(reply))
    }
  } finally {
    listener.lastingRequests--
    client.signal = signal
  }
  return replies
}

/** FLUSHALL is the only command that also writes to other databases than the selected one. */
const isInStrongBucket = (client: RedisClient, { command }: CommandCall): boolean =>
  command.name !== 'flushall' && client.server.services.buckets.find(bucketNameOf(client))?.consistency === 'strong'

/** No key has this ETag, so EXEC fails if the bucket has been created by then. */
const etagWithoutBucket = '0'.repeat(32)

/** Returns the ETag of a key's value, or of its absence (model/versions/strong/absences.ts). */
async function etagOf(client: RedisClient, bucket: ResolvedBucket, key: Uint8Array): Promise<ETag | undefined> {
  const { router, cluster, clusterVersion } = client.server.services
  const options = { user: client.caller?.name }
  // A value needs no request to the leader.
  const found = await settled<ReadResponse>((done) => router.get(bucket, key, options, done))
  if (found.values.length > 0) return found.etag
  if (cluster !== undefined && clusterVersion() < firstVersionWith.watchedAbsences) return undefined
  const { results } = await settled<TransactionResponse>((done) =>
    router.transact(bucket, [{ op: 'get', key, watches: true }], options, done),
  )
  return (results[0] as { readonly response: ReadResponse }).response.etag
}

async function watch(client: RedisClient, [, ...keys]: readonly string[]): Promise<Reply> {
  const transaction = transactionOf(client)
  const { database } = client
  const { watched } = transaction
  // The transaction counts as spoiled until WATCH has succeeded. A client may ignore an error of
  // WATCH, or may have pipelined its EXEC already. That EXEC must fail, or it would commit without
  // checking the keys.
  const wasSpoiled = transaction.isSpoiled
  transaction.isSpoiled = true
  if (commonSlotOf([...keys, ...watched.map(({ key }) => key)]) === undefined) throw crossSlot
  // Only a bucket that exists can notice a change.
  const mayCreate = client.caller?.may('write', bucketNameOf(client)) === true
  const bucket = findBucket(client) ?? (mayCreate ? await ensureBucket(client) : undefined)
  if (bucket?.conflict === 'merge') throw needsOneOrder('WATCH', bucket.name)
  if (bucket?.consistency === 'available')
    throw new Refusal('ERR WATCH needs a strong bucket, and this one is available', 'bucket_kind')
  for (const key of new Set(keys)) {
    if (watched.some((each) => each.key === key && each.database === database)) continue
    // Each watched key is one operation of the store's transaction, and the commands need one more.
    if (watched.length === Limits.transactionOperationsMax - 1) {
      throw new Refusal(`ERR cannot watch more than ${watched.length} keys`, 'too_large')
    }
    const etag = bucket === undefined ? etagWithoutBucket : await etagOf(client, bucket, toBytes(key))
    // If the connection has closed during the read, the transaction has ended, and nothing would
    // release a new reservation.
    const refusal = client.transaction === transaction ? reserve(client, transaction, key.length) : undefined
    if (refusal !== undefined) throw refusal
    watched.push({ database, key, etag })
  }
  transaction.isSpoiled = wasSpoiled
  return ok
}

const declared = { group: 'transactions', arity: 1, role: 'monitor', syntax: '', inTransaction: 'runs' } as const

export const transactionCommands: readonly ServerCommand[] = [
  {
    ...declared,
    name: 'multi',
    inTransaction: 'refused',
    summary: 'Begins a transaction. Its keys must have one slot, unless the bucket has `nonAtomicMulti`.',
    serve: (client) => {
      transactionOf(client).queued = []
      return ok
    },
  },
  { ...declared, name: 'exec', summary: 'Runs the commands since MULTI.', serve: exec },
  {
    ...declared,
    name: 'discard',
    summary: 'Drops the commands since MULTI.',
    serve: (client) => {
      if (client.transaction?.queued === undefined) throw new Refusal('ERR DISCARD without MULTI')
      endTransaction(client)
      return ok
    },
  },
  {
    ...declared,
    name: 'watch',
    inTransaction: 'refused',
    arity: -2,
    role: 'read',
    keys: allKeys,
    syntax: 'key [key ...]',
    summary: 'Lets the next EXEC fail if a key changes. All keys of that transaction must have one slot.',
    serve: watch,
  },
  {
    name: 'unwatch',
    group: 'transactions',
    arity: 1,
    role: 'monitor',
    syntax: '',
    summary: 'Forgets the watched keys.',
    serve: (client) => {
      // Within MULTI, this runs as a part of EXEC, which ends the transaction itself.
      if (client.transaction?.queued === undefined) endTransaction(client)
      return ok
    },
  },
]
