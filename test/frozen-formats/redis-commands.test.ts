/**
 * A leader gets a data command by its name (model/redis/command-sequence.ts), and cannot run one
 * that it does not know. So each cluster version has a fixed set of names.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { dataCommands } from '../../src/model/redis/data-commands.ts'
import { commandFingerprint } from './fingerprints.ts'
import { previousRelease } from './previous-release.ts'

/** Never change this list. A later command has `since`, and the next pin freezes that as a fingerprint. */
const ofVersion1 = `append copy decr decrby del exists expire expireat expiretime get getdel getex getrange getset hdel
  hexists hget hgetall hincrby hincrbyfloat hkeys hlen hmget hmset hrandfield hscan hset hsetnx hstrlen hvals incr
  incrby incrbyfloat lcs mget mset msetnx persist pexpire pexpireat pexpiretime psetex pttl rename renamenx sadd scard
  sdiff sdiffstore set setex setnx setrange sinter sintercard sinterstore sismember smembers smismember smove spop
  srandmember srem sscan strlen substr sunion sunionstore touch ttl type unlink`.split(/\s+/)

test('Frozen formats: each Redis data command of cluster version 1 remains in that version', () => {
  const lost = ofVersion1.filter((name) => !dataCommands.has(name) || dataCommands.get(name)!.since !== undefined)
  assert.deepEqual(lost, [])
})

test('Frozen formats: a new Redis data command names a cluster version that no release has', () => {
  const { clusterVersion, fingerprints } = previousRelease()
  for (const command of dataCommands.values()) {
    const { name, since = 1 } = command
    if (ofVersion1.includes(name) || fingerprints.includes(commandFingerprint(command))) continue
    assert.ok(
      since > clusterVersion && since <= supportedVersions.newest,
      `The previous release cannot run ${name.toUpperCase()}. Give its row "since: ${clusterVersion + 1}", and ` +
        'support that cluster version. See "Change a format" in CONTRIBUTING.md',
    )
  }
})
