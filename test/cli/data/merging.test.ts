/** The commands for data and backups on merging buckets, against one embedded node. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { open } from '../../../src/index.ts'
import { toHex } from '../../support/bytes.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { succeed, sunwise } from '../run-command.ts'

const root = temporaryDirectory()
const dir = join(root, 'data')
const store = await open({ dir, shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' })
after(() => store.close())

const connection = `--data-dir ${dir} --timeout 60s`
const outputOf = async (line: string, input = '') => (await succeed(`${line} ${connection}`, input)).output

async function createBucket(name: string) {
  await outputOf(`bucket create ${name} --conflict merge`)
  return store.bucket(name)
}

test('edit, incr, touch, put, get, list and delete work in a merging bucket (slow)', async () => {
  const shop = await createBucket('shop')
  const run = (line: string) => outputOf(`${line} --bucket shop`)
  assert.match(await outputOf('bucket list'), /^shop +available .* merge /m)
  assert.equal(await run('edit --add red --add blue {s}tags --add a=b'), '')
  await run('edit {s}tags --remove blue')
  assert.equal(await run('get {s}tags'), '["a=b","red"]')
  const edit = 'edit {s}cart --set note=a=b --increment pear=2 --increment __proto__'
  assert.equal(await run(edit), 'pear\t2\n__proto__\t1\n')
  const levels = '--w one --durability sync -o json'
  const edited = JSON.parse(await run(`edit {s}cart --increment pear=-5 --remove __proto__ --ttl 1h ${levels}`))
  assert.deepEqual([edited.totals, edited.existed, edited.receipt.durable], [{ pear: -3 }, true, true])
  assert.ok(edited.expiresAtMs > Date.now())
  assert.equal(JSON.parse(await run('edit {s}cart --remove absent --ttl none -o json')).expiresAtMs, undefined)

  await run('put {s}likes 40')
  assert.equal(await run('incr {s}likes 2 --w one'), '42\n')
  assert.equal(JSON.parse(await run(`touch {s}likes --ttl 1h ${levels}`)).receipt.durable, true)
  assert.ok((await shop.get('{s}likes'))!.expiresAtMs! > Date.now())
  await run('delete {s}tags')
  assert.equal(await run('list {s} --values'), '{s}cart\t{"note":"a=b","pear":-3}\n{s}likes\t42\n')
})

test('edit explains its mistakes, and changes nothing (slow)', async () => {
  const bucket = await createBucket('mistakes')
  const { etag } = await bucket.edit('cart', { set: { note: 'gift' } })
  for (const [flags, code, message] of [
    ['--ttl 1h', 2, /at least one of: --add/],
    ['--set note', 2, /such as note=gift/],
    ['--increment pear=1.5', 2, /such as pear=2/],
    ['--increment pear=', 2, /such as pear=2/],
    ['--increment pear --increment pear', 2, /"pear" twice/],
    ['--remove \ufffd', 2, /not UTF-8/],
    ['--set a=b --add c', 2, /cannot have both/],
    ['--add red', 4, /WRONG_TYPE/],
    ['--set a=b --increment note', 4, /NOT_AN_INTEGER/],
    ['--add red --bucket default', 2, /conflict "merge"/],
  ] as const) {
    const outcome = await sunwise(`edit cart --bucket mistakes ${flags} ${connection}`)
    assert.match(outcome.errors, message)
    assert.equal(outcome.code, code, flags)
  }
  assert.equal((await bucket.get('cart'))!.etag, etag)
  assert.match((await succeed('edit --help')).output, /Examples:.*sunwise edit cart:ada/s)
})

test('An import or a restore brings back counters, sets and maps, and a repeat doubles nothing (slow)', async () => {
  const [original, copy] = [await createBucket('original'), await createBucket('copy')]
  const contentOf = async (name: string) =>
    new Map(
      await Array.fromAsync(store.bucket(name).list(), ({ keyBytes, value, contentType, expiresAtMs }) => {
        return [toHex(keyBytes), [toHex(value), contentType, expiresAtMs]] as const
      }),
    )
  await original.increment('likes', 5, { ttlMs: 3_600_000 })
  await outputOf(`incr huge ${2n ** 58n + 1n} --bucket original`)
  await original.edit(Uint8Array.of(0, 255), { add: ['red', '', '\udcff\u0000'] }, { ttlMs: 7_200_000 })
  await original.edit('cart', { set: { note: 'Zoë', '\udc80': '\udcfe' }, increment: { pear: -2 } })
  await original.put('bytes', Uint8Array.of(255), { contentType: 'a/b' })
  await original.increment('deleted')
  await original.delete('deleted')
  const expected = await contentOf('original')
  assert.equal(expected.size, 5)

  const exported = await outputOf('export - --bucket original')
  for (const total of [6, 6]) {
    await outputOf('import - --bucket copy --overwrite', exported)
    assert.deepEqual(await contentOf('copy'), expected)
    assert.equal((await copy.increment('likes')).total, total)
  }

  const backups = join(root, 'backups')
  await outputOf(`backup create ${backups}`)
  await store.deleteBucket('original')
  for (const pear of [-1, -1]) {
    await outputOf(`backup restore ${backups} --overwrite`)
    assert.deepEqual(await contentOf('original'), expected)
    assert.deepEqual((await original.edit('cart', { increment: { pear: 1 }, set: { new: '' } })).totals, { pear })
  }
})

test('import names the records that a merging bucket cannot hold (slow)', async () => {
  const bucket = await createBucket('refusing')
  const records = [
    { key: 'siblings', value: 'first', siblings: [{ value: 'second' }] },
    { key: 'map', value: ['pear'], contentType: 'application/vnd.sunwise.hash+json' },
    { key: 'large', value: 'x'.repeat(600_000) },
    { key: 'valid', value: 7 },
  ]
  const input = records.map((record) => JSON.stringify(record)).join('\n')
  const { code, errors } = await sunwise(`import - --bucket refusing ${connection}`, input)
  for (const message of [/merging bucket: it has only the first value/, /must be a JSON object/, /VALUE_TOO_LARGE/])
    assert.match(errors, message)
  assert.equal(code, 6)
  const entries = await bucket.getMany(records.map(({ key }) => key))
  assert.deepEqual(
    entries.map((entry) => entry?.text()),
    ['first', undefined, undefined, '7'],
  )
})
