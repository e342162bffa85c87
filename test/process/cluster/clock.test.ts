/** Tests processes whose clocks are hours ahead. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { RespClient } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { foundCluster } from '../found-cluster.ts'
import { redisFlags, ServerProcess } from '../server-process.ts'

const fast = { NODE_OPTIONS: `--import=${join(import.meta.dirname, '../fast-clock.ts')}` }

async function keysAt(server: ServerProcess): Promise<string[]> {
  const keys: string[] = []
  for (let where = ''; ; ) {
    const { body } = await server.request('GET', `/v1/kv/default${where}`)
    const page = JSON.parse(body.toString()) as { keys: { key: string }[]; cursor?: string; complete: boolean }
    keys.push(...page.keys.map(({ key }) => key))
    if (page.complete) return keys
    where = `?cursor=${page.cursor!}`
  }
}

test('A member whose clock is 3 hours ahead keeps unexpired values and warns about its clock (nightly)', async (t) => {
  const directory = temporaryDirectory(t)
  const flags = ['--shards', '1', '--memory', '96mb']
  await using held = new AsyncDisposableStack()
  const all = await foundCluster(held, [
    { directory: join(directory, 'n1'), flags },
    { directory: join(directory, 'n2'), flags },
    { directory: join(directory, 'n3'), flags, env: fast },
  ])
  const [first, , third] = all
  const path = '/v1/kv/default/session'
  const isWritten = async (): Promise<boolean> =>
    (await first.request('PUT', `${path}?ttl=1h&w=all`, 'Ada')).status === 204
  await until('three replicas take a value', isWritten)
  const warnings = async (): Promise<string> => (await third.request('GET', '/readyz')).body.toString()
  await until('the third one knows of its clock', async () => /10800 s ahead/.test(await warnings()))
  // The log has only the first measurement. A slow round trip makes it up to 2 s too small.
  await until('it says so in its log', () => /clock of \w+ is (1079[89]|10800) s ahead/.test(third.stderr))
  for (const at of all) {
    const { status, body } = await at.request('GET', `${path}?r=one`)
    assert.deepEqual([status, body.toString()], [200, 'Ada'], `Read at ${all.indexOf(at)}`)
    assert.deepEqual(await keysAt(at), ['session'])
  }
  assert.match(await warnings(), /Correct it with NTP/)
  for (let index = 0; index < 12; index++) {
    assert.equal((await third.request('PUT', `${path}${index}?ttl=1h`, 'Ada')).status, 204)
    const expires = (await first.request('GET', `${path}${index}`)).headers['sunwise-expires']
    const leftMs = Number(expires) - Date.now()
    assert.ok(leftMs > 3_000_000 && leftMs < 3_700_000, `It expires at ${expires}`)
  }
})

test('A single node whose clock was set back shows true times over HTTP and Redis, and says so (nightly)', async (t) => {
  const directory = temporaryDirectory(t)
  const flags = ['--shards', '1', '--memory', '96mb', ...redisFlags]
  const path = '/v1/kv/default/session'
  {
    await using ahead = await ServerProcess.start(directory, { flags, env: fast })
    assert.equal((await ahead.request('PUT', `${path}?ttl=1s`, 'Ada')).status, 204)
    await until('the value expires', async () => (await ahead.request('GET', path)).status === 404)
  }
  await using server = await ServerProcess.start(directory, { flags })
  assert.equal((await server.request('GET', path)).status, 404)
  assert.match((await server.request('GET', '/readyz')).body.toString(), /was set back by 10\d{3} s/)
  await until('it says so in its log', () => /time was set back/.test(server.stderr))

  const atMs = Date.now() + 600_000
  const isNow = (timeMs: number): boolean => Math.abs(timeMs - Date.now()) < 60_000
  const written = await server.request('PUT', `${path}?expiresAtMs=${atMs}`, 'Bob')
  for (const { headers } of [written, await server.request('GET', path)]) {
    assert.equal(headers['sunwise-expires'], `${atMs}`)
    assert.ok(isNow(Number(headers['sunwise-modified'])))
  }
  using redis = await RespClient.connect(server.redisPort)
  await redis.call('SET', 'lock', 'Ada', 'PXAT', atMs)
  await redis.call('EVAL', "return redis.call('append', KEYS[1], '!')", 1, 'lock')
  assert.equal(await redis.call('PEXPIRETIME', 'lock'), atMs)
  assert.ok(isNow(atMs - Number(await redis.call('PTTL', 'lock'))))
})
