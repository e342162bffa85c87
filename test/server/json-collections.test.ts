/** Hashes and sets are stored with an index, which only Redis commands see. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { Redis } from 'ioredis'
import { runCommandLine } from '../../src/cli/program.ts'
import { open } from '../../src/index.ts'
import { hashContentType, setContentType } from '../../src/model/versions/collection-format.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'
import { redisFlags, ServerProcess } from '../process/server-process.ts'
import { textOf } from '../support/bytes.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('Hashes and sets are JSON for the library, in memory and after a restart (slow)', async (t) => {
  const dir = temporaryDirectory(t)
  const json = '{"b":"1","a":"2"}'
  const put = { op: 'put', value: json, contentType: hashContentType } as const
  for (const isFirst of [true, false]) {
    await using store = await open({ dir, shards: 1 })
    const strong = store.bucket('strong')
    if (isFirst) await strong.transaction([], [{ ...put, key: 'of a transaction' }])
    assert.equal((await strong.transaction([], [{ op: 'get', key: 'of a transaction' }]))[0]!.entry!.text(), json)
    for (const bucket of [store.bucket('default'), strong]) {
      if (isFirst) await bucket.put('k', json, { contentType: hashContentType })
      if (isFirst) await bucket.batch([{ ...put, key: 'k2' }])
      const into = new Uint8Array(json.length)
      assert.equal(bucket.getInto('k', into), json.length)
      const entries = [
        await bucket.get('k'),
        ...(await bucket.getMany(['k2'])),
        ...(await Array.fromAsync(bucket.list({ prefix: 'k' }))),
      ]
      assert.deepEqual(
        [into, bucket.getSync('k2'), ...entries.map((entry) => entry!.value)].map(textOf),
        Array(6).fill(json),
      )
    }
  }
})

test('Hashes and sets of the largest size go through HTTP, scripts, an export and an import (slow)', async (t) => {
  const members = Array.from({ length: 2000 }, (_, index) => String(index))
  const json = JSON.stringify(members)
  const flags = [...redisFlags, '--shards', '1', '--value-max', String(json.length)]
  await using server = await ServerProcess.start(temporaryDirectory(t), { flags })
  const redis = new Redis({ host: '127.0.0.1', port: server.redisPort }).on('error', () => {})
  t.after(() => redis.disconnect())
  const read = async (key: string) => {
    const { headers, body } = await server.request('GET', `/v1/kv/db0/${key}`)
    return [headers['content-type'], body.toString()]
  }
  const command = async (...words: string[]): Promise<void> => {
    const terminal = new FakeTerminal()
    const all = [...words, '--bucket', 'db0', '--endpoint', server.ready.http]
    assert.equal(await runCommandLine(all, terminal, { startServer: () => assert.fail() }), 0, terminal.errorText)
  }
  const check = async (): Promise<void> => {
    assert.deepEqual(await read('h'), [hashContentType, '{"b":"\\udcff","a":"1"}'])
    assert.deepEqual(await read('s'), [setContentType, json])
    assert.deepEqual([await redis.hget('h', 'a'), await redis.sismember('s', '7')], ['1', 1])
    assert.equal(await redis.memory('USAGE', 's'), 's'.length + 5 + 4 * members.length + json.length, 'it has an index')
  }

  await redis.hset('h', 'b', Buffer.of(0xff), 'a', '1')
  const body = JSON.stringify(members.slice(0, -1))
  assert.equal((await server.request('PUT', '/v1/kv/db0/s', body, { 'content-type': setContentType })).status, 204)
  assert.equal(await redis.eval("return redis.call('sadd', KEYS[1], ARGV[1])", 1, 's', members.at(-1)!), 1)
  await assert.rejects(redis.sadd('s', ''), /--value-max/)
  await check()

  const file = join(temporaryDirectory(t), 'export.ndjson')
  await command('export', file)
  await redis.flushdb()
  await command('import', file)
  await check()
})
