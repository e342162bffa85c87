import assert from 'node:assert/strict'
import { test } from 'node:test'
import { startRedisServer } from '../../support/redis.ts'
import { until } from '../../support/wait.ts'
import { startMember } from '../backup/fake-member.ts'
import { succeed } from '../run-command.ts'

/** Returns each bucket's cells by the heads of their columns. */
function tableOf(output: string): Map<string, Record<string, string>> {
  const [heads, ...rows] = output
    .trimEnd()
    .split('\n')
    .map((line) => line.split(/ {2,}/))
  return new Map(rows.map((row) => [row[0]!, Object.fromEntries(row.map((cell, at) => [heads![at], cell]))]))
}

test('bucket list shows the size of each bucket, and only the settings that apply to it (slow)', async (t) => {
  const server = await startRedisServer()
  t.after(() => server.close())
  const environment = { SUNWISE_ENDPOINT: `http://127.0.0.1:${server.address.port}`, SUNWISE_TIMEOUT: '60s' }
  const run = async (line: string): Promise<string> => (await succeed(line, '', environment)).output
  assert.doesNotMatch(await run('bucket list'), /nonExclusiveNx/)
  await run('bucket create shop --conflict merge')
  await run('put a 1 --bucket strong')
  await until('the key is counted', async () => tableOf(await run('bucket list')).get('strong')!['keys'] === '1')
  const table = tableOf(await run('bucket list'))
  const cells = (name: string) => ['w', 'conflict', 'nonExclusiveNx', 'keys'].map((column) => table.get(name)![column])
  assert.deepEqual(cells('strong'), ['-', '-', '-', '1'])
  assert.deepEqual(cells('default'), ['prefer-quorum', 'siblings', '-', '0'])
  assert.deepEqual(cells('shop'), ['prefer-quorum', 'merge', 'false', '0'])
  assert.match(table.get('strong')!['bytes']!, /^[1-9]\d+ B$/)
})

test('bucket list has no columns for sizes if the server sends none', async () => {
  await using member = await startMember(0)
  const { output } = await succeed('bucket list', '', member.env)
  assert.match(output, /^default +available /m)
  assert.doesNotMatch(output, /\b(keys|bytes)\b/)
})
