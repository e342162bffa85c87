/**
 * Lists the Redis commands that Sunwise does not support, so that their error can name the missing
 * feature instead of saying "unknown command".
 */
import { Refusal } from '../../../model/redis/reply.ts'

/** The names of commands and subcommands, by the feature that they need. */
export const unsupportedCommands: Readonly<Record<string, readonly string[]>> = Object.fromEntries(
  Object.entries({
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
    'inspection of Redis internals': `debug latency memory|doctor memory|malloc-stats memory|purge memory|stats
      monitor object`,
    'administration through this protocol': `acl|deluser acl|getuser acl|list acl|load acl|log acl|save acl|setuser
      acl|users bgrewriteaof bgsave cluster|addslots cluster|countkeysinslot cluster|delslots cluster|failover
      cluster|forget cluster|getkeysinslot cluster|meet cluster|replicas cluster|replicate cluster|reset
      cluster|setslot config|resetstat config|rewrite config|set failover lastsave module|load module|unload psync
      replicaof save shutdown slaveof sync`,
  }).map(([feature, names]) => [feature, names.split(/\s+/)]),
)

const featuresByName = new Map(
  Object.entries(unsupportedCommands).flatMap(([feature, names]) => names.map((name) => [name, feature] as const)),
)

/** Returns the refusal of a command that is not in the table, if Redis has it. The names are in lower case. */
export function unsupportedRefusalOf(name: string, subcommand: string | undefined): Refusal | undefined {
  const known = featuresByName.has(name) ? name : `${name}|${subcommand}`
  const feature = featuresByName.get(known)
  return feature === undefined ? undefined : new Refusal(`ERR '${known}' is not supported: Sunwise has no ${feature}`)
}
