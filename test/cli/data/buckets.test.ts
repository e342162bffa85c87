/** What `export` and `import` say if the bucket does not fit the user's intent. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { startRedisServer } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'

const server = await startRedisServer()
after(() => server.close())
const environment = { SUNWISE_ENDPOINT: `http://127.0.0.1:${server.address.port}`, SUNWISE_TIMEOUT: '60s' }
const run = (line: string) => succeed(line, '', environment)

test('An empty export names its bucket, and the buckets that have keys (slow)', async (t) => {
  assert.match((await run('export -')).errors, /bucket "default" has no keys\. No other bucket /)
  await run('put a 1 --bucket strong')
  assert.match((await run('export -')).errors, /bucket "default" has no keys\. These buckets have keys: strong\./)
  assert.match((await run('export - --bucket strong --prefix b')).errors, /"strong" has no keys with the prefix 'b'/)
  assert.doesNotMatch((await run('export - --bucket strong')).errors, /warning/)
  const { bucket, bucketsWithKeys } = JSON.parse((await run('export - -o json')).errors)
  assert.deepEqual([bucket, bucketsWithKeys], ['default', ['strong']])

  const backups = join(temporaryDirectory(t), 'backups')
  await run(`backup create ${backups}`)
  assert.match((await run(`backup export ${backups} default`)).errors, /"default" has no keys .* have keys: strong\n/)
  assert.equal((await run(`backup export ${backups} strong`)).errors, '')
})

test('import fails if the bucket lets the last write win, and so drops the siblings of a record (slow)', async () => {
  await run('bucket create latest --conflict lww')
  const record = JSON.stringify({ key: 'a', value: 'first', siblings: [{ value: 'second' }] })
  const { code, errors } = await sunwise('import - --bucket latest', record, environment)
  assert.equal(code, 6, errors)
  assert.match(errors, /it has only the first value/)
  assert.equal((await run('get a --bucket latest')).output.trim(), 'first')
})
