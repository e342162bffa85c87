/** `export --since`, and the import of its deletions, with real stores. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { until } from '../../support/wait.ts'
import { startMember } from '../backup/fake-member.ts'
import { FakeTerminal } from '../fake-terminal.ts'
import { succeed, sunwise } from '../run-command.ts'

const linesOf = (output: string): string[] => output.split('\n').filter(Boolean).sort()

test('An export of changes has changed, deleted and expired keys, and an import applies it (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using source = await open({ dir: join(root, 'source'), shards: 1 })
  await using copy = await open({ dir: join(root, 'copy'), shards: 1 })
  for (const store of [source, copy]) await store.putBucket('merging', { conflict: 'merge' })
  for (const name of ['default', 'strong', 'merging']) {
    const at = (store: string): string => `--bucket ${name} --data-dir ${join(root, store)} --timeout 30s`
    const [first, second] = [join(root, `${name}.1`), join(root, `${name}.2`)]
    const bucket = source.bucket(name)
    for (const key of ['ada', 'bob', 'eve', 'same']) await bucket.put(key, 'old')
    await succeed(`import - ${at('copy')}`, (await succeed(`export - --inventory ${first} ${at('source')}`)).output)
    await bucket.put('ada', 'new')
    await bucket.put('same', 'old')
    await bucket.put('eve', 'old', { ttlMs: 1 })
    await bucket.delete('bob')
    await until('a key expires', async () => (await bucket.get('eve')) === undefined)
    const { output, errors } = await succeed(`export - --since ${first} --inventory ${second} ${at('source')}`)
    assert.match(errors, /^1 record and 2 deletions exported/)
    assert.match(linesOf(output)[0]!, /^{"key":"ada","value":"new"/)
    assert.deepEqual(linesOf(output).slice(1), ['{"key":"bob","deleted":true}', '{"key":"eve","deleted":true}'])
    assert.match((await succeed(`import - --overwrite ${at('copy')}`, output)).errors, /^1 record stored, 2 deleted/)
    const [expected, copied] = await Promise.all(['source', 'copy'].map((store) => succeed(`export - ${at(store)}`)))
    assert.deepEqual(linesOf(copied!.output), linesOf(expected!.output))
    const unchanged = await succeed(`export - --since ${second} ${at('source')}`)
    assert.equal(unchanged.output, '\n')
    assert.doesNotMatch(unchanged.errors, /warning/)

    const expired = '{"key":"ada","value":"brief","expiresAtMs":1700000000000}\n'
    assert.match(
      (await succeed(`import - --overwrite ${at('copy')}`, expired)).errors,
      /^0 records stored, 1 expired and deleted/,
    )
    assert.equal(await copy.bucket(name).get('ada'), undefined)
  }
})

test('An export refuses an inventory of other keys, and files that would replace each other (slow)', async (t) => {
  await using member = await startMember(3)
  const directory = temporaryDirectory(t)
  const [all, some, out] = ['all', 'some', 'out'].map((name) => join(directory, name)) as [string, string, string]
  await succeed(`export ${out} --inventory ${all}`, '', member.env)
  await succeed(`export ${out} --inventory ${some} --prefix k1`, '', member.env)
  symlinkSync(all, join(directory, 'link'))
  const contents = () => readdirSync(directory).map((name) => [name, readFileSync(join(directory, name))])
  const before = contents()
  for (const [flags, expected] of [
    [`--since ${all} --bucket other`, /has no bucket "other".*--bucket: default/],
    [`--since ${all} --prefix k`, /Leave out --prefix/],
    [`--since ${some} --inventory ${all}`, /has the keys with the prefix 'k1'/],
    [`--since ${all} --inventory ${all}`, /both name.*rename it/],
    [`--since ${all} --inventory ${directory}/link`, /both name/],
    [`--since ${out}`, /as the output and as an inventory/],
    [`--inventory ${directory}/./out`, /as the output and as an inventory/],
    [`--inventory ${out}.part`, /as the output and as an inventory/],
    [`--since ${directory}/missing`, /does not exist/],
    [`--inventory ${directory}/missing/new`, /its directory is missing/],
    ['--since -', /cannot pass through a pipe/],
  ] as const) {
    const { code, errors } = await sunwise(`export ${out} ${flags}`, '', member.env)
    assert.notEqual(code, 0)
    assert.match(errors, expected)
    assert.deepEqual(contents(), before)
  }
  assert.match((await sunwise(`export - --since ${out}`, '', member.env)).errors, /it is no inventory/)
})

test('An export that fails, loses its reader or is overtaken by another leaves the inventory as it was (slow)', async (t) => {
  await using member = await startMember(1)
  const directory = temporaryDirectory(t)
  const [inventory, out] = [join(directory, 'inventory'), join(directory, 'out')]
  const flags = `--inventory ${inventory}`
  member.onData = (_, response) => Boolean(FakeServer.problem(response, 'TABLE_CORRUPT'))
  assert.match((await sunwise(`export ${out} ${flags}`, '', member.env)).errors, /TABLE_CORRUPT/)
  member.onData = undefined
  const closed = new FakeTerminal()
  t.mock.method(closed.stdout, '_write', (_chunk: unknown, _encoding: unknown, done: (error: Error) => void) =>
    done(Object.assign(new Error('closed'), { code: 'EPIPE' })),
  )
  closed.stdout.on('error', () => {})
  assert.match(
    (await sunwise(`export - ${flags}`, '', member.env, closed)).errors,
    /reader of standard output has gone/,
  )
  assert.deepEqual(readdirSync(directory), [])

  for (const other of [`${inventory}.part`, `${out}.part`]) {
    member.onData = async () => {
      member.onData = undefined
      await succeed(`export ${out} ${other === `${out}.part` ? `--inventory ${directory}/own` : flags}`, '', member.env)
      writeFileSync(other, 'of a third command')
      return false
    }
    const published = existsSync(inventory) && readFileSync(inventory)
    assert.match((await sunwise(`export ${out} ${flags}`, '', member.env)).errors, /Run one command at a time/)
    assert.equal(readFileSync(other, 'utf8'), 'of a third command')
    assert.match(readFileSync(out, 'utf8'), /"k0"/)
    if (published) assert.deepEqual(readFileSync(inventory), published)
  }
})

test('An export of changes fails instead of reporting deletions from a copy that may be old', async (t) => {
  await using member = await startMember(1)
  const inventory = join(temporaryDirectory(t), 'inventory')
  await succeed(`export - --inventory ${inventory}`, '', member.env)
  member.values.clear()
  member.onData = (_, response) => !response.setHeader('sunwise-degraded', '1')
  const { code, output, errors } = await sunwise(`export - --since ${inventory} --one-site`, '', member.env)
  assert.deepEqual([code, Object.keys(JSON.parse(output))], [5, ['problem']])
  assert.match(errors, /Cannot tell what has changed/)
})
