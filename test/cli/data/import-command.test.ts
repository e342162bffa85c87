/** What an import does to the keys and the expiries of a real store. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'
import { base64, lines } from './run-import.ts'

const dir = temporaryDirectory()
const store = await open({ dir, shards: 1 })
after(() => store.close())
const hourMs = 3_600_000
let buckets = 0

/** Imports into a new bucket whose keys expire after an hour. Returns the hours that each key has left. */
async function hoursAfter(input: string, flags = '') {
  const name = `b${buckets++}`
  const bucket = await store.putBucket(name, { ttlMs: hourMs })
  await succeed(`import - --bucket ${name} --data-dir ${dir} ${flags}`.trim(), input)
  const hoursOf = (atMs = Infinity): number => Math.round((atMs - Date.now()) / hourMs)
  return Object.fromEntries(
    await Array.fromAsync(bucket.list(), ({ key, values }) => [key, hoursOf(values[0]!.expiresAtMs)]),
  )
}

test('import replaces and deletes no key unless it is asked to', async () => {
  await store.put('counter', '510')
  await store.put('cart', 'live')
  const old = lines({ key: 'counter', value: '10' }, { key: 'cart', value: 'old', expiresAtMs: 1e12 })
  const values = () => Array.fromAsync(store.list(), (entry) => entry.text())
  const { code, errors } = await sunwise(`import - --data-dir ${dir}`, old)
  assert.deepEqual([code, (await values()).sort()], [4, ['510', 'live']])
  assert.match(errors, /^0 records stored.*\nerror: Cannot import: the bucket "default" has keys.*--overwrite/)
  await succeed(`import - --data-dir ${dir}`, '\n')
  await succeed(`import - --data-dir ${dir} --skip 1`, old)
  assert.deepEqual(await values(), ['510'])
  const partly = await sunwise(`import - --data-dir ${dir} --overwrite`, `${old}nonsense\n`)
  assert.deepEqual([partly.code, await values()], [1, ['10']])
  assert.match(partly.errors, /to repeat the import, add --overwrite/)
})

test('--ttl sets the expiry of the records that have none of their own', async () => {
  const input = lines(
    { key: 'a', value: 'v' },
    { key: 'b', value: 'v', ttl: '3h' },
    { key: 'c', value: 'v', ttl: 'none' },
  )
  assert.deepEqual(await hoursAfter(input), { a: 1, b: 3, c: Infinity })
  assert.deepEqual(await hoursAfter(input, '--ttl 2h'), { a: 2, b: 3, c: Infinity })
  assert.deepEqual(await hoursAfter('key\na\n', '--ttl none'), { a: Infinity })
})

test('The keys of Consul and etcd stay permanent in a bucket with a default expiry', async () => {
  const etcd = lines({ header: {}, kvs: [{ key: base64('a'), value: base64('v') }] })
  for (const input of [etcd, lines([{ key: 'a', flags: 0, value: '' }])]) {
    assert.deepEqual(await hoursAfter(input), { a: Infinity })
    assert.deepEqual(await hoursAfter(input, '--ttl 2h'), { a: 2 })
  }
})

test('--ttl-field sets each expiry as DynamoDB does, which needs it or --ttl', async () => {
  const now = Math.floor(Date.now() / 1000)
  const times = { soon: now + 7200, past: now - 60, ancient: now - 6 * 365 * 86_400, never: 253_402_300_799 }
  const expected = { soon: 2, ancient: Infinity, never: Infinity, text: Infinity, missing: Infinity }
  const items = lines(
    ...Object.entries(times).map(([S, time]) => ({ Item: { id: { S }, exp: { N: String(time) } } })),
    { Item: { id: { S: 'text' }, exp: { S: String(times.soon) } } },
    { Item: { id: { S: 'missing' } } },
  )
  const flags = '--key-field id --ttl-field exp'
  assert.deepEqual(await hoursAfter(items, flags), expected)
  assert.deepEqual(
    await hoursAfter(`id,exp\n${Object.entries(times).join('\n')}\ntext,no\nmissing,\n`, flags),
    expected,
  )
  for (const [input, words, message] of [
    [items, '--key-field id', /--ttl-field NAME, or add --ttl none/],
    [`id,exp\na,${Date.now()}`, flags, /not milliseconds/],
    ['id,exp\na,2030-01-31', flags, /expected seconds since 1970/],
  ] as const) {
    const { code, errors } = await sunwise(`import - --dry-run ${words}`, input)
    assert.notEqual(code, 0)
    assert.match(errors, message)
  }
})

test('import reads what list --values prints as JSON', async () => {
  const [from, to] = await Promise.all([store.putBucket('from', {}), store.putBucket('to', {})])
  await from.put('json', { n: 1 }, { ttlMs: hourMs })
  await from.put(Uint8Array.of(255), Uint8Array.of(0, 255))
  const { output } = await succeed(`list --values -o json --bucket from --data-dir ${dir}`)
  await succeed(`import - --bucket to --data-dir ${dir}`, output)
  const contents = (bucket: typeof from) =>
    Array.fromAsync(bucket.list(), ({ keyBytes, values: [first] }) => [
      [...keyBytes],
      [...first!.value],
      first!.contentType,
      first!.expiresAtMs,
    ])
  assert.deepEqual(await contents(to), await contents(from))
})
