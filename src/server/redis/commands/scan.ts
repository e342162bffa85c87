/**
 * Implements SCAN, KEYS and RANDOMKEY, and the counting for DBSIZE. Each covers the whole cluster,
 * from any node.
 *
 * A cursor within a partition is stored on the thread that issued it (scan-cursors.ts). Behind a
 * proxy, the next SCAN may reach another thread, which must then ask all others for the cursor. To
 * make this rare, a call ends at a partition boundary if it can, because such a cursor needs no
 * stored state.
 *
 * If no thread has the cursor any more, the call restarts the partition and reads it to its end. If
 * it stopped within the partition, a scan that keeps losing its cursors would never advance.
 */

import { randomInt } from 'node:crypto'
import { waitMsOf } from '../../../base/collections/wait-queue.ts'
import { type CursorPosition, positionIn } from '../../../cluster/cursor.ts'
import { Limits, RedisLimits } from '../../../config.ts'
import type { Role } from '../../../model/names.ts'
import { cursorOf, patternOf, type ScanOptions, scanOptionsOf } from '../../../model/redis/arguments.ts'
import { textOf, toBytes } from '../../../model/redis/binary-text.ts'
import type { Args } from '../../../model/redis/command.ts'
import { matchesGlob } from '../../../model/redis/glob.ts'
import { replyTooLarge } from '../../../model/redis/keyspace.ts'
import { type Reply, replyBytes } from '../../../model/redis/reply.ts'
import { typeOf } from '../../../model/redis/values.ts'
import type { WorkMeter } from '../../../model/redis/work.ts'
import type { ListRequestOptions, ListResponseKey, ResolvedBucket } from '../../../model/requests.ts'
import { partitionOfKey } from '../../../model/slots.ts'
import { smallBufferBytes } from '../../admission.ts'
import { Reservation } from '../../shared-budget.ts'
import { checkStillAllowed } from '../calls.ts'
import type { RedisClient, ServerCommand } from '../client.ts'
import { findBucket } from '../databases.ts'

const pageKeys = 1000

/** `next` is undefined at the end of the database. */
type Page = {
  readonly bucket: ResolvedBucket
  readonly keys: readonly ListResponseKey[]
  readonly count: number | undefined
  readonly next: CursorPosition | undefined
}

/** Lists a database, as long as the client is connected and has the role. */
export async function* pagesOf(
  client: RedisClient,
  database: number,
  role: Role,
  first: ListRequestOptions,
): AsyncGenerator<Page> {
  const bucket = findBucket(client, database)
  if (bucket === undefined) return
  client.recorded.list ??= { prefix: first.prefix, skippedKeys: 0 }
  const recorded = client.recorded.list
  for (let options = first; ; ) {
    const page = await client.server.services.list(client.user ?? '', bucket, options)
    checkStillAllowed(client, role, database)
    recorded.skippedKeys += page.skippedKeys ?? 0
    const next = page.cursor && positionIn(page.cursor)
    yield { bucket, keys: page.keys, count: page.count, next }
    if (next === undefined) return
    // The first limit may be a client's small COUNT. A caller that needs more pages gets larger
    // ones, or finishing a partition could take very many requests.
    options = { ...first, limit: Math.max(first.limit, pageKeys), start: next }
  }
}

/**
 * Counts the keys of the selected database. Tools poll DBSIZE, and would keep the cluster reading a
 * large database. So beyond `RedisLimits.countedKeysMax` keys, it returns an estimate.
 */
export async function countKeys(client: RedisClient): Promise<number> {
  let count = 0
  const options = { limit: RedisLimits.countedKeysMax + 1, values: false, counts: true }
  for await (const { bucket, count: counted, next } of pagesOf(client, client.database, 'read', options)) {
    count += counted!
    if (count <= RedisLimits.countedKeysMax || next === undefined) continue
    const sizes = await client.server.keyEstimates.current()
    // The estimate lags, and may be below the number of keys that were just counted.
    return Math.max(count, sizes.find(({ name }) => name === bucket.name)?.keys ?? 0)
  }
  return count
}

/** Returns bytes with which all matches of a pattern begin. */
function prefixOf(pattern = ''): Uint8Array {
  return toBytes(pattern.slice(0, Limits.keyBytesMax).split(/[*?[\\]/, 1)[0]!)
}

function matching(keys: readonly ListResponseKey[], { pattern, type }: Search, work: WorkMeter): string[] {
  const found: string[] = []
  for (const { key, response } of keys) {
    if (type !== undefined && typeOf(response!.values[0]!) !== type) continue
    const text = textOf(key)
    if (pattern === undefined || matchesGlob(pattern, text, work)) found.push(text)
  }
  return found
}

type Search = Pick<ScanOptions, 'pattern' | 'type' | 'count'> & { readonly start?: CursorPosition }

type Matches = { readonly keys: string[]; readonly next: CursorPosition | undefined }

/** Collects matches, page by page, until `isEnough` or until they would not fit in a reply. */
async function search(
  client: RedisClient,
  wanted: Search,
  isEnough: (next: CursorPosition) => boolean,
): Promise<Matches> {
  const { responses, responseQueue } = client.server.services.admission
  const { user = '' } = client
  const memory = new Reservation(responses)
  const { clock } = client.server.services
  const untilMs = clock.monotonicMs() + waitMsOf(Limits.timeoutMsDefault)
  let wantedBytes = 0
  const reserve = (bytes: number): boolean => {
    wantedBytes = bytes
    return bytes <= Math.max(smallBufferBytes, memory.amount) || memory.resize(user, bytes)
  }
  try {
    for (;;) {
      const matches = await collect(client, wanted, isEnough, reserve)
      if (matches !== undefined) return matches
      // Searches that kept their matches could wait for each other forever. So this one starts
      // over, with much more memory.
      memory.release()
      const bytes = Math.min(8 * wantedBytes, RedisLimits.replyBytesMax)
      await responseQueue.reserve(user, () => reserve(bytes), untilMs - clock.monotonicMs(), client.closed)
    }
  } finally {
    memory.release()
  }
}

/** One attempt of `search`. Returns undefined if `reserve` finds no memory for the matches. */
async function collect(
  client: RedisClient,
  wanted: Search,
  isEnough: (next: CursorPosition) => boolean,
  reserve: (bytes: number) => boolean,
): Promise<Matches | undefined> {
  const { pattern, type, count, start } = wanted
  const limit = Math.min(count, Limits.listLimitMax)
  // The type of a key is known only from its stored value, so TYPE needs the values.
  const options = { prefix: prefixOf(pattern), start, limit, values: type !== undefined }
  const keys: string[] = []
  let bytes = 0
  let next: CursorPosition | undefined
  for await (const page of pagesOf(client, client.database, 'read', options)) {
    const found = await client.server.heavyWork.compute(client, (work) => matching(page.keys, wanted, work))
    bytes += replyBytes(found)
    if (bytes > RedisLimits.replyBytesMax) break
    if (!reserve(bytes)) return undefined
    keys.push(...found)
    next = page.next
    if (next === undefined || isEnough(next)) break
  }
  return { keys, next }
}

async function scan(client: RedisClient, args: Args): Promise<Reply> {
  const { database, server } = client
  const user = client.caller!.name
  const cursor = cursorOf(args[1]!)
  const options = scanOptionsOf(args, 2, 'type')
  const { start, isLost } = await server.scanCursors.take(user, database, cursor)
  const hasAdvanced = ({ partition }: CursorPosition): boolean => partition > start.partition
  const found = search(client, { ...options, start }, (next) => !isLost || hasAdvanced(next))
  const { keys, next } = await found.catch((error: unknown) => {
    // `take` has removed the cursor. Put it back, so that the client can repeat the call.
    server.scanCursors.put(user, database, cursor, start)
    throw error
  })
  if (next === undefined) return ['0', keys]
  if (!hasAdvanced(next)) return [String(server.scanCursors.add(user, database, next)), keys]
  // The cursor is the start of a partition, so the next call returns all keys of that partition.
  // Leave them out here, or the client would get them twice.
  return [String(next.partition), keys.filter((key) => partitionOfKey(toBytes(key)) < next.partition)]
}

async function allKeys(client: RedisClient, args: Args): Promise<Reply> {
  const { keys, next } = await search(
    client,
    { pattern: patternOf(args[1]!), type: undefined, count: pageKeys },
    () => false,
  )
  return next === undefined ? keys : replyTooLarge
}

async function randomKey(client: RedisClient): Promise<Reply> {
  // If no key follows the random partition, wrap around to the first one.
  for (const partition of [randomInt(Limits.partitions), 0]) {
    const options = { start: { partition, after: undefined }, limit: 100, values: false }
    for await (const { keys } of pagesOf(client, client.database, 'read', options))
      if (keys.length > 0) return textOf(keys[randomInt(keys.length)]!.key)
  }
  return null
}

const common = { group: 'generic', role: 'read' } as const

export const scanCommands: readonly ServerCommand[] = [
  {
    ...common,
    name: 'scan',
    arity: -2,
    syntax: 'cursor [MATCH pattern] [COUNT count] [TYPE type]',
    summary: 'Returns the next keys of the database. It covers the whole cluster, and any node can continue it.',
    serve: scan,
  },
  {
    ...common,
    name: 'keys',
    arity: 2,
    syntax: 'pattern',
    summary: 'Returns all keys that match, from the whole cluster. It does not see them at one moment.',
    serve: allKeys,
  },
  {
    ...common,
    name: 'randomkey',
    arity: 1,
    syntax: '',
    summary: 'Returns a key. It chooses among the first keys from a random partition on.',
    serve: randomKey,
  },
]
