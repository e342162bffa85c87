/**
 * Reads the strings, hashes and sets of one database from a running Redis, or from all primaries of
 * a Redis Cluster. It sends only reading commands. A key is copied as it is, or is skipped.
 *
 * The copy is not a snapshot: a key that changes meanwhile is copied in any of its states, or is
 * missed if it is new. The values of `windowBytes` are in memory at a time. Hashes and sets are
 * read in pages, so a huge one neither blocks Redis nor fills the memory.
 */

import { SunwiseError } from '../../base/errors.ts'
import { isLocalDestination } from '../../base/local-destination.ts'
import type { HttpClient } from '../../client/http-client.ts'
import { Limits } from '../../config.ts'
import { dataCommands } from '../../model/redis/data-commands.ts'
import { Keyspace } from '../../model/redis/keyspace.ts'
import { withoutIndex } from '../../model/versions/collection-format.ts'
import type { Content } from '../../model/versions/mutation.ts'
import { formatAddress } from '../../node/transport/peer-address.ts'
import { bucketOfDatabase, databaseCount } from '../../server/redis/databases.ts'
import type { CommandContext } from '../command-context.ts'
import { redisBucketIn } from '../document.ts'
import { redisPortDefault } from '../settings.ts'
import { jsonText, note } from '../terminal.ts'
import { fileFlags, refuseFlags } from './import-options.ts'
import type { ImportSource, SkipReason, SourceItem } from './import-source.ts'
import { RedisCompleteness, type Slots } from './redis-completeness.ts'
import { isWrongType, RedisConnection, type RedisSourceServer } from './redis-connection.ts'

/** Keys or members that one scan asks for. */
const pageCount = 256
const windowBytes = 256 * 1024 ** 2

const urlForm = 'redis://[USER:PASSWORD@]HOST[:PORT][/DATABASE]'

/** The errors do not show the URL, because it may have a password. */
function parseUrl(text: string, passwordDefault: string | undefined) {
  const scheme = /^[a-z][a-z\d+.-]*:/i.exec(text)?.[0].toLowerCase()
  if (scheme !== undefined && !/^rediss?:$/.test(scheme)) {
    const advice = `Pipe a remote file in: COMMAND | sunwise import -. For Redis, write it as ${urlForm}`
    const message = `Cannot import from "${scheme}": the source must be a local path or a URL of Redis. ${advice}`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  try {
    const url = new URL(text)
    if (url.hostname === '' || url.search !== '' || url.hash !== '' || !/^(\/\d{0,9})?$/.test(url.pathname))
      throw new TypeError('Invalid URL')
    const host = url.hostname.replace(/^\[|\]$/g, '')
    const server: RedisSourceServer = {
      host,
      port: Number(url.port || redisPortDefault),
      username: decodeURIComponent(url.username),
      password: decodeURIComponent(url.password) || passwordDefault || '',
      tlsName: url.protocol === 'rediss:' ? host : undefined,
    }
    return { server, database: Number(url.pathname.slice(1)), namesDatabase: url.pathname.length > 1 }
  } catch {
    throw new SunwiseError('BAD_CONFIG', `Cannot read the URL of Redis: write it as ${urlForm}, with percent escapes`)
  }
}

/** @throws SunwiseError `BAD_CONFIG` if the password would cross the network in clear */
function checkLogin({ settings }: CommandContext, server: RedisSourceServer): void {
  if (server.password === '' || server.tlsName !== undefined || isLocalDestination(server.host) || settings.insecure)
    return
  const problem = `Cannot send the password to Redis at ${formatAddress(server)}: it would cross the network in clear`
  throw new SunwiseError('BAD_CONFIG', `${problem}. Use rediss://, or add --insecure if you trust the network`)
}

/**
 * Returns the server itself, or the primaries of its cluster, which it names on stderr. They get
 * the login of the URL. So they must be on the host of the URL, or on one that the user has
 * allowed.
 * @throws SunwiseError `BAD_CONFIG` or `SOURCE_FAILED`
 */
async function primariesOf(
  context: CommandContext<'import'>,
  server: RedisSourceServer,
): Promise<{ servers: RedisSourceServer[]; slots?: Slots }> {
  checkLogin(context, server)
  using redis = await RedisConnection.open(server, 0)
  const info = await redis.call('INFO', 'cluster')
  if (!info.includes('cluster_enabled:1')) return { servers: [server] }
  const slots = await redis.call('CLUSTER SLOTS')
  const all = slots.map(([, , [host, port]]) => ({ ...server, host: host || server.host, port }))
  const hosts = new Set(all.map(({ host }) => host).filter((host) => host !== server.host))
  const allowed = context.options.clusterHosts?.split(',') ?? []
  if ([...hosts].some((host) => !allowed.includes(host))) {
    const what = `Redis at ${formatAddress(server)} says that its cluster has primaries on other hosts`
    const advice = `To read from them with the same login, add --cluster-hosts ${[...hosts].join(',')}`
    throw new SunwiseError('BAD_CONFIG', `${what}. ${advice}`)
  }
  for (const each of all) checkLogin(context, each)
  const primaries = new Map(all.map((each) => [formatAddress(each), each]))
  note(context.terminal, `reading the primaries of a Redis Cluster: ${[...primaries.keys()].join(', ')}`)
  return { servers: primaries.size === 0 ? [server] : [...primaries.values()], slots }
}

/** The arguments of the command that writes a value, or why it cannot be copied. */
type Items = readonly Buffer[] | SkipReason

/** Reads a hash or a set. */
async function scanItems(redis: RedisConnection, key: Buffer, type: 'hash' | 'set', bytesMax: number): Promise<Items> {
  const step = type === 'hash' ? 2 : 1
  // A scan may return a member twice.
  const members = new Map<string, Buffer[]>()
  let bytes = 0
  let cursor = '0'
  do {
    const [next, page] = await redis.call(type === 'hash' ? 'HSCAN' : 'SSCAN', key, cursor, 'COUNT', pageCount)
    const ttls = type === 'hash' ? await fieldTtlsOf(redis, key, page) : undefined
    // Without its expiry, a field such as a one-time code would stay valid forever.
    if (ttls?.some((ttlMs) => ttlMs >= 0)) return 'hash with expiring fields'
    for (let at = 0; at < page.length; at += step) {
      // The field has expired since the scan.
      if (ttls?.[at / step] === -2) continue
      const [name, member] = [page[at]!.toString('latin1'), page.slice(at, at + step)]
      if (!members.has(name)) for (const { length } of member) bytes += length
      members.set(name, member)
    }
    if (bytes > bytesMax) return 'value too large'
    cursor = next
  } while (cursor !== '0')
  return [...members.values()].flat()
}

/** Returns the time to live of each field in a page of a hash. Only Redis 7.4, Valkey 9 and later ones have that. */
async function fieldTtlsOf(redis: RedisConnection, key: Buffer, page: readonly Buffer[]) {
  const fields = page.filter((_, at) => at % 2 === 0)
  return fields.length === 0 ? undefined : redis.callIfKnown('HPTTL', [key, 'FIELDS', fields.length, ...fields])
}

/** Redis stores a HyperLogLog as a string, whose header has "HYLL", the encoding 0 or 1, three zeros and a count. */
const isHyperLogLog = (value: Buffer): boolean =>
  value.length >= 16 && ['HYLL\0\0\0\0', 'HYLL\x01\0\0\0'].includes(value.toString('latin1', 0, 8))

async function readString(redis: RedisConnection, key: Buffer, bytesMax: number): Promise<Items> {
  if ((await redis.call('STRLEN', key)) > bytesMax) return 'value too large'
  const value = await redis.call('GET', key)
  if (value === null) return []
  if (isHyperLogLog(value)) return 'HyperLogLog'
  // The value may have grown meanwhile.
  return value.length > bytesMax ? 'value too large' : [value]
}

const writeCommands = { string: 'set', hash: 'hset', set: 'sadd' } as const
type CopiedType = keyof typeof writeCommands

/** Returns the value that the write command of `type` stores, or undefined if it is too large. */
function contentOf(type: CopiedType, items: readonly Buffer[], valueBytesMax: number): Content | undefined {
  const keyspace = new Keyspace({ nowMs: 0, valueBytesMax, seed: 0, contentOf: () => undefined })
  const name = writeCommands[type]
  keyspace.run(dataCommands.get(name)!, [name, 'key', ...items.map((item) => item.toString('latin1'))])
  return keyspace.changes.get('key')
}

async function readKey(redis: RedisConnection, key: Buffer, valueBytesMax: number): Promise<SourceItem> {
  const skipped = (reason: SkipReason): SourceItem => ({ kind: 'skipped', reason, key })
  const found = await redis.call('TYPE', key)
  if (found === 'none') return { kind: 'expired' }
  if (!Object.hasOwn(writeCommands, found)) return skipped(`type ${found}`)
  if (key.length === 0) return skipped('empty key')
  if (key.length > Limits.keyBytesMax) return skipped('key too long')
  const type = found as CopiedType
  const items = await (type === 'string'
    ? readString(redis, key, valueBytesMax)
    : scanItems(redis, key, type, valueBytesMax))
  if (typeof items === 'string') return skipped(items)
  // The time to live is relative, so the clock of Redis may differ from this one.
  const ttlMs = await redis.call('PTTL', key)
  if (ttlMs === -2 || items.length === 0) return { kind: 'expired' }
  if (ttlMs > Limits.ttlMsMax) return skipped('expiry too late')
  const content = contentOf(type, items, valueBytesMax)
  if (content === undefined) return skipped('value too large')
  const { contentType } = content
  const value = withoutIndex(contentType, content.value)
  const expiresAtMs = ttlMs === -1 ? undefined : Date.now() + ttlMs
  return { kind: 'record', record: { key, value, contentType, ttlMs: undefined, expiresAtMs } }
}

/** Reads a key again if a client has replaced it with another type meanwhile. */
function readChangingKey(redis: RedisConnection, key: Buffer, valueBytesMax: number): Promise<SourceItem> {
  return readKey(redis, key, valueBytesMax).catch((error: Error) =>
    isWrongType(error) ? readKey(redis, key, valueBytesMax) : Promise.reject(error),
  )
}

/** Returns the bucket of a database, and creates it as the first write of a Redis client would. */
async function ensureBucketOf(client: HttpClient, database: number): Promise<string> {
  if (database >= databaseCount) {
    const message = `Sunwise has the databases 0 to ${databaseCount - 1}, and no ${database}: choose a bucket with --bucket`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  const bucket = bucketOfDatabase(database, redisBucketIn(await client.buckets()))
  await client.buckets(bucket).catch((error: SunwiseError) => {
    if (error.code !== 'BUCKET_NOT_FOUND') throw error
    return client.putBucket(bucket, { consistency: 'strong' })
  })
  return bucket
}

/** Counts the keys of a database, and what the servers have outside it. */
async function takeInventory(servers: readonly RedisSourceServer[], database: number) {
  const inventory = { keys: 0, otherKeys: 0, otherDatabases: new Set<string>(), functions: 0, searchIndexes: 0 }
  for (const server of servers) {
    using redis = await RedisConnection.open(server, database)
    inventory.keys += await redis.call('DBSIZE')
    // Before Redis 7, INFO takes only one section.
    const sections = await Promise.all(['keyspace', 'memory', 'modules'].map((name) => redis.call('INFO', name)))
    const info = sections.join('\n')
    for (const [, other, keys] of info.matchAll(/^db(\d{1,9}):keys=([1-9]\d{0,14})/gm)) {
      if (Number(other) === database) continue
      inventory.otherDatabases.add(other!)
      inventory.otherKeys += Number(keys)
    }
    // Each primary of a cluster has the same functions and indexes.
    const figure = (name: string): number => Number(RegExp(`^${name}:(\\d{1,15})`, 'm').exec(info)?.[1] ?? 0)
    inventory.functions = Math.max(inventory.functions, figure('number_of_functions'))
    inventory.searchIndexes = Math.max(inventory.searchIndexes, figure('search_number_of_indexes'))
  }
  return inventory
}

/** Connects to Redis. @throws SunwiseError */
export async function openRedisSource(
  context: CommandContext<'import'>,
  url: string,
  client: HttpClient,
): Promise<ImportSource> {
  refuseFlags(context, fileFlags, 'is for files: leave it out for Redis')
  const { server, database, namesDatabase } = parseUrl(url, context.terminal.environment['REDISCLI_AUTH'])
  const { servers, slots } = await primariesOf(context, server)
  const completeness = new RedisCompleteness(servers, slots, context.options.allowLoss === true)
  await completeness.check()
  const {
    keys: countTotal,
    otherKeys,
    otherDatabases,
    functions,
    searchIndexes,
  } = await takeInventory(servers, database)
  const outside: [SkipReason, number][] = [
    // A user who names a database expects no other, and can copy each with a command of its own.
    ['other database', namesDatabase ? 0 : otherKeys],
    ['function', functions],
    ['search index', searchIndexes],
  ]
  const others = `other databases have keys too: ${[...otherDatabases].join(', ')}`
  const warning = `${others}. Import each database by its number, with a URL that ends in /0, /1 and so on`
  // Only the flag counts: SUNWISE_BUCKET is the default for commands that know no better bucket.
  const bucket =
    context.settingFlags.bucket ?? (context.options.dryRun === true ? '' : await ensureBucketOf(client, database))
  const valueBytesMax = await client.valueBytesMax()
  const windowKeys = Math.floor(windowBytes / valueBytesMax)
  let count = 0
  return {
    importerOptions: { bucket, isRestore: true },
    skipped: new Map(outside.filter(([, count]) => count > 0)),
    warnings: () => [...(otherKeys > 0 ? [warning] : []), ...completeness.warnings],
    async read(take, signal) {
      for (const each of servers) {
        if (signal.aborted) return
        using redis = await RedisConnection.open(each, database)
        let cursor = '0'
        do {
          const [next, keys] = await redis.call('SCAN', cursor, 'COUNT', pageCount)
          for (let at = 0; at < keys.length && !signal.aborted; at += windowKeys) {
            const window = keys.slice(at, at + windowKeys)
            const items = await Promise.all(window.map((key) => readChangingKey(redis, key, valueBytesMax)))
            for (const item of items) await take(++count, item)
          }
          cursor = next
        } while (cursor !== '0' && !signal.aborted)
      }
      if (!signal.aborted) await completeness.check()
    },
    progress: () => ({ count, countTotal, unit: 'keys', bytes: 0 }),
    nameOf: (_, key) => `key ${jsonText(Buffer.from(key.subarray(0, 100)).toString())}`,
    resumeAdvice: () => 'run the import again with --overwrite',
    [Symbol.asyncDispose]: async () => {},
  }
}
