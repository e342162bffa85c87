/**
 * A **command group** is a list of data commands on keys of one slot. This file has what groups
 * need in all kinds of buckets: their keys, and a local copy of those keys for a `Keyspace`.
 */

import { noBytes } from '../../base/bytes.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import { scratchBytesMax } from '../../base/memory/scratch-bytes.ts'
import { noMemoryForValue } from '../../cluster/request-errors.ts'
import { Limits, RedisLimits } from '../../config.ts'
import { toBytes } from '../../model/redis/binary-text.ts'
import type { DataCommand } from '../../model/redis/command.ts'
import { unitsMaxOf } from '../../model/redis/command-sequence.ts'
import { type KeyspaceOptions, replyTooLarge } from '../../model/redis/keyspace.ts'
import type { Refusal, Reply } from '../../model/redis/reply.ts'
import { WorkCost } from '../../model/redis/work.ts'
import type {
  Callback,
  CheckOperation,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
} from '../../model/requests.ts'
import type { Content } from '../../model/versions/mutation.ts'
import { discardValues } from '../../os/response-buffers.ts'
import { settled } from '../../os/settled.ts'
import type { CommandCall, RedisClient, Watched } from './client.ts'
import { inParts } from './parts.ts'
import { commonSlotOf } from './slots.ts'
import { borrowingOptionsOf, readOptionsOf } from './store-options.ts'
import { readsOf, unchangedSince } from './watched-keys.ts'

export type DataCall = CommandCall<DataCommand>

/** Commands on keys of one slot. */
export type DataCommandGroup = {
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

/** A command group first gets the light limit on its work, and only if it exceeds that the full one (heavy-work.ts). */
export type WorkLimit = 'light' | 'full'

export const nothingWatched: readonly Watched[] = []

export const isDataCall = (call: CommandCall): call is DataCall => 'run' in call.command
export const isWriteCall = ({ command }: DataCall): boolean => command.role === 'write'
export const newSeed = (): number => (Math.random() * 0x4000_0000) | 0

export function distinctKeysOf(calls: readonly DataCall[]): readonly string[] {
  const first = calls[0]?.keys
  if (first?.length === 1 && calls.every(({ keys }) => keys.length === 1 && keys[0] === first[0])) return first
  const distinct = new Set<string>()
  for (const { keys } of calls) for (const key of keys) distinct.add(key)
  return [...distinct]
}

/** Returns the operations that fail a transaction if a watched key has changed. */
export function checksOf(watched: readonly Watched[]): CheckOperation[] {
  return watched.map(({ key, etag }) => ({ op: 'check', key: toBytes(key), options: unchangedSince(etag) }))
}

export function contentIn({ values: [stored] }: ReadResponse): Content | undefined {
  return stored && { value: stored.value, contentType: stored.contentType, expiresAtMs: stored.expiresAtMs ?? 0 }
}

/** Like `contentIn`, for a borrowed response, whose value the router reuses if it is small. */
function ownContentIn(response: ReadResponse): Content | undefined {
  const content = contentIn(response)
  if (content === undefined || content.value.length > scratchBytesMax) return content
  return { value: pooledCopyOf(content.value), contentType: content.contentType, expiresAtMs: content.expiresAtMs }
}

export function keyspaceOptionsOf(
  client: RedisClient,
  limit: WorkLimit,
  contentOf: KeyspaceOptions['contentOf'],
): KeyspaceOptions {
  const { clock, limits } = client.server.services
  const { valueBytesMax } = limits
  return { nowMs: clock.epochMs(), valueBytesMax, seed: newSeed(), contentOf, unitsMax: unitsMaxOf(limit === 'full') }
}

/**
 * Reads the keys of commands. The read is atomic if they share a slot and fit into one transaction. With the `light`
 * limit, it then rejects with RESPONSE_LIMIT instead of fetching values that are too much work.
 */
export async function fetchKeys(
  client: RedisClient,
  bucket: ResolvedBucket,
  calls: readonly DataCall[],
  watched: readonly Watched[],
  limit: WorkLimit,
): Promise<Map<string, Content | undefined>> {
  const keys = distinctKeysOf(calls)
  const { router } = client.server.services
  const contents = new Map<string, Content | undefined>()
  const isAtomic =
    bucket.consistency === 'strong' &&
    keys.length <= Limits.transactionOperationsMax &&
    commonSlotOf(keys) !== undefined
  if (isAtomic || watched.length > 0) {
    // A watched key that is also read gets no check, or it would count twice towards the limit of
    // operations.
    const checks = checksOf(watched.filter(({ key }) => !keys.includes(key)))
    const operations = [...readsOf(keys, watched), ...checks]
    const readBytesMax = limit === 'light' ? RedisLimits.lightWorkUnitsMax / WorkCost.byte : undefined
    const { results } = await settled<TransactionResponse>((done) =>
      router.transact(bucket, operations, { ...readOptionsOf(client), readBytesMax }, done),
    )
    for (const [index, key] of keys.entries()) {
      const { response } = results[index] as { readonly response: ReadResponse }
      contents.set(key, contentIn(response))
    }
    return contents
  }
  if (calls.every(({ command }) => command.needs === 'head')) return fetchHeads(client, bucket, keys)
  return fetchEach(client, bucket, keys, calls[0]?.reserve)
}

/** Reads keys one by one, and keeps no value, so that their total size needs no limit. */
async function fetchHeads(
  client: RedisClient,
  bucket: ResolvedBucket,
  keys: readonly string[],
): Promise<Map<string, Content | undefined>> {
  const contents = new Map<string, Content | undefined>()
  const fetch = (key: string, done: Callback<ReadResponse>): void =>
    client.server.services.router.get(bucket, toBytes(key), borrowingOptionsOf(client), (error, response) => {
      const content = response && contentIn(response)
      contents.set(key, content && { ...content, value: noBytes })
      discardValues(response?.values ?? [])
      done(error, response)
    })
  await inParts(client, 'read', keys, fetch)
  return contents
}

/**
 * Reads keys one by one. It copies no further value once they are too large for a reply, or
 * `reserveInReply` has refused one.
 */
async function fetchEach(
  client: RedisClient,
  bucket: ResolvedBucket,
  keys: readonly string[],
  reserveInReply: ReadOptions['reserve'],
): Promise<Map<string, Content | undefined>> {
  const { router } = client.server.services
  const contents = new Map<string, Content | undefined>()
  let bytes = 0
  const reserve = (more: number): boolean => bytes <= RedisLimits.replyBytesMax && reserveInReply?.(more) !== false
  // A response that is not borrowed also has an ETag, which takes longer than the copy of a small value.
  const options = { ...readOptionsOf(client), reserve, borrows: true }
  const fetch = (key: string, done: Callback<ReadResponse>): void => {
    if (!reserve(0)) return done(noMemoryForValue, undefined)
    router.get(bucket, toBytes(key), options, (error, response) => {
      contents.set(key, response && ownContentIn(response))
      bytes += response?.values[0]?.value.length ?? 0
      done(error, response)
    })
  }
  try {
    await inParts(client, 'read', keys, fetch)
    if (bytes <= RedisLimits.replyBytesMax) return contents
    throw replyTooLarge
  } catch (thrown) {
    discardValues([...contents.values()].filter((content) => content !== undefined))
    throw bytes > RedisLimits.replyBytesMax ? replyTooLarge : thrown
  }
}
