/** A list counts for the tag of its prefix, through every interface. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterLoad } from '../../../src/cluster/load.ts'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

test('Load: pages, streams, rows, SCAN and KEYS count as reads of their tag, and not of a key (slow)', async (t) => {
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags: [...redisFlags, '--shards', '1'] })
  using client = await RespClient.connect(server.redisPort)
  assert.equal(await client.callPatiently('SET', 'key', 'value'), 'OK')
  await client.callPatiently('SCAN', 0, 'MATCH', '{scan}:*')
  await client.callPatiently('KEYS', 'order:{keys}*')
  await server.request('GET', '/v1/kv/default?prefix=%7Bshort%7D&limit=10')
  await server.request('GET', '/v1/kv/default?prefix=%7Bpage%7D:a')
  await server.request('GET', '/v1/kv/default?prefix=%7Bstream%7D', undefined, { accept: 'application/x-ndjson' })
  await server.request('GET', '/v1/rows/default?prefix=%7Brows%7D')
  await server.request('GET', '/v1/kv/default?prefix=%7Bopen')
  const { tags, keys } = JSON.parse((await server.request('GET', '/v1/load')).body.toString()) as ClusterLoad
  assert.deepEqual(tags.flatMap(({ key, readsPerSecond }) => (readsPerSecond > 0 ? key : [])).sort(), [
    '{keys}',
    '{page}',
    '{rows}',
    '{scan}',
    '{short}',
    '{stream}',
  ])
  assert.deepEqual(
    keys.map(({ key }) => key),
    ['key'],
  )
})
