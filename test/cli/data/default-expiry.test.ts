/** Exports and imports of values that never expire, in buckets with a default expiry. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed } from '../run-command.ts'

const hourMs = 3_600_000
const never = { ttlMs: Number.POSITIVE_INFINITY }
const linesOf = (output: string): string[] => output.split('\n').filter(Boolean).sort()
const kinds = { available: {}, consistent: { consistency: 'strong' }, merging: { conflict: 'merge' } } as const

test('Values that never expire stay so through export, backup export and import, in all kinds of buckets (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using source = await open({ dir: join(root, 'source'), shards: 1 })
  await using copy = await open({ dir: join(root, 'copy'), shards: 1 })
  for (const [name, kind] of Object.entries(kinds)) {
    const at = (store: string): string => `--bucket ${name} --data-dir ${join(root, store)} --timeout 30s`
    const [inventory, backups] = [join(root, `${name}.inv`), join(root, `${name}.backups`)]
    const bucket = await source.putBucket(name, { ...kind, ttlMs: hourMs })
    const copied = await copy.putBucket(name, { ...kind, ttlMs: hourMs })
    const check = async (exported: string): Promise<void> => {
      await succeed(`import - --overwrite ${at('copy')}`, exported)
      await succeed(`backup create ${backups} --incremental --data-dir ${join(root, 'source')} --timeout 30s`)
      const expected = linesOf((await succeed(`export - ${at('source')}`)).output)
      assert.deepEqual(linesOf((await succeed(`export - ${at('copy')}`)).output), expected)
      assert.deepEqual(linesOf((await succeed(`backup export ${backups} ${name}`)).output), expected)
    }
    await bucket.put('kept', 'a', never)
    await bucket.put('later', 'b')
    if (name === 'merging') await source.bucket(name).increment('counter', 3, never)
    if (name === 'available') {
      const { context } = await bucket.put('siblings', 'first')
      await bucket.put('siblings', 'kept', { ...never, context })
      await bucket.put('siblings', 'expiring', { context })
      await bucket.put('siblings', 'winner', { ...never, context })
    }
    await check((await succeed(`export - --inventory ${inventory} ${at('source')}`)).output)
    assert.equal((await copied.get('kept'))!.expiresAtMs, undefined)
    assert.notEqual((await copied.get('later'))!.expiresAtMs, undefined)

    await bucket.put('later', 'b', never)
    const { output } = await succeed(`export - --since ${inventory} ${at('source')}`)
    assert.match(output, /^{"key":"later",[^\n]*"ttl":"none"}\n$/)
    await check(output)
    assert.equal((await copied.get('later'))!.expiresAtMs, undefined)

    await succeed(`import - --overwrite ${at('copy')}`, '{"key":"by hand","value":"c"}\n')
    assert.notEqual((await copied.get('by hand'))!.expiresAtMs, undefined)
  }
})

test('An export of changes repeats all keys once after its bucket has gained or lost its default expiry (slow)', async (t) => {
  const root = temporaryDirectory(t)
  await using store = await open({ dir: join(root, 'store'), shards: 1 })
  const at = `--data-dir ${join(root, 'store')} --timeout 30s`
  let run = 0
  const changes = async (): Promise<string[]> => {
    const flags = `--since ${root}/${run}.inv --inventory ${root}/${++run}.inv`
    return linesOf((await succeed(`export - ${flags} ${at}`)).output)
  }
  for (const key of ['gone', 'kept']) await store.put(key, 'a')
  const [, plain] = linesOf((await succeed(`export - --inventory ${root}/0.inv ${at}`)).output)
  assert.doesNotMatch(plain!, /ttl/)

  await succeed(`bucket create default --ttl 1h ${at}`)
  await store.delete('gone')
  assert.deepEqual(await changes(), ['{"key":"gone","deleted":true}', plain!.replace(/}$/, ',"ttl":"none"}')])
  await succeed(`bucket create default --ttl 2h ${at}`)
  assert.deepEqual(await changes(), [])
  await succeed(`backup create - --inventory ${root}/backup.inv ${at}`)
  assert.equal((await succeed(`export - --since ${root}/backup.inv ${at}`)).output, '\n')
  await succeed(`bucket create default --ttl none ${at}`)
  assert.deepEqual(await changes(), [plain])
  assert.deepEqual(await changes(), [])
})

test('A user who may only read one bucket gets the marks of values that never expire (slow)', async (t) => {
  const dir = join(temporaryDirectory(t), 'store')
  await using store = await open({ dir, shards: 1, http: '127.0.0.1:0' })
  await (await store.putBucket('carts', { ttlMs: hourMs })).put('kept', 'a', never)
  await succeed(`user add root --role admin --data-dir ${dir}`, 'a long password\n')
  await succeed(`user add reader --role read --buckets carts --data-dir ${dir}`, 'a long password\n')
  const login = { SUNWISE_USER: 'reader', SUNWISE_PASSWORD: 'a long password' }
  const { output } = await succeed(`export - --bucket carts --endpoint ${store.url} --timeout 30s`, '', login)
  assert.match(output, /"ttl":"none"/)
})
