/** Incremental backups. backup-directory.test.ts kills commands, and runs two at once. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { open, type Store } from '../../../src/index.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { seeds } from '../../tier.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'
import { startMember } from './fake-member.ts'

const linesOf = (output: string): string[] => output.split('\n').filter(Boolean).sort()
const valuesOf = (value: Buffer) => [{ value, contentType: 'a/b', etag: '1' }]

async function streamOf(flags: string, environment: Record<string, string> = {}): Promise<Buffer> {
  const terminal = new FakeTerminal()
  await succeed(`backup create - ${flags}`.trim(), '', environment, terminal)
  return terminal.outputBytes
}

const kinds = [{}, { conflict: 'lww' }, { conflict: 'merge' }, { consistency: 'strong' }] as const
const keys = ['{a}1', '{a}2', '{a}3', '{b}1', '{b}2', 'c', 'd', 'e']
const briefMs = 1500

/**
 * Gives each bucket the kind at its index, or deletes it, and then changes keys at random. Those in
 * `recreated` are deleted and created again.
 */
async function change(
  store: Store,
  random: SeededRandom,
  wanted: Record<string, number | undefined>,
  recreated: readonly string[],
): Promise<void> {
  for (const [name, kind] of Object.entries(wanted)) {
    if (kind === undefined || recreated.includes(name)) await store.deleteBucket(name)
    if (kind === undefined) continue
    await store.putBucket(name, kinds[kind]!)
    const { conflict, consistency } = (await store.buckets()).find((bucket) => bucket.name === name)!
    const bucket = store.bucket(name)
    for (const key of keys) {
      const choice = random.below(8)
      if (choice > 5) continue
      await bucket.delete(key)
      if (choice < 2) await bucket.put(key, `v${random.below(2)}`)
      else if (choice === 2) await bucket.put(key, 'brief', { ttlMs: briefMs })
      else if (choice === 3 && conflict === 'merge') await bucket.increment(key, random.between(1, 3))
      else if (choice === 4 && conflict === 'merge') await bucket.edit(key, { add: [`m${random.below(3)}`] })
      else if (choice === 3 && conflict === 'siblings' && consistency === 'available') {
        const { context } = await bucket.put(key, 'base')
        for (const value of ['pear', 'plum']) await bucket.put(key, value, { context })
      }
    }
  }
}

test('For any two states, a full backup and its increment restore the second, from files and from a pipe (slow)', async (t) => {
  for (const seed of seeds(5)) {
    const root = temporaryDirectory(t)
    const backups = join(root, 'backups')
    const at = (name: string): string => `--data-dir ${join(root, name)} --timeout 30s`
    const contentOf = async (store: Store, name: string) => {
      const buckets = (await store.buckets()).toSorted((a, b) => a.name.localeCompare(b.name))
      const exports = buckets.map((bucket) => succeed(`export - --bucket ${bucket.name} ${at(name)}`))
      return { buckets, lines: (await Promise.all(exports)).map(({ output }) => linesOf(output)) }
    }
    const random = new SeededRandom(`increments ${seed}`)
    await using source = await open({ dir: join(root, 'source'), shards: 1 })
    const [any, other] = random.shuffle([0, 1, 2, 3])
    const lasting = { default: 0, merging: 2, strong: 3, again: random.below(4) }
    await change(source, random, { ...lasting, gone: random.below(4), replaced: any }, [])
    await source.put('expires later', 'old')
    for (const name of ['gone', 'replaced', 'again']) await source.bucket(name).put('only before', 'old')
    await succeed(`backup create ${backups} --incremental ${at('source')}`)
    await change(source, random, { ...lasting, gone: undefined, replaced: other, added: any }, ['again', 'replaced'])
    await source.put('expires later', 'new', { ttlMs: briefMs })
    assert.match(
      (await succeed(`backup create ${backups} --incremental ${at('source')}`)).errors,
      /increment of backup 1/,
    )
    await until('the last brief key expires', async () => (await source.get('expires later')) === undefined)
    const expected = await contentOf(source, 'source')

    const fileOf = (number: number): string => join(backups, `backup-00000${number}/backup.sunwise`)
    const full = readFileSync(fileOf(1))
    writeFileSync(join(root, 'pair'), Buffer.concat([full, readFileSync(fileOf(2))]))
    for (const [index, path] of [backups, `- --increment ${fileOf(2)}`, join(root, 'pair')].entries()) {
      await using target = await open({ dir: join(root, `${index}`), shards: 1 })
      await succeed(`backup restore ${path} ${at(`${index}`)}`, full)
      assert.deepEqual(await contentOf(target, `${index}`), expected, `Seed ${seed}, from ${path}`)
      for (const [position, { name }] of expected.buckets.entries()) {
        const lines = linesOf((await succeed(`backup export ${path} ${name}`, full)).output)
        const unexpired = lines.filter((line) => !line.includes('"expiresAtMs"'))
        assert.deepEqual(unexpired, expected.lines[position], `Seed ${seed}, bucket ${name} from ${path}`)
      }
    }
  }
})

test('A row that has expired deletes the older value of its full backup, or of the store (slow)', async (t) => {
  const root = temporaryDirectory(t)
  const [dir, inventory] = [join(root, 'store'), join(root, 'inventory')]
  await using store = await open({ dir, shards: 1 })
  await using member = await startMember(1)
  const full = await streamOf(`--inventory ${inventory}`, member.env)
  member.values.set('k0', [{ ...valuesOf(Buffer.from('new'))[0]!, expiresAtMs: Date.now() - 1000 }])
  const file = join(root, 'backup')
  const pair = Buffer.concat([full, await streamOf(`--since ${inventory}`, member.env)])
  for (const stream of [pair, await streamOf('', member.env)]) {
    writeFileSync(file, stream)
    const { errors } = await succeed(`backup restore ${file} --overwrite --data-dir ${dir} --timeout 30s`)
    assert.equal(await store.get('k0'), undefined)
    assert.match(errors, /1 more had expired/)
    await store.put('k0', 'older')
  }
})

/** Starts a member whose full backup is much larger than an empty increment. */
async function startFilled() {
  const member = await startMember(0)
  for (let index = 0; index < 20; index++) member.values.set(`k${index}`, valuesOf(randomBytes(500)))
  return member
}

test('--incremental makes a full backup when no inventory is usable, or the increments have reached its size (slow)', async (t) => {
  await using member = await startFilled()
  const directory = temporaryDirectory(t)
  const create = async (flags = ' --incremental') =>
    (await succeed(`backup create ${directory}${flags}`, '', member.env)).errors
  const inventoryOf = (number: number): string => join(directory, `backup-00000${number}`, 'inventory')
  assert.match(await create(), /because the directory has none/)
  member.values.delete('k0')
  assert.match(await create(), /^backup 2: increment of backup 1, 1 bucket, 0 changed keys, 1 deletion/)
  await create('')
  assert.match(await create(), /because backup 3 has no inventory/)
  writeFileSync(inventoryOf(4), readFileSync(inventoryOf(4)).with(20, 255))
  assert.match(await create(), /because the inventory of backup 4 is unusable/)
  writeFileSync(inventoryOf(5), readFileSync(inventoryOf(1)))
  assert.match(await create(), /because the inventory of backup 5 is unusable/)
  for (let index = 1; index < 12; index++) member.values.set(`k${index}`, valuesOf(randomBytes(500)))
  for (let count = 0; count < 2; count++)
    assert.match(await create(), /increment of backup 6, 1 bucket, 11 changed keys/)
  assert.match(await create(), /because the increments of backup 6 have reached its size/)
  const listed = linesOf((await succeed(`backup list ${directory} -o json`)).output).map((line) => JSON.parse(line))
  assert.deepEqual(listed[1].increment, { full: 1, deleted: 1 })
  assert.deepEqual(
    listed.map(({ increment }) => increment?.full ?? 0),
    [0, 1, 0, 0, 0, 0, 6, 6, 0],
  )
})

test('--keep also keeps the full backup that an increment needs, and a missing one is reported (slow)', async (t) => {
  await using member = await startFilled()
  const directory = temporaryDirectory(t)
  const numbersAfter = async (flags: string): Promise<number[]> => {
    await succeed(`backup create ${directory} ${flags}`, '', member.env)
    return readdirSync(directory).map((name) => Number(name.slice(-6)))
  }
  for (const expected of [[1], [1, 2], [1, 2, 3], [1, 3, 4]])
    assert.deepEqual(await numbersAfter('--incremental --keep 2'), expected)
  assert.deepEqual(await numbersAfter('--keep 2'), [1, 4, 5])
  assert.deepEqual(await numbersAfter('--incremental --keep 2'), [5, 6])
  assert.deepEqual(await numbersAfter('--incremental --keep 1'), [6, 7])
  assert.match((await succeed(`backup verify ${directory}`)).errors, /backup 7 is intact, with its full backup/)

  const file = join(directory, 'backup-000006', 'backup.sunwise')
  writeFileSync(file, readFileSync(file).with(2000, 0).with(2001, 1))
  assert.match((await sunwise(`backup verify ${directory}`)).output, /000006.*is damaged/)
  assert.match((await sunwise(`backup verify ${directory}/backup-000006`)).errors, /Name its parent/)
  rmSync(join(directory, 'backup-000006'), { recursive: true })
  for (const command of ['list', 'verify', 'restore']) {
    const { code, output, errors } = await sunwise(`backup ${command} ${directory}`, '', member.env)
    assert.equal(code, 1)
    assert.match(output + errors, /its full backup is missing or damaged/)
  }
})

test('verify and restore refuse an increment alone, after another backup, or after another increment (slow)', async (t) => {
  await using source = await startMember(2)
  const directory = temporaryDirectory(t)
  const inventory = join(directory, 'inventory')
  const other = await streamOf('', source.env)
  source.values.set('added', valuesOf(Buffer.from('v')))
  const full = await streamOf(`--inventory ${inventory}`, source.env)
  const increment = await streamOf(`--since ${inventory}`, source.env)
  await succeed('backup verify -', Buffer.concat([full, increment]))
  await using piped = await startMember(0)
  const { errors } = await sunwise('backup restore -', Buffer.concat([other, increment]), piped.env)
  assert.match(errors, /belongs to another full backup. Before you restore another backup, delete/)
  const file = join(directory, 'file')
  for (const [parts, expected] of [
    [[increment], /it is only an increment/],
    [[increment, full], /it is only an increment/],
    [[other, increment], /does not build on the full backup/],
    [[full, increment, increment], /at most one increment/],
    [[full, increment.subarray(0, -50)], /cut short|does not end like|wrong checksum|too long/],
  ] as const) {
    await using target = await startMember(0)
    writeFileSync(file, Buffer.concat(parts))
    for (const command of [`verify ${file}`, 'verify -', `restore ${file}`, 'restore -']) {
      const { code, output, errors } = await sunwise(`backup ${command}`, Buffer.concat(parts), target.env)
      assert.notEqual(code, 0)
      const stopsAtIncrement = command === 'restore -' && parts[0] === full
      assert.match(output + errors, stopsAtIncrement ? /must be known first/ : expected)
      if (command !== 'restore -') assert.equal(target.values.size, 0)
    }
  }
  assert.match(
    (await sunwise('backup export - default', Buffer.concat([full, increment]))).errors,
    /name it with --increment/,
  )
})

test('backup create refuses options that do not fit its target, and a failure keeps the inventory (slow)', async (t) => {
  await using member = await startMember(1)
  const directory = temporaryDirectory(t)
  const [ofExport, other] = [join(directory, 'export'), join(directory, 'other')]
  await succeed(`export - --inventory ${ofExport}`, '', member.env)
  const before = readFileSync(ofExport)
  member.onData = (_, response) => Boolean(FakeServer.problem(response, 'TABLE_CORRUPT'))
  for (const [words, expected] of [
    ['- --incremental', /needs a directory/],
    ['- --full', /needs a directory/],
    [`${other} --since ${ofExport}`, /--since is for a backup to "-"/],
    [`${other} --inventory ${ofExport}`, /--inventory is for a backup to "-"/],
    [`- --since ${ofExport} --inventory ${other}`, /Only a full backup has an inventory/],
    [`- --since ${ofExport}`, /it is of an export/],
    [`- --inventory ${ofExport}`, /TABLE_CORRUPT/],
  ] as const) {
    assert.match((await sunwise(`backup create ${words}`, '', member.env)).errors, expected)
    assert.deepEqual([readdirSync(directory), readFileSync(ofExport)], [['export'], before])
  }
})

test('A pair restores the users of the increment, and deletes no bucket that the store had (slow)', async (t) => {
  await using source = await startMember(1)
  await using target = await startMember(0, 'c2')
  const inventory = join(temporaryDirectory(t), 'inventory')
  for (const name of ['gone', 'theirs']) source.buckets.set(name, new Map([['k', valuesOf(Buffer.from('v'))]]))
  target.buckets.set('theirs', new Map())
  const userOf = (name: string) => ({ name, role: 'read', buckets: null, passwordHash: 'p' })
  source.users.push(userOf('removed'))
  const full = await streamOf(`--inventory ${inventory}`, source.env)
  source.users.splice(0, 1, userOf('added'))
  source.buckets.delete('theirs')
  source.onData = ({ path }) => {
    if (path.endsWith('/gone')) source.buckets.delete('gone')
    return false
  }
  writeFileSync(`${inventory}.increment`, await streamOf(`--since ${inventory}`, source.env))
  const serve = target.intercept!
  target.intercept = (request, response) =>
    /\/users/.test(request.path) ? Boolean(response.end('{"users":[{"name":"admin"}]}')) : serve(request, response)
  const { errors } = await succeed(`backup restore - --increment ${inventory}.increment`, full, target.env)
  assert.deepEqual(errors.match(/added user \w+/g), ['added user added'])
  assert.equal(target.buckets.get('theirs')!.size, 0)
  assert.deepEqual([...target.buckets.keys()], ['default', 'theirs'])
})

test('An increment fails if a bucket is deleted and created again while it is read', async (t) => {
  await using member = await startMember(1)
  const inventory = join(temporaryDirectory(t), 'inventory')
  await streamOf(`--inventory ${inventory}`, member.env)
  member.onData = (_, response) => {
    member.onData = undefined
    return Boolean(FakeServer.problem(response, 'BUCKET_NOT_FOUND'))
  }
  const { code, errors } = await sunwise(`backup create - --since ${inventory}`, '', member.env)
  assert.notEqual(code, 0)
  assert.match(errors, /created again while it was read. Run the command again/)
})
