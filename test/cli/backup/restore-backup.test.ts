import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { type Client, connect } from '../../../src/client/connect.ts'
import { HttpClient } from '../../../src/client/http-client.ts'
import { open } from '../../../src/index.ts'
import { ServerProcess } from '../../process/server-process.ts'
import { toHex } from '../../support/bytes.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'
import { partsOf } from './backup-parts.ts'

/** Starts a server with the user `admin`. */
async function start(held: AsyncDisposableStack, directory: string, password: string, valueMax = '4mb') {
  writeFileSync(`${directory}.admin`, `admin:${password}`)
  const flags = ['--shards', '1', '--memory', '512mb', '--value-max', valueMax, '--admin-file', `${directory}.admin`]
  const server = held.use(await ServerProcess.start(directory, { flags }))
  const endpoint = `http://127.0.0.1:${server.ready.port}`
  const credentials = { user: 'admin', password }
  const login = { SUNWISE_USER: 'admin', SUNWISE_PASSWORD: password }
  return {
    endpoint,
    env: { SUNWISE_ENDPOINT: endpoint, SUNWISE_TIMEOUT: '30s', ...login },
    store: held.use(connect({ endpoints: [endpoint], timeoutMs: 30_000, ...credentials })),
    http: held.use(new HttpClient({ endpoint, timeoutMs: 30_000, credentials })),
  }
}

/** Returns the settings of all buckets, and all values of their keys in order, without their times of writing. */
async function contentOf(store: Pick<Client, 'buckets' | 'bucket'>) {
  const buckets = (await store.buckets()).toSorted((a, b) => a.name.localeCompare(b.name))
  const keys = new Map<string, unknown>()
  for (const { name } of buckets)
    for await (const { keyBytes, values } of store.bucket(name).list())
      keys.set(
        `${name} ${toHex(keyBytes)}`,
        values.map(({ value, modifiedAtMs: _, ...others }) => ({ ...others, value: toHex(value) })),
      )
  return { buckets, keys }
}

test('A restore brings back settings, siblings, expiry and users, and can be repeated (slow)', async (t) => {
  const root = temporaryDirectory(t)
  const backups = join(root, 'backups')
  await using held = new AsyncDisposableStack()
  const [old, fresh] = await Promise.all([
    start(held, join(root, 'old'), 'the old password'),
    start(held, join(root, 'new'), 'the new password'),
  ])
  const { store } = old
  await store.put(Uint8Array.of(0, 255, 47), Uint8Array.of(255, 0), { contentType: 'a/b' })
  await store.put('empty', '')
  await store.put('large', randomBytes(3_000_000), { ttlMs: 3_600_000 })
  await store.put('deleted', 'x')
  await store.delete('deleted')
  await store.putBucket('carts', { r: 'each', w: 'all', durability: 'os', ttlMs: 7_200_000 })
  const carts = store.bucket('carts')
  await carts.put('forever', 'x'.repeat(500), { ttlMs: Number.POSITIVE_INFINITY })
  await carts.put('expiring', { a: 1 })
  const { context } = await carts.put('cart', 'base')
  for (const [index, value] of ['pear', 'plum', 'plum'].entries())
    await carts.put('cart', value, { context, ttlMs: index === 0 ? Number.POSITIVE_INFINITY : index * 3_600_000 })
  await store.putBucket('carts', { valueBytesMax: 100 })
  await store.putBucket('Carts', { conflict: 'lww', nonAtomicMulti: true })
  await store.putBucket('sessions', { conflict: 'merge', nonExclusiveNx: true })
  await old.http.admin('PUT', 'users/shop', { role: 'write', buckets: ['carts'], password: 'the shop password' })
  await old.http.admin('PUT', 'users/guest', { role: 'read', password: 'the guest password' })
  const tokenOf = async (user: string) => String((await old.http.admin('POST', 'tokens', { user })).document['token'])
  const tokens = { shop: await tokenOf('shop'), guest: await tokenOf('guest'), admin: await tokenOf('admin') }
  const expected = await contentOf(store)
  assert.equal((await carts.get('cart'))?.values.length, 3)

  const asShop = { SUNWISE_ENDPOINT: old.endpoint, SUNWISE_TOKEN: tokens.shop }
  assert.match((await sunwise(`backup create ${backups}`, '', asShop)).errors, /FORBIDDEN/)
  await store.put('brief', 'x', { ttlMs: 1_500 })
  await succeed(`backup create ${backups}`, '', old.env)
  await succeed(`backup create ${backups} --data-dir ${join(root, 'old')} --timeout 30s`)
  await until('a key expires', async () => (await store.get('brief')) === undefined)

  const restore = `backup restore ${backups}`
  await using embedded = await open({ dir: join(root, 'embedded'), shards: 1 })
  const inEmbedded = `--data-dir ${join(root, 'embedded')} --timeout 30s`
  assert.match((await sunwise(`${restore} ${inEmbedded}`)).errors, /this store is open to all/)
  assert.match((await sunwise(`${restore} --no-users ${inEmbedded}`)).errors, /Raise --value-max/)
  assert.equal((await embedded.buckets()).length, 2)
  await embedded.put('a', 'b')
  assert.match((await succeed(`backup create ${join(root, 'other')} ${inEmbedded}`)).errors, /2 buckets, 1 key/)
  await fresh.store.putBucket('Carts')
  assert.match((await sunwise(restore, '', fresh.env)).errors, /not with --conflict lww/)
  await fresh.store.deleteBucket('Carts')

  await fresh.http.admin('PUT', 'users/guest', { role: 'admin', password: 'another password' })
  const { errors } = await succeed(restore, '', fresh.env)
  assert.match(errors, /user admin exists, and keeps.*guest exists with other.*even those that were removed/s)
  const idOf = (token: string): string => token.slice('sunwise_'.length).slice(0, 16)
  assert.deepEqual(errors.match(/^added .*/gm), [
    `added token ${idOf(tokens.admin)} of user admin`,
    'added user shop: role write, buckets carts',
    `added token ${idOf(tokens.shop)} of user shop`,
  ])
  assert.deepEqual(await contentOf(fresh.store), expected)
  const login = async (env: object) =>
    (
      await sunwise('get cart --all --bucket carts', '', {
        SUNWISE_ENDPOINT: fresh.endpoint,
        SUNWISE_TIMEOUT: '30s',
        ...env,
      })
    ).errors
  for (const env of [
    { SUNWISE_TOKEN: tokens.shop },
    { SUNWISE_TOKEN: tokens.admin },
    { SUNWISE_USER: 'shop', SUNWISE_PASSWORD: 'the shop password' },
  ])
    assert.doesNotMatch(await login(env), /error/)
  assert.match(await login({ SUNWISE_TOKEN: tokens.guest }), /UNAUTHENTICATED/)

  await fresh.store.put('empty', 'changed')
  assert.match((await sunwise(restore, '', fresh.env)).errors, /is not empty.*--overwrite/)
  assert.equal((await fresh.store.get('empty'))?.text(), 'changed')
  const repeated = await succeed(`${restore} --number 1 --overwrite --data-dir ${join(root, 'new')} --timeout 30s`)
  assert.doesNotMatch(repeated.errors, /^added /m)
  assert.deepEqual(await contentOf(fresh.store), expected)

  await fresh.store.put('empty', 'changed')
  await fresh.store.deleteBucket('carts')
  await fresh.http.admin('DELETE', 'users/shop')
  const whole = readFileSync(join(backups, 'backup-000001/backup.sunwise'))
  assert.match((await sunwise('backup restore - --overwrite', whole.subarray(0, -40), fresh.env)).errors, /incomplete/)
  assert.match((await succeed(`${restore} --number 1 --overwrite`, '', fresh.env)).errors, /left out user shop/)
  await fresh.store.deleteBucket('carts')
  await fresh.store.put('empty', 'changed')
  const piped = new FakeTerminal()
  await succeed('backup create -', '', old.env, piped)
  assert.match((await succeed('backup restore - --overwrite', piped.outputBytes, fresh.env)).errors, /added user shop/)
  assert.deepEqual(await contentOf(fresh.store), expected)

  const costly = { role: 'read', passwordHash: `$scrypt$ln=30,r=8,p=1$${'A'.repeat(22)}$${'A'.repeat(43)}` }
  await assert.rejects(fresh.http.admin('PUT', 'backup/users/slow', costly), { code: 'BAD_USER' })
})

test('A restore into one node writes tables, and gives no bucket a limit that it lacked (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const old = held.use(await open({ dir: join(root, 'old'), shards: 1 }))
  const fresh = await start(held, join(root, 'new'), 'the new password', '8mb')
  await old.putBucket('limited', { valueBytesMax: 2 ** 20 })
  await fresh.store.putBucket('default', { valueBytesMax: 10 })
  const optionsOf = (index: number) => [{}, { contentType: 'a/b' }, { ttlMs: 3_600_000 }][index % 3]!
  await Promise.all(
    Array.from({ length: 300 }, (_, at) => old.put(`k${at}`, randomBytes(at === 7 ? 100_000 : 7 * at), optionsOf(at))),
  )
  await succeed(`backup create ${join(root, 'backups')} --data-dir ${join(root, 'old')} --timeout 30s`)
  await succeed(`backup restore ${join(root, 'backups')}`, '', fresh.env)
  assert.notDeepEqual(readdirSync(join(root, 'new', 'tables')), [])
  const { keys, buckets } = await contentOf(fresh.store)
  assert.deepEqual(keys, (await contentOf(old)).keys)
  assert.deepEqual(
    buckets.map(({ valueBytesMax }) => valueBytesMax / 2 ** 20),
    [8, 1, 8],
  )
  const { context } = (await fresh.store.get('k1'))!
  await fresh.store.put('k1', randomBytes(2_000_000), { context })
  assert.equal((await fresh.store.get('k1'))?.values.length, 1)
})

test('An interrupted restore names the command that gives a bucket its settings back (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using old = await open({ dir: join(root, 'old'), shards: 1 })
  await using target = await open({ dir: join(root, 'new'), shards: 1 })
  const at = (name: string): string => `--data-dir ${join(root, name)} --timeout 30s`
  await old.putBucket('default', { valueBytesMax: 5000, w: 'all', durability: 'os', ttlMs: 60_000 })
  await old.put('key', 'value')
  const piped = new FakeTerminal()
  await succeed(`backup create - ${at('old')}`, '', {}, piped)
  const truncated = Buffer.concat(partsOf(piped.outputBytes).slice(0, 3))
  const limitOf = async () => (await target.buckets()).find(({ name }) => name === 'default')!.valueBytesMax
  const interrupt = async (): Promise<string> => {
    const { errors } = await sunwise(`backup restore - --overwrite ${at('new')}`, truncated)
    return /to undo that, run "sunwise (.*)"/.exec(errors)![1]!
  }

  await target.putBucket('default', { valueBytesMax: 4000, r: 'one', nonAtomicMulti: true })
  const before = await target.buckets()
  await succeed(`${await interrupt()} ${at('new')}`)
  await succeed(`bucket delete sunwise-unfinished-restore --yes ${at('new')}`)
  assert.deepEqual(await target.buckets(), before)

  await interrupt()
  assert.equal(await interrupt(), 'bucket create default --value-max 5000', 'A second attempt still names the limit')
  await succeed(`backup restore - --overwrite ${at('new')}`, piped.outputBytes)
  assert.equal(await limitOf(), 5000)
})

test('A restore into the store of the backup leaves out removed users and tokens, unless it has --users (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using held = new AsyncDisposableStack()
  const { env, endpoint, http } = await start(held, join(root, 'data'), 'the admin password')
  await http.admin('PUT', 'users/shop', { role: 'write', password: 'the shop password' })
  const create = async (user: string) => (await http.admin('POST', 'tokens', { user })).document
  const tokens = [await create('shop'), await create('admin')]
  const piped = new FakeTerminal()
  await succeed('backup create -', '', env, piped)
  await succeed(`backup create ${root}/backups`, '', env)
  await http.admin('DELETE', 'users/shop')
  await http.admin('DELETE', `tokens/${tokens[1]!['id']}`)
  const statusOf = async ({ token }: Record<string, unknown>): Promise<number> =>
    (await fetch(`${endpoint}/v1/me`, { headers: { authorization: `Bearer ${token}` } })).status

  // The store is empty at first, so it needs no --overwrite.
  for (const source of [`${root}/backups`, '- --overwrite']) {
    const { errors } = await succeed(`backup restore ${source}`, piped.outputBytes, env)
    assert.match(errors, /left out user shop\n(left out token \w+ of user .*\n){2}.*add --users\n/)
    assert.deepEqual(await Promise.all(tokens.map(statusOf)), [401, 401])
  }
  assert.match((await succeed(`backup restore ${root}/backups --users`, '', env)).errors, /added user shop/)
  assert.deepEqual(await Promise.all(tokens.map(statusOf)), [200, 200])
})
