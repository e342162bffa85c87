/**
 * Runs Redis data commands, such as HSET or MGET, by turning them into requests to the router. The
 * requests depend on the command and its bucket:
 *
 * - A read fetches its keys, and runs on this thread.
 * - In a strong bucket, commands that include a write travel to the leader of their slot as one
 *   command sequence (model/redis/command-sequence.ts).
 * - In an available bucket, a write becomes puts and deletes, if it does not depend on a stored
 *   value.
 * - In a merging bucket, a write becomes edits, if it needs no total order (merging-keyspace.ts).
 * - A command with keys in several slots is split by slot, if the command allows that.
 * - A RENAME that cannot be atomic becomes a copy and a delete, if the bucket allows that (rename.ts).
 * - A command that exceeds the light work limit changes nothing, and is retried with the full limit
 *   when its turn comes (heavy-work.ts).
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster. A `Keyspace`
 * runs commands on a local copy of their keys, and collects their changes.
 */

import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { Limits, RedisLimits } from '../../config.ts'
import { textOf, toBytes } from '../../model/redis/binary-text.ts'
import type { DataCommand } from '../../model/redis/command.ts'
import { encodeCommandSequence, repliesIn, runCommands, unitsMaxOf } from '../../model/redis/command-sequence.ts'
import { Keyspace, type KeyspaceOptions, replyTooLarge } from '../../model/redis/keyspace.ts'
import { isError, ok, Refusal, type Reply } from '../../model/redis/reply.ts'
import { tooMuchWork } from '../../model/redis/work.ts'
import type {
  CheckOperation,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
  WriteResponse,
} from '../../model/requests.ts'
import { removesValues } from '../../model/versions/merging/edit.ts'
import type { Content } from '../../model/versions/mutation.ts'
import { freeBuffer } from '../../os/free-memory.ts'
import { settled } from '../../os/settled.ts'
import { checkStillAllowed, permissionRefusal } from './calls.ts'
import type { CommandCall, RedisClient, Watched } from './client.ts'
import { ensureBucket, findBucket } from './databases.ts'
import { crossSlot, notWritten, refusalOf, StoreRefusal } from './errors.ts'
import { isIfAbsent, MergingKeyspace, needsOneOrder } from './merging-keyspace.ts'
import { renameByCopy } from './rename.ts'
import { commonSlotOf, slotOf } from './slots.ts'
import { expiryOptionsOf, readOptionsOf, writeOptionsOf } from './store-options.ts'

export type DataCall = CommandCall<DataCommand>

/** Commands on keys of one slot. */
export type DataRun = {
  readonly calls: readonly DataCall[]
  readonly watched: readonly Watched[]
  /**
   * Whether the later commands may be left for another request if the commands are much work. True
   * for a pipeline. False for a transaction, whose commands must all run
   * (model/redis/command-sequence.ts: runCommands).
   */
  readonly mayStop: boolean
}

/**
 * Receives one reply for each command that has run, or the reason why none has run. That reason is
 * PRECONDITION_FAILED if a watched key has changed.
 */
export type Replied = (replies: readonly Reply[] | Refusal) => void

const noOptions = {}
/** Supplies the role for an EXEC that has watched keys but no data commands. */
const watchCommand = { name: 'watch', role: 'read' } as const
export const nothingWatched: readonly Watched[] = []
/** Maximum number of slots or keys that one command reads or writes concurrently. */
export const partsMax = 64

export const isDataCall = (call: CommandCall): call is DataCall => 'run' in call.command

/** Runs commands on keys of one slot, in order and atomically. Calls `done` once, possibly at once. */
export function runInSlot(client: RedisClient, run: DataRun, done: Replied): void {
  // The first attempt has the light work limit. If the full limit is exceeded too, a transaction
  // fails as a whole. In a pipeline only the first command fails, and the caller runs the others
  // again.
  attempt(client, run, false, (replies) => {
    if (!isTooMuchWork(run, replies)) return done(replies)
    client.server.heavyWork
      .run(client, () => new Promise<readonly Reply[] | Refusal>((resolve) => attempt(client, run, true, resolve)))
      .catch(refusalOf)
      .then((result) => done(!isTooMuchWork(run, result) ? result : run.mayStop ? [tooMuchWork] : tooMuchWork))
  })
}

const isTooMuchWork = ({ calls }: DataRun, replies: readonly Reply[] | Refusal): boolean =>
  !(replies instanceof Refusal) && replies.length === 0 && calls.length > 0

/** Like `runInSlot`, but `done` gets no replies if the commands exceed the limit on work. */
function attempt(client: RedisClient, run: DataRun, isHeavy: boolean, done: Replied): void {
  const writeCall = run.calls.find(isWriteCall)
  const isWrite = writeCall !== undefined
  const refusal = permissionRefusal(client, (writeCall ?? run.calls[0])?.command ?? watchCommand)
  if (refusal !== undefined) return done(refusal)
  let bucket: ResolvedBucket | undefined
  try {
    bucket = findBucket(client)
  } catch (thrown) {
    return done(refusalOf(thrown))
  }
  if (bucket === undefined && isWrite) {
    ensureBucket(client).then(
      (created) => write(client, created, run, isHeavy, done),
      (thrown) => done(refusalOf(thrown instanceof SunwiseError ? notWritten(thrown) : thrown)),
    )
  } else if (bucket === undefined) done(runReads(client, run, isHeavy, () => undefined))
  else if (isWrite) write(client, bucket, run, isHeavy, done)
  else read(client, bucket, run, isHeavy, done)
}

const runOf = (call: DataCall): DataRun => ({ calls: [call], watched: nothingWatched, mayStop: false })
const isWriteCall = ({ command }: DataCall): boolean => command.role === 'write'
const newSeed = (): number => (Math.random() * 0x4000_0000) | 0

function distinctKeysOf(calls: readonly DataCall[]): readonly string[] {
  const { keys } = calls[0] ?? { keys: [] }
  return calls.length === 1 && keys.length === 1 ? keys : [...new Set(calls.flatMap((call) => call.keys))]
}

/** Returns the operations that fail a transaction if a watched key has changed. */
export function checksOf(watched: readonly Watched[]): CheckOperation[] {
  return watched.map(({ key, etag }) => ({
    op: 'check',
    key: toBytes(key),
    options: etag === undefined ? { ifNoneMatch: '*' } : { ifMatch: [etag] },
  }))
}

function contentIn({ values: [stored] }: ReadResponse): Content | undefined {
  return stored && { value: stored.value, contentType: stored.contentType, expiresAtMs: stored.expiresAtMs ?? 0 }
}

// Reads.

function read(client: RedisClient, bucket: ResolvedBucket, run: DataRun, isHeavy: boolean, done: Replied): void {
  const { calls, watched } = run
  const keys = distinctKeysOf(calls)
  if (keys.length === 1 && watched.length === 0) {
    return client.server.services.router.get(bucket, toBytes(keys[0]!), readOptionsOf(client), (error, response) =>
      done(response === undefined ? refusalOf(error) : runReads(client, run, isHeavy, () => contentIn(response))),
    )
  }
  fetch(client, bucket, keys, watched).then(
    (contents) => done(runReads(client, run, isHeavy, (key) => contents.get(key))),
    (thrown) => done(refusalOf(thrown)),
  )
}

function optionsOf(client: RedisClient, isHeavy: boolean, contentOf: KeyspaceOptions['contentOf']): KeyspaceOptions {
  const { clock, limits } = client.server.services
  const { valueBytesMax } = limits
  return { nowMs: clock.epochMs(), valueBytesMax, seed: newSeed(), contentOf, unitsMax: unitsMaxOf(isHeavy) }
}

/** Runs commands on keys that were already fetched. It never throws, because it runs within callbacks of the router. */
function runReads(
  client: RedisClient,
  run: DataRun,
  isHeavy: boolean,
  contentOf: KeyspaceOptions['contentOf'],
): Reply[] | Refusal {
  try {
    return runCommands(new Keyspace(optionsOf(client, isHeavy, contentOf)), run)
  } catch (thrown) {
    return refusalOf(thrown)
  }
}

/** Reads keys. The read is atomic if they share a slot and fit into one transaction. */
async function fetch(
  client: RedisClient,
  bucket: ResolvedBucket,
  keys: readonly string[],
  watched: readonly Watched[],
): Promise<Map<string, Content | undefined>> {
  const { router } = client.server.services
  const contents = new Map<string, Content | undefined>()
  const isAtomic =
    bucket.consistency === 'strong' &&
    keys.length <= Limits.transactionOperationsMax &&
    commonSlotOf(keys) !== undefined
  if (isAtomic || watched.length > 0) {
    // A watched key that is also read gets no check, or it would count twice towards the limit of
    // operations. Its ETag is compared below instead.
    const checks = checksOf(watched.filter(({ key }) => !keys.includes(key)))
    const operations = [...keys.map((key) => ({ op: 'get', key: toBytes(key) }) as const), ...checks]
    const { results } = await settled<TransactionResponse>((done) =>
      router.transact(bucket, operations, readOptionsOf(client), done),
    )
    for (const [index, key] of keys.entries()) {
      const { response } = results[index] as { readonly response: ReadResponse }
      const etag = response.values.length > 0 ? response.etag : undefined
      if (watched.some((each) => each.key === key && each.etag !== etag))
        throw new SunwiseError('PRECONDITION_FAILED', 'A watched key has changed')
      contents.set(key, contentIn(response))
    }
    return contents
  }
  let bytes = 0
  await inParts(client, 'read', keys, async (key) => {
    const response = await settled<ReadResponse>((done) =>
      router.get(bucket, toBytes(key), readOptionsOf(client), done),
    )
    contents.set(key, contentIn(response))
    bytes += response.values[0]?.value.length ?? 0
    if (bytes > RedisLimits.replyBytesMax) throw replyTooLarge
  })
  return contents
}

// Writes.

function write(client: RedisClient, bucket: ResolvedBucket, run: DataRun, isHeavy: boolean, done: Replied): void {
  const { calls, watched, mayStop } = run
  if (bucket.consistency !== 'strong') {
    const writing = (bucket.conflict === 'merge' ? writeMerging : writeAvailable)(client, bucket, run, isHeavy)
    return void writing.then(done, (thrown) => done(refusalOf(thrown)))
  }
  const keys = distinctKeysOf(calls)
  const checks = checksOf(watched)
  // A sequence may use only the request's key and the keys of its checks. So each further key gets
  // a check without a condition. If possible, the request's key is not watched, because it would
  // count twice towards the limit of operations, and fail a transaction of 256 keys.
  const own = watched.length === 0 ? keys : keys.filter((key) => !watched.some((each) => each.key === key))
  for (let at = 1; at < own.length; at++) checks.push({ op: 'check', key: toBytes(own[at]!), options: noOptions })
  const value = encodeCommandSequence({
    version: client.version,
    seed: newSeed(),
    valueBytesMax: bucket.valueBytesMax,
    ttlMs: bucket.ttlMs,
    mayStop,
    isHeavy,
    calls,
  })
  const request = {
    key: toBytes(own[0] ?? keys[0]!),
    checks,
    value,
    neverGrows: calls.every(({ command }) => command.neverGrows),
    options: writeOptionsOf(client),
  }
  client.server.services.router.runCommandSequence(bucket, request, (error, output) =>
    done(output === undefined ? refusalOf(error) : repliesIn(output)),
  )
  // The router has copied it.
  freeBuffer(value)
}

/**
 * The keyspace of an available bucket. It refuses a write that depends on the stored value, such as
 * INCR, because another client could change the value between the read and the write. Only a delete
 * may read its keys, to count them for its reply.
 */
class BlindKeyspace extends Keyspace {
  #isBlind = false

  override run(command: DataCommand, args: readonly string[], replyBytesMax?: number): Reply {
    // `sum` identifies DEL and UNLINK.
    this.#isBlind = command.role === 'write' && command.acrossSlots !== 'sum'
    return super.run(command, args, replyBytesMax)
  }

  protected override find(key: string): Content | undefined {
    if (this.#isBlind) throw needsStrongBucket
    return super.find(key)
  }
}

const needsStrongBucket = new Refusal(
  'ERR the bucket of this database is available, not strong. It allows only reads, DEL, and SET without conditions',
)

async function writeAvailable(
  client: RedisClient,
  bucket: ResolvedBucket,
  run: DataRun,
  isHeavy: boolean,
): Promise<readonly Reply[]> {
  if (run.watched.length > 0) throw needsStrongBucket
  const { router } = client.server.services
  const contents = await fetch(client, bucket, distinctKeysOf(run.calls), nothingWatched)
  const options = optionsOf(client, isHeavy, (key) => contents.get(key))
  const keyspace = new BlindKeyspace({ ...options, valueBytesMax: bucket.valueBytesMax, ttlMs: bucket.ttlMs })
  const replies = runCommands(keyspace, run)
  if (replies.length === 0) return replies
  await writeInParts(client, [...keyspace.changes], ([key, content]) => {
    // The keyspace has already applied the bucket's default time to live.
    const options = {
      ...writeOptionsOf(client),
      ...(content && { contentType: content.contentType, ...expiryOptionsOf(content.expiresAtMs) }),
    }
    const op = content === undefined ? 'delete' : 'put'
    return settled((done) => router.mutate(bucket, { op, key: toBytes(key), value: content?.value, options }, done))
  })
  return replies
}

async function writeMerging(
  client: RedisClient,
  bucket: ResolvedBucket,
  run: DataRun,
  isHeavy: boolean,
): Promise<readonly Reply[]> {
  if (run.watched.length > 0) throw needsOneOrder('WATCH', bucket.name)
  if (!run.mayStop && run.calls.length > 1 && run.calls.some(({ command, args }) => isIfAbsent(command, args)))
    throw needsOneOrder('A MULTI with SET NX', bucket.name, 'Or send SET NX by itself')
  const { router } = client.server.services
  // Suppose a pipeline has INCR and then GET. The reply to INCR comes from the replica, and
  // includes the increments of other clients. GET would read the older copy, and could return less.
  // So a read that follows a write is left for the next request, which fetches the key again.
  const firstWrite = run.calls.findIndex(isWriteCall)
  const end =
    run.mayStop && firstWrite >= 0 ? run.calls.findIndex((call, at) => at > firstWrite && !isWriteCall(call)) : -1
  const calls = end < 0 ? run.calls : run.calls.slice(0, end)
  const contents = await fetch(client, bucket, distinctKeysOf(calls), nothingWatched)
  const options = optionsOf(client, isHeavy, (key) => contents.get(key))
  // Drop the keys that have expired since they were read. Otherwise, in a MULTI with INCR and
  // EXPIRE, the incremented value would inherit the past expiry and vanish from the copy. EXPIRE
  // would find no key, and the edit would create a counter that never expires.
  for (const [key, content] of contents)
    if (content?.expiresAtMs && content.expiresAtMs <= options.nowMs) contents.delete(key)
  const keyspace = new MergingKeyspace(options, bucket)
  const replies = runCommands(keyspace, { calls, mayStop: run.mayStop })
  if (replies.length === 0) return replies
  const { edits, dropsTotalAt, createsAt } = keyspace
  // The replica may refuse a SET NX, and must not refuse its neighbours in the pipeline with it.
  if (createsAt !== undefined && calls.length > 1)
    return writeMerging(client, bucket, { ...run, calls: calls.slice(0, createsAt || 1) }, isHeavy)
  // In a pipeline of INCR and DEL, the DEL waits for the next request, so that INCR gets a true total.
  if (run.mayStop && dropsTotalAt !== undefined)
    return writeMerging(client, bucket, { ...run, calls: calls.slice(0, dropsTotalAt) }, isHeavy)
  // Suppose a MULTI reads a key and then deletes it, and another client writes the key between this
  // node's read and its edit. The edit would remove that write too, although no client has ever
  // read it. So such a transaction is refused. An increment reads too, as it returns the total.
  const readFirst = distinctKeysOf(
    calls.slice(0, calls.findLastIndex(isWriteCall)).filter((call) => !isWriteCall(call)),
  )
  const removesRead = !run.mayStop && edits.some(([key, edit]) => removesValues(edit) && readFirst.includes(key))
  if (removesRead || dropsTotalAt !== undefined) {
    throw needsOneOrder(
      'A MULTI that reads a key and then removes or replaces a value of it',
      bucket.name,
      'To drain a counter here, GET it and then DECRBY that amount, or use HGET and HINCRBY for a field',
    )
  }
  try {
    await writeInParts(client, edits, async ([key, edit]) => {
      const options = { ...writeOptionsOf(client), ...expiryOptionsOf(edit.expiresAtMs) }
      const write = { op: 'edit', key: toBytes(key), edit, options } as const
      keyspace.correct(
        replies,
        key,
        (await settled<WriteResponse>((done) => router.mutate(bucket, write, done))).totals!,
      )
    })
  } catch (thrown) {
    const isRefused = thrown instanceof SunwiseError && thrown.outcome === 'none' && !thrown.retryable
    if (isRefused && thrown.code === 'PRECONDITION_FAILED') return [calls[0]!.command.merging!.ifAbsent!.otherwise]
    // The store has refused the combined edit, perhaps because of only one command. That must not
    // fail the other commands of a pipeline, so retry the first command by itself. The others run
    // afterwards.
    if (!isRefused || !run.mayStop) throw thrown
    if (run.calls.length === 1) return [refusalOf(thrown)]
    return writeMerging(client, bucket, { ...run, calls: run.calls.slice(0, 1) }, isHeavy).catch((ofFirst) => [
      refusalOf(ofFirst),
    ])
  }
  return replies
}

// Commands with keys in any slots.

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
  const fitsOneRun = isInOneSlot && keys.length <= Limits.transactionOperationsMax
  if (command.acrossSlots === undefined || command.acrossSlots === 'read' || fitsOneRun) return runOne(client, call)
  // An MSET that lacks its last value must fail before any slot is written.
  if ((args.length - 1) % step !== 0) return refusalOfArguments(client, call)
  let sum = 0
  await writeInParts(client, splitBySlot(call, step), async (parts) => {
    for (const part of parts) {
      const reply = await runOne(client, part)
      // After the first part, some keys of this slot are already written.
      if (isError(reply)) throw part === parts[0] ? reply : partlyWritten(reply)
      sum += command.acrossSlots === 'sum' ? integerIn(reply) : 0
    }
  })
  return command.acrossSlots === 'sum' ? sum : ok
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
  return new Keyspace(optionsOf(client, false, () => undefined)).run(command, args)
}

function runOne(client: RedisClient, call: DataCall): Promise<Reply> {
  return new Promise((resolve) =>
    runInSlot(client, runOf(call), (replies) => resolve(replies instanceof Refusal ? replies : replies[0]!)),
  )
}

/** A strong bucket returns its replies already encoded, such as `:3` and a line break. */
function integerIn(reply: Reply): number {
  return typeof reply === 'number' ? reply : Number(textOf((reply as { bytes: Uint8Array }).bytes).slice(1))
}

/** Returns the commands for each slot. A slot with many keys has several, which must run in order. */
function splitBySlot({ command, args, keys }: DataCall, step: number): DataCall[][] {
  const slots = new Map<number, { command: DataCommand; args: string[]; keys: string[] }[]>()
  for (const [index, key] of keys.entries()) {
    const parts = slots.get(slotOf(key)) ?? []
    slots.set(slotOf(key), parts)
    if ((parts.at(-1)?.keys.length ?? Infinity) >= Limits.transactionOperationsMax) {
      parts.push({ command, args: [args[0]!], keys: [] })
    }
    parts.at(-1)!.keys.push(key)
    parts.at(-1)!.args.push(...args.slice(1 + index * step, 1 + (index + 1) * step))
  }
  return [...slots.values()]
}

/**
 * Like `inParts`, for writes. If one of several items fails, and another may have been written, the
 * error reports an unknown outcome.
 */
async function writeInParts<Item>(
  client: RedisClient,
  items: readonly Item[],
  run: (item: Item) => Promise<unknown>,
): Promise<void> {
  let possiblyWritten = 0
  try {
    await inParts(client, 'write', items, (item) => {
      possiblyWritten++
      return run(item).catch((thrown) => {
        if (refusalOf(thrown).text.startsWith('TRYAGAIN')) possiblyWritten--
        throw thrown
      })
    })
  } catch (thrown) {
    throw items.length === 1 || possiblyWritten === 0 ? thrown : partlyWritten(thrown)
  }
}

function partlyWritten(thrown: unknown): Refusal {
  const refusal = refusalOf(thrown)
  if (refusal.text.startsWith('UNKNOWN')) return refusal
  if (refusal instanceof StoreRefusal) return refusalOf(withOutcome(refusal.error, 'unknown'))
  return new Refusal(`UNKNOWN Some keys may be written, but not all: ${refusal.text}`)
}

/**
 * Runs `partsMax` items at a time, and lets other clients run between these parts. After a failure,
 * waits for the items that have started, and then rejects.
 */
async function inParts<Item>(
  client: RedisClient,
  role: 'read' | 'write',
  items: readonly Item[],
  run: (item: Item) => Promise<unknown>,
): Promise<void> {
  for (let at = 0; at < items.length; at += partsMax) {
    const results = await inTurn(client, () => {
      checkStillAllowed(client, role)
      return Promise.allSettled(items.slice(at, at + partsMax).map(run))
    })
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }
}

/** Runs one part of a command: at once if the thread's turn has time left, and else in a later turn. */
export async function inTurn<Result>(client: RedisClient, work: () => Result | Promise<Result>): Promise<Result> {
  const { scheduler } = client.server.services
  if (scheduler.mayWork(client)) return work()
  return new Promise((resolve) => scheduler.defer(client, () => resolve((async () => work())())))
}
