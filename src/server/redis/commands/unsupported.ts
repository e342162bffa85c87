/**
 * Lists the Redis commands that Sunwise does not support, so that their error can name the missing
 * feature instead of saying "unknown command".
 */
import { needsVersion } from '../../../cluster/cluster-version.ts'
import type { Declaration } from '../../../model/redis/command.ts'
import { Refusal } from '../../../model/redis/reply.ts'

type CommandsByFeature = Readonly<Record<string, readonly string[]>>

const listsOf = (texts: Readonly<Record<string, string>>): CommandsByFeature =>
  Object.fromEntries(Object.entries(texts).map(([feature, names]) => [feature, names.split(/\s+/)]))

/** The names of commands and subcommands, by the feature that they need. */
export const unsupportedCommands = listsOf({
  lists: `blmove blmpop blpop brpop brpoplpush lindex linsert llen lmove lmpop lpop lpos lpush lpushx lrange lrem
    lset ltrim rpop rpoplpush rpush rpushx`,
  'sorted sets': `bzmpop bzpopmax bzpopmin zadd zcard zcount zdiff zdiffstore zincrby zinter zintercard zinterstore
    zlexcount zmpop zmscore zpopmax zpopmin zrandmember zrange zrangebylex zrangebyscore zrangestore zrank zrem
    zremrangebylex zremrangebyrank zremrangebyscore zrevrange zrevrangebylex zrevrangebyscore zrevrank zscan zscore
    zunion zunionstore`,
  streams: `xack xadd xautoclaim xclaim xdel xgroup xinfo xlen xpending xrange xread xreadgroup xrevrange xsetid
    xtrim`,
  'geospatial indexes': `geoadd geodist geohash geopos georadius georadius_ro georadiusbymember georadiusbymember_ro
    geosearch geosearchstore`,
  HyperLogLogs: 'pfadd pfcount pfmerge',
  bitmaps: 'bitcount bitfield bitfield_ro bitop bitpos getbit setbit',
  'expiry of hash fields': `hexpire hexpireat hexpiretime hgetex hpersist hpexpire hpexpireat hpexpiretime hpttl
    hsetex httl`,
  sorting: 'sort sort_ro',
  functions: 'fcall fcall_ro function',
  'moves between databases or servers': 'dump migrate move restore swapdb',
  'client-side caching': 'client|caching client|getredir client|tracking client|trackinginfo',
  'pausing or muting of clients': 'client|pause client|reply client|unblock client|unpause',
  'inspection of Redis internals': `debug latency lolwut memory|doctor memory|malloc-stats memory|purge
    memory|stats monitor object pfdebug pfselftest script|debug`,
  'administration through this protocol': `acl|deluser acl|dryrun acl|genpass acl|getuser acl|list acl|load
    acl|log acl|save acl|setuser acl|users bgrewriteaof bgsave cluster|addslots cluster|countkeysinslot
    cluster|delslots cluster|failover
    cluster|forget cluster|getkeysinslot cluster|meet cluster|replicas cluster|replicate cluster|reset
    cluster|setslot config|resetstat config|rewrite config|set failover lastsave module|load module|unload psync
    replconf replicaof save shutdown slaveof sync`,
})

/**
 * Well-known commands of modules, of Valkey and of later versions of Redis. They get the error
 * "unknown command" as in Redis 7.2, because clients test for that text to detect them.
 */
const unknownCommands = listsOf({
  'JSON module': `json.arrappend json.arrindex json.arrinsert json.arrlen json.arrpop json.arrtrim json.clear json.del
    json.forget json.get json.merge json.mget json.mset json.numincrby json.nummultby json.objkeys json.objlen json.set
    json.strappend json.strlen json.toggle json.type`,
  'search module': `ft.aggregate ft.aliasadd ft.aliasdel ft.aliasupdate ft.alter ft.create ft.cursor ft.dropindex
    ft.hybrid ft.info ft.search ft.spellcheck ft.sugadd ft.sugdel ft.sugget ft.tagvals`,
  'time series': `ts.add ts.alter ts.create ts.createrule ts.decrby ts.del ts.get ts.incrby ts.info ts.madd ts.mget
    ts.mrange ts.mrevrange ts.queryindex ts.range ts.revrange`,
  'probabilistic types': `bf.add bf.card bf.exists bf.info bf.insert bf.madd bf.mexists bf.reserve cf.add cf.addnx
    cf.count cf.del cf.exists cf.insert cf.insertnx cf.mexists cf.reserve cms.incrby cms.initbydim cms.initbyprob
    cms.query tdigest.add tdigest.create tdigest.quantile topk.add topk.incrby topk.list topk.query topk.reserve`,
  graphs: 'graph.delete graph.query graph.ro_query',
  'vector sets': 'vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrem vsetattr vsim',
  'module for rate limits': 'cl.throttle',
  streams: 'xackdel xdelex',
  'commands that compare values': 'delex delifeq digest',
  'commands that are newer than Redis 7.2': 'hgetdel msetex',
})

/** `reason` is undefined if a single Redis refuses the command too, unless it is configured for it. */
export type MissingCommand = {
  readonly name: string
  readonly feature: string
  readonly reason: 'unsupported' | undefined
}

function byName(table: CommandsByFeature): ReadonlyMap<string, MissingCommand> {
  const commands = Object.entries(table).flatMap(([feature, names]) =>
    names.map((name): MissingCommand => {
      const isOffInRedis = /^(?:cluster\||module\||debug$)/.test(name)
      return { name, feature, reason: isOffInRedis ? undefined : 'unsupported' }
    }),
  )
  return new Map(commands.map((command) => [command.name, command]))
}

const unsupported = byName(unsupportedCommands)
const unknown = byName(unknownCommands)

/** Looks up a command that Sunwise lacks. The names are in lower case. */
export function findMissing(name: string, subcommand: string | undefined): MissingCommand | undefined {
  return unsupported.get(name) ?? unknown.get(name) ?? unsupported.get(`${name}|${subcommand}`)
}

/** Returns the refusal of a command that is not in the table, if Redis has it. The names are in lower case. */
export function unsupportedRefusalOf(name: string, subcommand: string | undefined): Refusal | undefined {
  const missing = findMissing(name, subcommand)
  if (missing === undefined || unknown.has(name)) return undefined
  const { reason, feature } = missing
  return new Refusal(`ERR '${missing.name}' is not supported: Sunwise has no ${feature}`, reason, feature)
}

/** Refuses a command that the active cluster version does not have, because another node may not know it. */
export function versionRefusal({ name, since }: Declaration, active = 1): Refusal | undefined {
  if (since === undefined || since <= active) return undefined
  return new Refusal(`ERR Cannot run ${name.toUpperCase()}: ${needsVersion(since)}`)
}
