/**
 * Runs Redis data commands on keys of one slot, such as HSET or MGET, by turning them into requests
 * to the router. The requests depend on the command and its bucket:
 *
 * - A read fetches its keys, and runs on this thread, unless it returns no values and they are too
 *   large to fetch.
 * - In a strong bucket, commands that include a write travel to the leader of their slot as one
 *   command sequence (model/redis/command-sequence.ts).
 * - In an available bucket, a write becomes puts and deletes, if it does not depend on a stored
 *   value (available-writes.ts).
 * - In a merging bucket, a write becomes edits, if it needs no total order (merging-writes.ts).
 * - A command that exceeds the light work limit changes nothing, and is retried with the full limit
 *   when its turn comes (heavy-work.ts).
 *
 * A slot is one of the 16,384 groups into which keys are hashed, as in Redis Cluster. A `Keyspace`
 * runs commands on a local copy of their keys, and collects their changes.
 */

import { waitMsOf } from '../../base/collections/wait-queue.ts'
import { SunwiseError } from '../../base/errors.ts'
import { pooledBytesMax, pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { BucketLimits, Limits } from '../../config.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import { encodeCommandSequence, repliesIn, runCommands } from '../../model/redis/command-sequence.ts'
import { Keyspace, type KeyspaceOptions } from '../../model/redis/keyspace.ts'
import { ok, Refusal, type Reply } from '../../model/redis/reply.ts'
import { tooMuchWork } from '../../model/redis/work.ts'
import type { ResolvedBucket, WriteOperation } from '../../model/requests.ts'
import { freeBuffer } from '../../os/free-memory.ts'
import { allocateTracked, discardValues } from '../../os/response-buffers.ts'
import { writeAvailable } from './available-writes.ts'
import { permissionRefusal } from './calls.ts'
import type { RedisClient } from './client.ts'
import {
  checksOf,
  contentIn,
  type DataCommandGroup,
  distinctKeysOf,
  fetchKeys,
  isWriteCall,
  keyspaceOptionsOf,
  newSeed,
  type Replied,
  type WorkLimit,
} from './command-group.ts'
import { ensureBucket, findBucket } from './databases.ts'
import { notWritten, refusalOf, StoreRefusal } from './errors.ts'
import { writeMerging } from './merging-writes.ts'
import { borrowingOptionsOf, contentTypeOf, writeOptionsOf } from './store-options.ts'

const noOptions = {}
const onlyOk: readonly Reply[] = [ok]
/** Supplies the role for an EXEC that has watched keys but no data commands. */
const watchCommand = { name: 'watch', role: 'read' } as const

/** Runs commands on keys of one slot, in order and atomically. Calls `done` once, possibly at once. */
export function runInSlot(client: RedisClient, group: DataCommandGroup, done: Replied): void {
  // The first attempt has the light work limit. If the full limit is exceeded too, a transaction
  // fails as a whole. In a pipeline only the first command fails, and the caller runs the others
  // again.
  attempt(client, group, 'light', (replies) => {
    const isLarge = isLargeRead(group, replies)
    if (!isLarge && !isTooMuchWork(group, replies)) return done(replies)
    const running = isLarge ? readLarge(client, group) : runHeavy(client, group)
    running.catch(refusalOf).then((result) => {
      if (!isTooMuchWork(group, result)) done(result)
      else done(group.mayStop ? [tooMuchWork] : tooMuchWork)
    })
  })
}

const runHeavy = (client: RedisClient, group: DataCommandGroup): Promise<readonly Reply[] | Refusal> =>
  client.server.heavyWork.run(client, () => new Promise((resolve) => attempt(client, group, 'full', resolve)))

/**
 * Say 200 clients each send an MGET of 8 MB, and read their replies more slowly than the store
 * produces them. Most replies would find no memory, and be dropped. So each read first waits until
 * its reply would fit. It waits outside the queue of heavy work, which slow clients must not block.
 */
function readLarge(client: RedisClient, group: DataCommandGroup): Promise<readonly Reply[] | Refusal> {
  const { admission } = client.server.services
  const user = client.caller?.name ?? ''
  const fits = (): boolean => admission.admitsResponse(user, BucketLimits.transactionResponseBytesMax)
  return client.server.largeReads.run(user, async () => {
    // If the wait ends in vain, the command still runs, because its reply may be small.
    await admission.responseQueue.reserve(user, fits, waitMsOf(Limits.timeoutMsDefault), client.closed).catch(() => {})
    return runHeavy(client, group)
  })
}

/** Whether the values were too large for the light attempt to fetch (`fetchKeys`). */
const isLargeRead = ({ calls }: DataCommandGroup, replies: readonly Reply[] | Refusal): boolean =>
  replies instanceof StoreRefusal && replies.error.code === 'RESPONSE_LIMIT' && !calls.some(isWriteCall)

const isTooMuchWork = ({ calls }: DataCommandGroup, replies: readonly Reply[] | Refusal): boolean =>
  !(replies instanceof Refusal) && replies.length === 0 && calls.length > 0

/** Like `runInSlot`, but `done` gets no replies if the commands exceed the limit on work. */
function attempt(client: RedisClient, group: DataCommandGroup, limit: WorkLimit, done: Replied): void {
  const writeCall = group.calls.find(isWriteCall)
  const isWrite = writeCall !== undefined
  const refusal = permissionRefusal(client, (writeCall ?? group.calls[0])?.command ?? watchCommand)
  if (refusal !== undefined) return done(refusal)
  let bucket: ResolvedBucket | undefined
  try {
    bucket = findBucket(client)
  } catch (thrown) {
    return done(refusalOf(thrown))
  }
  if (bucket === undefined && isWrite) {
    ensureBucket(client).then(
      (created) => write(client, created, group, limit, done),
      (thrown) => done(refusalOf(thrown instanceof SunwiseError ? notWritten(thrown) : thrown)),
    )
  } else if (bucket === undefined) done(runReads(client, group, limit, () => undefined))
  else if (isWrite) write(client, bucket, group, limit, done)
  else read(client, bucket, group, limit, done)
}

function read(
  client: RedisClient,
  bucket: ResolvedBucket,
  group: DataCommandGroup,
  limit: WorkLimit,
  done: Replied,
): void {
  const { calls, watched } = group
  const keys = distinctKeysOf(calls)
  if (keys.length === 1 && watched.length === 0) {
    // HGET needs a few bytes of a large hash. So the commands borrow the value, and only their
    // replies are copied.
    const { router } = client.server.services
    return router.get(bucket, toBytes(keys[0]!), borrowingOptionsOf(client), (error, response) => {
      if (response === undefined) return done(refusalOf(error))
      const content = contentIn(response)
      const borrowed = runReads(client, group, limit, () => content)
      const replies = borrowed instanceof Refusal ? borrowed : withOwnBytes(borrowed, content?.value)
      discardValues(response.values)
      done(replies)
    })
  }
  fetchKeys(client, bucket, calls, watched, limit).then(
    (contents) => done(runReads(client, group, limit, (key) => contents.get(key))),
    (thrown) => {
      // EXISTS of ten values of 1 MB cannot fetch them atomically, but its reply is small. So it
      // runs where the values are. That costs as much as a write, so it is the last resort.
      const isTooLarge = limit === 'full' && thrown instanceof SunwiseError && thrown.code === 'RESPONSE_LIMIT'
      if (isTooLarge && calls.some(({ command }) => command.needs !== undefined))
        write(client, bucket, group, limit, done)
      else done(refusalOf(thrown))
    },
  )
}

/** Copies the bytes in the replies to reads of a borrowed value. Replies with the whole value share one copy. */
function withOwnBytes(replies: readonly Reply[], value: Uint8Array | undefined): Reply[] {
  let whole: Uint8Array | undefined
  const own = (reply: Reply): Reply => {
    if (!(reply instanceof Uint8Array)) return Array.isArray(reply) ? reply.map(own) : reply
    if (reply !== value) return copyForReply(reply)
    whole ??= copyForReply(reply)
    return whole
  }
  return replies.map(own)
}

function copyForReply(bytes: Uint8Array): Uint8Array {
  if (bytes.length <= pooledBytesMax) return pooledCopyOf(bytes)
  const copy = allocateTracked(bytes.length)
  copy.set(bytes)
  return copy
}

/** Runs commands on keys that were already fetched. It never throws, because it runs within callbacks of the router. */
function runReads(
  client: RedisClient,
  group: DataCommandGroup,
  limit: WorkLimit,
  contentOf: KeyspaceOptions['contentOf'],
): Reply[] | Refusal {
  try {
    return runCommands(new Keyspace(keyspaceOptionsOf(client, limit, contentOf)), group)
  } catch (thrown) {
    return refusalOf(thrown)
  }
}

function write(
  client: RedisClient,
  bucket: ResolvedBucket,
  group: DataCommandGroup,
  limit: WorkLimit,
  done: Replied,
): void {
  const { calls, watched, mayStop } = group
  if (bucket.consistency !== 'strong') {
    const writing = (bucket.conflict === 'merge' ? writeMerging : writeAvailable)(client, bucket, group, limit)
    return void writing.then(done, (thrown) => done(refusalOf(thrown)))
  }
  const { router } = client.server.services
  const put = putOf(client, bucket, group)
  if (put !== undefined) return router.mutate(bucket, put, (error) => done(error ? refusalOf(error) : onlyOk))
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
    isHeavy: limit === 'full',
    calls,
  })
  const request = {
    key: toBytes(own[0] ?? keys[0]!),
    checks,
    value,
    neverGrows: calls.every(({ command }) => command.neverGrows),
    options: writeOptionsOf(client),
  }
  router.runCommandSequence(bucket, request, (error, output) =>
    done(output === undefined ? refusalOf(error) : repliesIn(output)),
  )
  // The router has copied it.
  freeBuffer(value)
}

/**
 * Returns the put that has the effect of a group, if that is an MSET of one key. Most parts of an
 * MSET across slots are, and a shard applies a put in place.
 */
function putOf(client: RedisClient, bucket: ResolvedBucket, group: DataCommandGroup): WriteOperation | undefined {
  if (group.calls.length !== 1 || group.watched.length > 0) return undefined
  const { command, args } = group.calls[0]!
  if (command.name !== 'mset' || args.length !== 3 || args[2]!.length > bucket.valueBytesMax) return undefined
  const value = Buffer.from(args[2]!, 'latin1')
  const { signal, user, timeoutMs } = writeOptionsOf(client)
  const options = { contentType: contentTypeOf(value), needsResponse: false, signal, user, timeoutMs }
  return { op: 'put', key: toBytes(args[1]!), value, options }
}
