/** Tests the client against a real server. cluster.test.ts tests it against a cluster. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { runCommandLine } from '../../src/cli/program.ts'
import { connect } from '../../src/client/connect.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'
import { textOf } from '../support/bytes.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { union } from './client-load.ts'
import { ServerProcess } from './server-process.ts'

const root = temporaryDirectory()

const common = ['--shards', '1', '--memory', '96mb', '--durability', 'os']

test('Client and server understand each other (slow)', async () => {
  await using server = await ServerProcess.start(join(root, 'one'), { flags: common })
  await using client = connect({ endpoints: [server.ready.http], timeoutMs: 60_000 })
  const bytes = Buffer.from([0, 255, 10])
  const keys = Array.from({ length: 300 }, (_, index) => `key/${index} {ü}`)
  const options = { contentType: 'text/plain', ttlMs: 3_600_000 }
  const written = await Promise.all(keys.map((key) => client.put(key, key, options)))
  const alone = await client.put('alone', 'value', options)
  for (const { receipt, siblings } of [...written, alone]) assert.deepEqual([receipt.acks, siblings], [1, 1])
  const entries = await Promise.all(keys.map((key) => client.get(key)))
  assert.deepEqual(
    entries.map((entry) => entry?.text()),
    keys,
  )
  assert.ok(entries.every((entry) => entry?.contentType === 'text/plain' && entry.expiresAtMs! > 1e12))

  const { context, etag } = await client.put(bytes, bytes, { ifNoneMatch: '*' })
  await client.put(bytes, 'left', { context })
  const { siblings, receipt } = await client.put(bytes, 'right', { context })
  assert.equal(siblings, 2)
  assert.deepEqual([receipt.acks, receipt.replicas, receipt.sloppy], [1, 1, false])
  const held = (await client.get(bytes))!
  assert.deepEqual(held.values.map(({ value }) => textOf(value)).sort(), ['left', 'right'])
  await assert.rejects(client.put(bytes, 'late', { ifMatch: etag! }), { code: 'PRECONDITION_FAILED', outcome: 'none' })
  assert.equal((await client.update(bytes, union('mine')))!.text(), 'left mine right')
  assert.equal((await client.get(bytes))!.values.length, 1)

  // Concurrent increments: the client detects conflicts and retries.
  await Promise.all(
    Array.from({ length: 6 }, () => client.update('count', ([value]) => String(Number(textOf(value?.value) ?? 0) + 1))),
  )
  assert.equal((await client.get('count'))!.text(), '6')
  assert.equal(await client.update('count', () => null), undefined)
  assert.equal(await client.get('count'), undefined)
  await client.update('count', () => 'again')

  let listed = 0
  for await (const entry of client.list({ prefix: 'key/' })) {
    assert.equal(entry.text(), entry.key)
    listed++
  }
  assert.equal(listed, keys.length)
  const [put, get] = await client.batch([
    { op: 'put', key: 'b', value: 'v', ifNoneMatch: '*' },
    { op: 'get', key: 'absent' },
  ])
  assert.deepEqual([put!.written!.siblings, get!.error, get!.entry], [1, undefined, undefined])
  await assert.rejects(client.put('k', new Uint8Array(2 ** 21)), { code: 'VALUE_TOO_LARGE', outcome: 'none' })
  await assert.rejects(client.get('k', { r: 4 }), { code: 'BAD_QUORUM' })
  assert.equal(client.ringEpoch, undefined)

  await client.putBucket('short', { ttlMs: 60_000, conflict: 'lww' })
  await client.putBucket('short', { ttlMs: null, r: 'one' })
  const short = (await client.buckets()).find(({ name }) => name === 'short')
  assert.deepEqual([short?.ttlMs, short?.conflict, short?.r], [null, 'lww', 'one'])
  const sunwise = async (...words: string[]): Promise<string> => {
    const terminal = new FakeTerminal()
    terminal.environment['SUNWISE_ENDPOINT'] = server.ready.http
    const machinery = { startServer: () => assert.fail('The command must not start a server') }
    const code = await runCommandLine(words, terminal, machinery)
    return `${code} ${terminal.output}${terminal.errorText}`
  }
  assert.match(
    await sunwise('bucket', 'create', 'long', '--w', 'all', '--sloppy', '--ttl', '7d', '--value-max', '64kb'),
    /^0 .*created/,
  )
  assert.match(await sunwise('bucket', 'list'), /^long +3 +quorum +all +true +siblings +- +7d +65536$/m)
  assert.match(await sunwise('bucket', 'delete', 'long'), /^2 .*--yes/)
  assert.match(await sunwise('bucket', 'delete', 'long', '--yes'), /^0 .*deleted/)
  assert.match(await sunwise('get', 'b', '--r', 'one'), /^0 v$/)
  await client.deleteBucket('short')
  assert.deepEqual(
    (await client.buckets()).map(({ name }) => name),
    ['default'],
  )
})
