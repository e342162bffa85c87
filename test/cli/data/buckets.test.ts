/** What `export` and `import` say if the bucket does not fit the user's intent. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { FakeServer } from '../../client/fake-server.ts'
import { startRedisServer } from '../../support/redis.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { startMember } from '../backup/fake-member.ts'
import { succeed, sunwise } from '../run-command.ts'

const server = await startRedisServer()
after(() => server.close())
const environment = { SUNWISE_ENDPOINT: `http://127.0.0.1:${server.address.port}`, SUNWISE_TIMEOUT: '60s' }
const run = (line: string) => succeed(line, '', environment)

test('An empty export names its bucket, and the buckets that have keys (slow)', async (t) => {
  assert.match((await run('export -')).errors, /bucket "default" has no keys\. No other bucket /)
  await run('put a 1 --bucket strong')
  assert.match(
    (await run('export - --bucket default')).errors,
    /bucket "default" has no keys\. These buckets have keys: strong\./,
  )
  assert.match((await run('export - --bucket strong --prefix b')).errors, /"strong" has no keys with the prefix 'b'/)
  assert.doesNotMatch((await run('export - --bucket strong')).errors, /warning/)
  const { bucket, bucketsWithKeys } = JSON.parse((await run('export - --bucket default -o json')).errors)
  assert.deepEqual([bucket, bucketsWithKeys], ['default', ['strong']])

  const backups = join(temporaryDirectory(t), 'backups')
  await run(`backup create ${backups}`)
  assert.match((await run(`backup export ${backups} default`)).errors, /"default" has no keys .* have keys: strong\n/)
  assert.equal((await run(`backup export ${backups} strong`)).errors, '')
})

test('An export without a chosen bucket fails and keeps its files, if another bucket has keys (slow)', async (t) => {
  await using member = await startMember(0)
  const value = [{ value: Buffer.from('v'), contentType: 'a/b', etag: '1' }]
  member.buckets.set('carts', new Map([['cart:1', value]]))
  const directory = temporaryDirectory(t)
  const [out, config] = [join(directory, 'out'), join(temporaryDirectory(t), 'settings.json')]
  const files = `${out} --inventory ${directory}/inventory`
  const contents = () => readdirSync(directory).map((name) => [name, readFileSync(join(directory, name))])
  const assertRefused = async (words: string, expected = /have keys: carts\..*--bucket default/): Promise<void> => {
    const before = contents()
    const { code, errors } = await sunwise(`export ${words}`, '', member.env)
    assert.deepEqual([code, contents()], [2, before], words)
    assert.match(errors, expected)
  }
  await succeed(`export ${files} --bucket carts`, '', member.env)
  for (const words of [out, files, '-', `${out} --prefix other`]) await assertRefused(words)

  member.onData = ({ path }, response) => path.endsWith('/carts') && Boolean(FakeServer.problem(response, 'FORBIDDEN'))
  await assertRefused(out, /could not be read: carts\..*--bucket default/)
  member.onData = undefined

  writeFileSync(config, '{"bucket":"default"}')
  await succeed(`export ${out} --config ${config} --allow-empty`, '', member.env)
  await succeed(`export ${out}`, '', { ...member.env, SUNWISE_BUCKET: 'default' })
  await succeed(`export ${files} --bucket default`, '', member.env)
  await succeed(`export ${out} --since ${directory}/inventory`, '', member.env)

  member.values.set('user:1', value)
  for (const words of [out, '-', `${out} --prefix cart:`]) await assertRefused(words)
  await succeed(`export ${out} --prefix user:`, '', member.env)
  await succeed(`export ${out} --prefix other --allow-empty`, '', member.env)
})

test('import fails if the bucket lets the last write win, and so drops the siblings of a record (slow)', async () => {
  await run('bucket create latest --conflict lww')
  const record = JSON.stringify({ key: 'a', value: 'first', siblings: [{ value: 'second' }] })
  const { code, errors } = await sunwise('import - --bucket latest', record, environment)
  assert.equal(code, 6, errors)
  assert.match(errors, /it has only the first value/)
  assert.equal((await run('get a --bucket latest')).output.trim(), 'first')
})
