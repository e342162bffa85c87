/** `sunwise import` with the exports of other stores, and with files that it cannot read. */
import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { runCommandLine } from '../../../src/cli/program.ts'
import { FakeServer } from '../../client/fake-server.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { FakeTerminal } from '../fake-terminal.ts'

const folder = temporaryDirectory()

/** Runs `import` with `words`. Standard input has `input`, in small chunks. */
async function run(input: string | Buffer, words = '-') {
  await using server = await FakeServer.start()
  const terminal = new FakeTerminal()
  const bytes = Buffer.from(input)
  const chunks = Array.from({ length: Math.ceil(bytes.length / 7) }, (_, at) => bytes.subarray(7 * at, 7 * at + 7))
  terminal.stdin = Readable.from(chunks)
  terminal.environment['SUNWISE_ENDPOINT'] = server.origin
  const code = await runCommandLine(['import', ...words.split(' ')], terminal, { startServer: () => assert.fail() })
  const stored = Object.fromEntries(
    Array.from(server.values, ([key, [first]]) => [key, first!.value.toString('latin1')]),
  )
  return { code, stored, output: terminal.output, errors: terminal.errorText }
}

async function assertImports(input: string | Buffer, expected: object, words = '-'): Promise<string> {
  const { code, stored, errors } = await run(input, words)
  assert.deepEqual({ code, stored }, { code: 0, stored: expected }, errors)
  return errors
}

/** Asserts that an import stores `expected` but fails, unless it allows the loss. Returns what it printed. */
async function assertLoses(input: string, expected: object, words = '-'): Promise<string> {
  const { code, stored, errors } = await run(input, words)
  assert.deepEqual({ code, stored }, { code: 1, stored: expected }, errors)
  assert.match(errors, /add --allow-loss\n$/)
  assert.doesNotMatch(await assertImports(input, expected, `${words} --allow-loss`), /--allow-loss/)
  return errors
}

const lines = (...records: unknown[]): string => records.map((record) => `${JSON.stringify(record)}\n`).join('')
const base64 = (text: string): string => Buffer.from(text, 'latin1').toString('base64')

test('import converts every type of DynamoDB to plain JSON, and keeps the digits of numbers', async () => {
  const Item = {
    id: { S: 'p1' },
    big: { N: '12345678901234567890.50' },
    parts: { L: [{ BOOL: false }, { NULL: true }, { B: 'AP8=' }, { M: { S: { S: '"' } } }] },
    sets: { M: { a: { SS: ['x'] }, b: { NS: ['-1E+3'] }, c: { BS: ['AA=='] } } },
  }
  const p1 =
    '{"id":"p1","big":12345678901234567890.50,"parts":[false,null,"AP8=",{"S":"\\""}],' +
    '"sets":{"a":["x"],"b":[-1E+3],"c":["AA=="]}}'
  await assertImports(lines({ Item }), { p1 }, '- --key-field id')
  await assertImports(
    JSON.stringify({ Items: [Item], Count: 1, ConsumedCapacity: null }, null, 4),
    { p1 },
    '- --key-field id',
  )
  await assertImports('{"Items":[],"Count":0}', {})

  let deep: object = { S: 'x' }
  for (let level = 0; level < 32; level++) deep = { L: [deep] }
  const mixed = [{ Item: { id: { N: '1' }, deep } }, { Item: { id: { N: '2' }, n: { N: '1,"a":2' } } }, { id: 3 }]
  const { code, stored, errors } = await run(lines(...mixed), '- --key-field id')
  assert.deepEqual([code, Object.keys(stored)], [1, ['1']])
  assert.match(errors, /line 2: is not an item of DynamoDB\nline 3: is not an item/)
})

test('import guesses no key of DynamoDB, and stops if the sort key is missing', async () => {
  await assertImports('{"Item":{"id":{"S":"p1"}}}', { p1: '{"id":"p1"}' })
  const items = [
    ['a', 'b}c'],
    ['a', 'd'],
    ['a}b', 'c'],
  ].map(([pk, sk]) => ({ Item: { pk: { S: pk }, sk: { S: sk } } }))
  const unnamed = await run(lines(...items))
  assert.deepEqual([unnamed.code, unnamed.stored], [2, {}])
  assert.match(unnamed.errors, /has 'pk', 'sk'; .*--key-field PARTITION_KEY,SORT_KEY/)
  const partial = await run(lines(...items), '- --key-field pk')
  assert.equal(partial.code, 2)
  assert.match(partial.errors, /Two items have the key 'a'/)
  assert.doesNotMatch(unnamed.errors + partial.errors, /--skip/)
  assert.deepEqual(Object.keys((await run(lines(...items), '- --key-field pk,sk')).stored), [
    '{a}b}c',
    '{a}d',
    '{a%7Db}c',
  ])
})

test('import reads the keys of Consul, and fails if it drops flags or a session', async () => {
  const pairs = [
    { key: 'a', flags: 0, value: 'b24=' },
    { key: 'folder/', flags: 0, value: '' },
    { key: 'folder/b', flags: 42, value: 'AP8=' },
  ]
  const expected = { a: 'on', 'folder/': '', 'folder/b': '\x00\xff' }
  assert.match(await assertLoses(JSON.stringify(pairs, null, '\t'), expected), /1 without their flags of Consul/)
  const ofApi = pairs.map(({ key, flags, value }) => ({ LockIndex: 0, Key: key, Flags: flags, Value: value || null }))
  await assertLoses(JSON.stringify(ofApi), expected)
  await assertImports(JSON.stringify([ofApi[0]]), { a: 'on' })
  assert.match(await assertLoses(JSON.stringify([{ ...ofApi[0], Session: 'adf4' }]), { a: 'on' }), /its session/)
  const { code, stored } = await run(JSON.stringify([pairs[0], { ...pairs[0], value: '', namespace: 'other' }]))
  assert.deepEqual([code, stored], [1, { a: 'on' }])
})

test('The first record decides the format, also if it is skipped', async () => {
  const input = lines({ key: 'a', value: 'text' }, { key: 'b', flags: 0, value: 'text' })
  for (const words of ['-', '- --skip 1']) assert.match((await run(input, words)).errors, /unknown field "flags"/)
  const order = '{"Items":[{"sku":"a"}],"id":"o1"}'
  await assertImports(order, { o1: order }, '- --key-field id')
})

test('import reads a response of etcd, and fails if keys are missing from it', async () => {
  const header = { cluster_id: 1, member_id: 2, revision: 3, raft_term: 4 }
  const kvs = [
    { key: base64('/a'), create_revision: 2, mod_revision: 2, version: 1, value: base64('on\xff') },
    { key: base64('/empty'), version: 1, lease: 7 },
  ]
  const expected = { '/a': 'on\xff', '/empty': '' }
  const whole = JSON.stringify({ header, kvs, count: 2 })
  assert.match(await assertLoses(`${whole}\n`, expected), /1 without their lease of etcd/)
  await assertLoses(`\ufeff${JSON.stringify({ count: 2, header, kvs }, null, 2)}`, expected)
  await assertLoses(whole, { '/empty': '' }, '- --skip 1')
  for (const [input, message] of [
    [JSON.stringify({ header, kvs, more: true, count: 9 }), /only a part of the keys/],
    [whole + whole, /other text follows/],
    [whole.slice(0, whole.indexOf(']') + 1), /cut short/],
    [whole.slice(0, whole.indexOf(']')), /cut short/],
  ] as const) {
    const { code, stored, errors } = await run(input, '- --allow-loss')
    assert.deepEqual([code, stored], [1, expected])
    assert.match(errors, message)
    assert.match(errors, /1 failed/)
  }
  const page = { Items: [{ id: { S: 'a' } }], Count: 1, LastEvaluatedKey: { id: { S: 'a' } } }
  assert.match((await run(JSON.stringify(page))).errors, /only a part of the keys/)
})

test('import unpacks gzip, also several files in a row, and reports damage', async () => {
  const parts = [lines({ Item: { id: { S: 'a' } } }), '', lines({ Item: { id: { S: 'b' } } })].map((text) =>
    gzipSync(text),
  )
  const file = join(folder, 'items')
  writeFileSync(file, Buffer.concat(parts))
  const expected = { a: '{"id":"a"}', b: '{"id":"b"}' }
  await assertImports('', expected, file)
  await assertImports(Buffer.concat(parts), expected)
  const records = Array.from({ length: 500 }, (_, index) => ({ key: `k${index}`, value: 'v' }))
  for (const packed of [parts[0]!, gzipSync(lines(...records))]) {
    const { code, errors } = await run(packed.subarray(0, -4))
    assert.equal(code, 2)
    assert.match(errors, /gzip data is damaged or cut short/)
  }
})

test('import names a file that it cannot read, says what works, and stores nothing', async () => {
  const bytes = (text: string) => Buffer.from(text, 'latin1')
  const record = lines({ key: 'a', value: 'b' })
  const tar = (name: string) => bytes(`${name.padEnd(257, '\0')}ustar\0${'\0'.repeat(249)}\n${record}`)
  const rdb = bytes(`REDIS0011\xfa\x09redis-ver\n${record}`)
  const file = join(folder, 'dump.rdb')
  writeFileSync(file, rdb)
  const cases: [string | Buffer, RegExp, string?][] = [
    ['', /RDB file .*redis-server .*--dbfilename dump\.rdb\. Then run: sunwise import redis:/, file],
    [gzipSync(rdb), /RDB file .*Save it unpacked as FILE/],
    ['VALKEY080', /RDB file/],
    ['*2\r\n$6\r\nSELECT\r\n', /append-only file/],
    [bytes(`${'\0'.repeat(16)}\xed\xda\x0c\xed`), /snapshot of etcd.*etcdctl get/],
    ['{"header":{"cluster_id":1,"revision":1}}\n', /without keys.*--prefix/],
    [gzipSync(tar('meta.json')), /snapshot of Consul.*consul kv export/],
    [tar('all.ndjson'), /tar archive/],
    ['{"version":"2020-06-30","exportArn":"arn"}', /manifest.*data\/\*\.json\.gz/],
    ['{"itemCount":8,"dataFileS3Key":"data/a.json.gz"}', /manifest/],
    ['{"Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{}}', /incremental.*full export/],
    ['$ion_1_0 {Item:{id:"a"}}', /Amazon Ion/],
    [zstdCompressSync(record), /zstd -dc FILE \| sunwise import -/],
    [Buffer.from(`\ufeff${record}`, 'utf16le'), /UTF-16/],
    [bytes('\x89PNG\r\n\x1a\n\0'), /binary data/],
    ['id,name\n1,Ada\n', /CSV/],
    ['{\n  "key": "a",\n  "value": "b"\n}\n', /jq -c/],
    ['', /is a directory/, folder],
  ]
  for (const [input, message, source] of cases) {
    const { code, stored, errors } = await run(input, source)
    assert.deepEqual([code, stored, errors.trim().split('\n').length], [2, {}, 1], errors)
    assert.match(errors, message)
  }
  for (const start of ['a bad, first line\n', '\0\n', '\t\t'])
    assert.deepEqual((await run(start + record)).stored, { a: 'b' })
})

test('import says what --key-field would store, and does not advise it for a key with a value', async () => {
  const pairs = '[{"key":"w1","value":"v","expiration_ttl":3600}]'
  const refused = await run(pairs)
  assert.deepEqual([refused.code, refused.stored], [1, {}])
  assert.match(refused.errors, /"expiration_ttl".*"ttl":"3600s".*"expiresAtMs"/)
  assert.doesNotMatch(refused.errors, /--key-field/)
  assert.match((await run(lines({ key: 'a', value: 'dg==', base64: true }))).errors, /"base64".*"value64"/)
  for (const input of [lines({ id: 'a', name: 'b' }), 'id,name\na,b\n'])
    assert.match((await run(input)).errors, /--key-field NAME.* whole record as the value.* no field sets an expiry/)

  const whole = await assertImports(pairs, { w1: pairs.slice(1, -1) }, '- --key-field key')
  assert.match(whole, /warning: .*field such as 'expiration_ttl' .* sets no expiry: 1/)
  assert.doesNotMatch((await run(lines({ id: 'a', title: 'b', settled: 1 }), '- --key-field id')).errors, /warning/)
})

test('import counts the records with a repeated key, also across a resumption', async () => {
  const records = Array.from({ length: 280 }, (_, n) => ({ id: n % 50, n }))
  const expected = Object.fromEntries(records.map((record) => [record.id, JSON.stringify(record)]))
  const errors = await assertLoses(lines(...records), expected, '- --key-field id')
  assert.match(errors, /^record 51 replaces an earlier record .*\n280 records stored, 230 with a repeated key;/)
  const resumed = await run(lines(...records.slice(0, 52)), '- --key-field id --skip 50 -o json')
  assert.deepEqual([resumed.code, JSON.parse(resumed.output).repeated], [1, 2])
  await assertLoses(lines({ key: 'a', value: '1' }, { key64: 'YQ', value: '2' }), { a: '2' })
  const apart = ['a', 'b', 'a'].map((id) => ({ Item: { id: { S: id } } }))
  await assertLoses(lines(...apart), { a: '{"id":"a"}', b: '{"id":"b"}' })
})

test('import takes the key from a nested field, and suggests that', async () => {
  const ada = '{"_id":{"$oid":"5f1d"},"name":"Ada"}'
  await assertImports(ada, { '5f1d': ada }, '- --key-field _id.$oid')
  for (const field of ['_id', '_id.', '$oid']) {
    const { code, errors } = await run(ada, `- --key-field ${field}`)
    assert.equal(code, 1)
    assert.match(errors, /a nested field can be the key: --key-field '_id\.\$oid'\n/)
  }
  assert.match((await run(ada, '- --key-field name,_id')).errors, /--key-field 'name,_id\.\$oid'\n/)
  const dotted = '{"a.b":"top","a":{"b":"nested","c.d":{"e":12345678901234567890}}}'
  await assertImports(dotted, { '{top}12345678901234567890': dotted }, '- --key-field a.b,a.c.d.e')
  assert.doesNotMatch((await run('{"id":{"\\u001b[2J":1}}', '- --key-field id')).errors, /nested/)
})

test('import fails if the items of DynamoDB lose their expiry', async () => {
  const item = (expiresAt: object) => lines({ Item: { id: { S: 'a' }, expiresAt } })
  const errors = await assertLoses(item({ N: '17' }), { a: '{"id":"a","expiresAt":17}' }, '- --key-field id')
  assert.match(errors, /1 without their expiry of DynamoDB/)
  await assertImports(item({ S: 'May' }), { a: '{"id":"a","expiresAt":"May"}' }, '- --key-field id')
})

test('import refuses a record of another store whose conversion would drop a field', async () => {
  for (const [input, message] of [
    ['{"Item":{"id":{"S":"a"},"id":{"S":"b"}}}', /two fields with the same name/],
    ['{"Items":[{"id":{"S":"a","S":"b"}}],"Count":1}', /two fields with the same name/],
    ['{"Item":{"id":{"S":"a"}}}\n{"Item":{"id":{"S":"b"}},"more":1}', /field "more"/],
    ['{"key":"a","flags":0,"value":"text","exptime":60}', /field "exptime"/],
    ['{"header":{},"kvs":[{"key":"YQ==","value":"","value":"YQ=="}]}', /two fields with the same name/],
    ['{"header":{},"kvs":[{"key":"YQ==","text":"on"}]}', /field "text"/],
  ] as const) {
    const { code, errors } = await run(input, '- --allow-loss')
    assert.equal(code, 1, input)
    assert.match(errors, message)
  }
})
