/** `sunwise import` with the exports of other stores, and with files that it cannot read. */
import assert from 'node:assert/strict'
import { mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { gzipSync, zstdCompressSync } from 'node:zlib'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { assertImports, assertLoses, base64, lines, run } from './run-import.ts'

const folder = temporaryDirectory()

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
  await assertImports(lines({ Item }), { p1 }, '- --ttl none --key-field id')
  await assertImports(
    JSON.stringify({ Items: [Item], Count: 1, ConsumedCapacity: null }, null, 4),
    { p1 },
    '- --ttl none --key-field id',
  )
  await assertImports('{"Items":[],"Count":0}', {})

  let deep: object = { S: 'x' }
  for (let level = 0; level < 32; level++) deep = { L: [deep] }
  const mixed = [{ Item: { id: { N: '1' }, deep } }, { Item: { id: { N: '2' }, n: { N: '1,"a":2' } } }, { id: 3 }]
  const { code, stored, errors } = await run(lines(...mixed), '- --ttl none --key-field id')
  assert.deepEqual([code, Object.keys(stored)], [1, ['1']])
  assert.match(errors, /line 2: is not an item of DynamoDB\nline 3: is not an item/)
})

test('import guesses no key of DynamoDB, and stops if the sort key is missing', async () => {
  await assertImports('{"Item":{"id":{"S":"p1"}}}', { p1: '{"id":"p1"}' }, '- --ttl none')
  const items = [
    ['a', 'b}c'],
    ['a', 'd'],
    ['a}b', 'c'],
  ].map(([pk, sk]) => ({ Item: { pk: { S: pk }, sk: { S: sk } } }))
  const unnamed = await run(lines(...items))
  assert.deepEqual([unnamed.code, unnamed.stored], [2, {}])
  assert.match(unnamed.errors, /has 'pk', 'sk'; .*--key-field PARTITION_KEY,SORT_KEY/)
  const partial = await run(lines(...items), '- --ttl none --key-field pk')
  assert.equal(partial.code, 2)
  assert.match(partial.errors, /Two items have the key 'a'/)
  assert.doesNotMatch(unnamed.errors + partial.errors, /--skip/)
  assert.deepEqual(Object.keys((await run(lines(...items), '- --ttl none --key-field pk,sk')).stored), [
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
  assert.match((await run(JSON.stringify(page), '- --ttl none')).errors, /only a part of the keys/)
})

test('import unpacks gzip, also several files in a row, and reports damage', async () => {
  const parts = [lines({ Item: { id: { S: 'a' } } }), '', lines({ Item: { id: { S: 'b' } } })].map((text) =>
    gzipSync(text),
  )
  const file = join(folder, 'items')
  writeFileSync(file, Buffer.concat(parts))
  const expected = { a: '{"id":"a"}', b: '{"id":"b"}' }
  await assertImports('', expected, `${file} --ttl none`)
  await assertImports(Buffer.concat(parts), expected, '- --ttl none')
  const records = Array.from({ length: 500 }, (_, index) => ({ key: `k${index}`, value: 'v' }))
  for (const packed of [parts[0]!, gzipSync(lines(...records))]) {
    const { code, errors } = await run(packed.subarray(0, -4), '- --ttl none')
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
    ['{"version":"2020-06-30","exportArn":"arn"}', /manifest.*Import its directory/],
    ['{"itemCount":8,"dataFileS3Key":"data/a.json.gz"}', /manifest/],
    ['{"Metadata":{"WriteTimestampMicros":{"N":"1"}},"Keys":{}}', /incremental.*full export/],
    ['$ion_1_0 {Item:{id:"a"}}', /Amazon Ion/],
    [zstdCompressSync(record), /zstd -dc FILE \| sunwise import -/],
    [Buffer.from(record, 'utf16le'), /UTF-16 without a byte order mark.*--encoding utf-16le/],
    [bytes(lines({ key: 'a', value: 'Zo\xeb' })), /not text in UTF-8.*--encoding windows-1252/],
    [bytes('PK\x03\x04\x14\0[Content_Types].xml'), /spreadsheet.*CSV/],
    ['', /standard input: it is empty/],
    [gzipSync(''), /it is empty/],
    [bytes('\x89PNG\r\n\x1a\n\0'), /binary data/],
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
  assert.doesNotMatch(refused.errors, /--key/)
  assert.match((await run(lines({ key: 'a', value: 'dg==', base64: true }))).errors, /"base64".*"value64"/)
  assert.match((await run(lines({ id: 'a' }, { id: 'b' }))).errors, /--key '<NAME>'.* whole record as the value/)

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
  await assertLoses(lines(...apart), { a: '{"id":"a"}', b: '{"id":"b"}' }, '- --ttl none')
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

test('import reads JSON as people, jq and other commands write it', async () => {
  const records = [
    { key: 'a', value: 'Zoë' },
    { key: 'b', value: { n: [1] } },
  ]
  const expected = { a: Buffer.from('Zoë').toString('latin1'), b: '{"n":[1]}' }
  const text = lines(...records)
  const [first, second] = records.map((record) => `\ufeff${lines(record)}`)
  for (const input of [
    first! + second,
    text.replaceAll('\n', '\r'),
    text.replaceAll('\n', ',\n'),
    text.replaceAll('","', '",\n "'),
    Buffer.from(first! + second, 'utf16le'),
    Buffer.from(first! + second, 'utf16le').swap16(),
    lines(...records.map((record) => ({ ...record, contentType: null, modifiedAtMs: 1, etag: 'e', siblings: 1 }))),
    '{"a":"Zoë","b":{"n":[1]}}',
    '{\n  "a": "Zoë",\n  "b": {"n":[1]}\n}\n',
  ])
    await assertImports(input, expected)
  await assertImports(Buffer.from(text, 'latin1'), expected, '- --encoding windows-1252')
  await assertImports(Buffer.from(text, 'utf16le'), expected, '- --encoding utf-16le')
  const ofJq = ['a', 'b'].map((key) => `${JSON.stringify({ key, value: key }, null, 2)}\n`).join('')
  await assertImports(ofJq, { a: 'a', b: 'b' })
  await assertImports('{"key":12345678901234567890,"value":"v"}', { '12345678901234567890': 'v' })
  await assertImports('\n', {})
  await assertLoses(lines({ key: 'a', value: 'v', siblings: 2 }), { a: 'v' })
})

test('import takes neither records nor a failed export for a map of keys to values', async () => {
  for (const [input, message] of [
    [lines({ id: '1' }, { id: '2' }), /unknown field "id"/],
    [lines({ Key: 'a', Value: 'b' }), /unknown field "Key"/],
    [lines({ problem: { code: 'UNAVAILABLE' } }), /the export has failed/],
  ] as const) {
    const { code, stored, errors } = await run(input, '- --allow-loss')
    assert.deepEqual([code, stored], [1, {}])
    assert.match(errors, message)
  }
})

test('import converts the records of another store without their envelope, or says that a flag is wrong', async () => {
  const items = lines({ id: { S: 'a' }, n: { N: '1' } })
  await assertImports(items, { a: '{"id":"a","n":1}' }, '- --key-field id --ttl none')
  const pair = { key: base64('a'), mod_revision: 2, value: base64('on') }
  for (const input of [
    lines(pair),
    lines({ header: {}, kvs: [pair] }),
    lines([{ key: 'a', flags: 0, value: 'b24=' }]),
  ]) {
    await assertImports(input, { a: 'on' })
    await assertImports(input, { a: 'on' }, '- --key-field key')
    const { code, stored, errors } = await run(input, '- --key x:<key>')
    assert.deepEqual([code, stored], [2, {}])
    assert.match(errors, /keys and values of (etcd|Consul).*Leave out --key/)
  }
})

test('import refuses the keys of etcd without their values, unless it allows the loss', async () => {
  const pair = { key: base64('a'), mod_revision: 2 }
  for (const input of [lines(pair), lines({ header: {}, kvs: [pair] })]) {
    const { code, stored, errors } = await run(input)
    assert.deepEqual([code, stored], [2, {}])
    assert.match(errors, /--keys-only/)
    await assertImports(input, { a: '' }, '- --allow-loss')
  }
})

test('import checks the directory of a DynamoDB export against its manifests', async (t) => {
  const files = { a: ['1', '2'], b: [], c: ['3'] }
  const importOf = async (damage: (path: (name: string) => string) => void) => {
    const root = temporaryDirectory(t)
    const path = (name: string): string => join(root, name)
    mkdirSync(path('data'))
    const entries = Object.entries(files).map(([name, ids]) => {
      writeFileSync(path(`data/${name}.json.gz`), gzipSync(lines(...ids.map((S) => ({ Item: { id: { S } } })))))
      return { itemCount: ids.length, dataFileS3Key: `AWSDynamoDB/0169/data/${name}.json.gz` }
    })
    writeFileSync(path('manifest-files.json'), lines(...entries))
    writeFileSync(path('manifest-summary.json'), lines({ itemCount: 3, outputFormat: 'DYNAMODB_JSON' }))
    damage(path)
    return await run('', `${root} --ttl none --allow-loss`)
  }
  const whole = await importOf(() => {})
  assert.deepEqual([whole.code, Object.keys(whole.stored)], [0, ['1', '2', '3']])
  const damages: [Parameters<typeof importOf>[0], RegExp][] = [
    [(path) => rmSync(path('data/c.json.gz')), /lacks the file .*c\.json\.gz/],
    [(path) => rmSync(path('manifest-summary.json')), /lacks manifest-summary/],
    [(path) => writeFileSync(path('data/c.json.gz'), ''), /has 0 items, but its manifest says 1/],
    [(path) => writeFileSync(path('manifest-files.json'), ''), /lists 0 items, but the export had 3/],
    [(path) => writeFileSync(path('manifest-summary.json'), '{"exportType":"INCREMENTAL_EXPORT"}'), /full export/],
  ]
  for (const [damage, message] of damages) {
    const { code, errors } = await importOf(damage)
    assert.equal(code, 2)
    assert.match(errors, message)
  }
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
    const { code, errors } = await run(input, '- --allow-loss --ttl none')
    assert.equal(code, 1, input)
    assert.match(errors, message)
  }
})
