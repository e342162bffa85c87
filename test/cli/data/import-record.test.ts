import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ImportFormat } from '../../../src/cli/data/import-formats.ts'
import { ImportReader } from '../../../src/cli/data/import-reader.ts'
import { decodeBase64, exportLine, parseImportRecord } from '../../../src/cli/data/import-record.ts'
import { KeyTemplate } from '../../../src/cli/data/key-template.ts'
import { fc } from '../../support/property.ts'

const nowMs = 1_790_000_000_000
const parse = (text: string, keyField?: string) =>
  keyField === undefined
    ? parseImportRecord(Buffer.from(text), nowMs)
    : new ImportFormat({ key: KeyTemplate.ofFields([keyField]), ttlMs: undefined, ttlField: undefined }).parse(
        Buffer.from(text),
      )

function parseRecord(
  text: string,
  keyField?: string,
): { key: string; value: string; contentType: string | undefined; ttlMs: number | undefined } {
  const parsed = parse(text, keyField)
  assert.ok(parsed.kind === 'record', `${text}: ${JSON.stringify(parsed)}`)
  const { key, value, contentType, ttlMs } = parsed.record
  return { key: Buffer.from(key).toString('latin1'), value: Buffer.from(value).toString('latin1'), contentType, ttlMs }
}

test('exportLine() output parses back to the same record, for any bytes (slow)', () => {
  const stored = fc.record({
    key: fc.oneof(
      fc.uint8Array({ minLength: 1, maxLength: 40 }),
      fc.string({ minLength: 1, unit: 'binary' }).map((text) => new Uint8Array(Buffer.from(text))),
    ),
    value: fc.oneof(
      fc.uint8Array({ maxLength: 100 }),
      fc.string({ unit: 'binary' }).map((text) => new Uint8Array(Buffer.from(text))),
    ),
    contentType: fc.constantFrom('application/octet-stream', 'text/plain; charset="x"'),
    expiresAtMs: fc.option(fc.integer({ min: nowMs + 1, max: nowMs * 2 }), { nil: undefined }),
  })
  fc.assert(
    fc.property(fc.array(stored, { maxLength: 5 }), (all) => {
      const lines = all.map(({ key, ...value }) => exportLine(key, [value]))
      const reader = new ImportReader('lines')
      const pieces = [...reader.push(Buffer.from(lines.join(''))), ...reader.end()]
      assert.equal(pieces.length, all.length)
      for (const [index, { key, value, contentType, expiresAtMs }] of all.entries()) {
        const parsed = parseImportRecord(pieces[index]!.bytes!, nowMs)
        assert.ok(parsed.kind === 'record')
        assert.deepEqual(Buffer.from(parsed.record.key), Buffer.from(key))
        assert.deepEqual(Buffer.from(parsed.record.value), Buffer.from(value))
        assert.equal(parsed.record.contentType, contentType)
        assert.deepEqual([parsed.record.ttlMs, parsed.record.expiresAtMs], [undefined, expiresAtMs])
      }
    }),
  )
})

test('exportLine() writes a fixed format', () => {
  const value = (bytes: number[], expiresAtMs?: number) => ({
    value: Uint8Array.from(bytes),
    contentType: 'a/b',
    expiresAtMs,
  })
  assert.equal(
    exportLine(Buffer.from('grüß'), [value([104, 105]), value([255], 7)]),
    '{"key":"grüß","value":"hi","contentType":"a/b","siblings":[{"value64":"/w==","contentType":"a/b","expiresAtMs":7}]}\n',
  )
  assert.equal(
    exportLine(Uint8Array.of(255, 239), [value([0])]),
    '{"key64":"_-8","value64":"AA==","contentType":"a/b"}\n',
  )
})

test('parseImportRecord() reads text, bytes, JSON, expiry', () => {
  const plain = { contentType: undefined, ttlMs: undefined }
  assert.deepEqual(parseRecord('{"key":"a","value":"b"}'), { key: 'a', value: 'b', ...plain })
  assert.deepEqual(parseRecord('{"key64":"_-8","value64":"/w=="}'), { key: '\xff\xef', value: '\xff', ...plain })
  assert.deepEqual(parseRecord('{"key64":"/+8=","value64":""}'), { key: '\xff\xef', value: '', ...plain })
  assert.equal(parseRecord('{"key":"a","value":"b","ttl":"5m"}').ttlMs, 300_000)
  assert.equal(parseRecord('{"key":"a","value":"b","ttl":"7ms"}').ttlMs, 7)
  assert.equal(parseRecord('{"key":"a","value":"b","expiresAtMs":null,"ttl":null,"etag":"x"}').ttlMs, undefined)
  assert.deepEqual(parse(`{"key":"a","value":"b","expiresAtMs":${nowMs}}`), {
    kind: 'deletion',
    record: { key: Buffer.from('a'), reason: 'expired' },
  })
  for (const wrong of [0, 1, -1, nowMs / 1000 - 60, nowMs / 1000 + 60, nowMs * 1000]) {
    const parsed = parse(`{"key":"a","value":"b","expiresAtMs":${wrong}}`)
    assert.match(parsed.kind === 'problem' ? parsed.problem : parsed.kind, /it must be milliseconds since 1970/)
  }
})

test('parseImportRecord() reads the deletion that exportLine() writes, and refuses one with other fields', () => {
  const key = Buffer.of(255)
  assert.equal(exportLine(key, []), '{"key64":"_w","deleted":true}\n')
  assert.deepEqual(parse(exportLine(key, [])), { kind: 'deletion', record: { key, reason: 'deleted' } })
  for (const rest of ['true,"value":"b"', 'false,"value":"b"', 'false', '"true"'])
    assert.match(JSON.stringify(parse(`{"key":"a","deleted":${rest}}`)), /a deletion has only its key/)
})

test('parseImportRecord() keeps the siblings that have not expired, even if the winner has', () => {
  const stored = (text: string, expiresAtMs: number) => ({ value: Buffer.from(text), contentType: 'a/b', expiresAtMs })
  const values = [stored('gone', nowMs), stored('b', nowMs + 1), stored('c', 1e13 - 1)]
  const [, winner, other] = values.map((value) => ({ ...value, ttlMs: undefined }))
  const key = Buffer.from('a')
  assert.deepEqual(parse(exportLine(key, values)), { kind: 'record', record: { key, ...winner, siblings: [other] } })
})

test('parseImportRecord() keeps JSON values exactly as they are written', () => {
  const sources = [
    '{"x": [1, 2.50 ,"}\\"]"] }',
    '12345678901234567890',
    '-0',
    '1e999',
    'true',
    'null',
    '[ ]',
    '{"value":{"key":1}}',
  ]
  for (const source of sources) {
    const record = parseRecord(`{"other_":0,"key":"a","value": ${source} ,"ttl":"1ms"}`.replace('"other_":0,', ''))
    assert.deepEqual(record, { key: 'a', value: source, contentType: 'application/json', ttlMs: 1 })
  }
  assert.equal(parseRecord('{"val\\u0075e":[1],"key":"a"}').value, '[1]')
  assert.equal(parseRecord('{"value":{"a":1,"a":2},"key":"a"}').value, '{"a":1,"a":2}')
})

test('An import can take the key from a field and store the whole record', () => {
  const text = '{ "id" : "k" , "n": 1.50, "value64": "no base64" }'
  assert.deepEqual(parseRecord(text, 'id'), {
    key: 'k',
    value: text,
    contentType: 'application/json',
    ttlMs: undefined,
  })
  assert.equal(parseRecord('{"id":12345678901234567890}', 'id').key, '12345678901234567890')
  for (const bad of ['{"x":1}', '{"id":null}', '{"id":{}}', '{"id":""}', '{"id":"\\ud800"}', '[1]']) {
    assert.equal(parse(bad, 'id').kind, 'problem', bad)
  }
  assert.equal(parse('{"id":"x"}', 'toString').kind, 'problem')
})

test('parseImportRecord() refuses hostile lines and says why', () => {
  const hostile: [string, RegExp][] = [
    ['', /not JSON/],
    ['{', /not JSON/],
    ['[]', /not a JSON object/],
    ['null', /not a JSON object/],
    ['"text"', /not a JSON object/],
    ['{"key":"a","value":"b"}{"key":"c"}', /not JSON/],
    ['{"key":"a"}', /either value or value64/],
    ['{"value":"a"}', /either key or key64/],
    ['{"key":"a","key64":"YQ","value":"b"}', /either key or key64/],
    ['{"key":"a","value":"b","value64":"YQ=="}', /either value or value64/],
    ['{"value":[1],"value":[2],"key":"a"}', /two fields with the same name/],
    ['{"key":"a","k\\u0065y":"b","value":{"a":1,"a":2}}', /two fields with the same name/],
    ['{"key":"a","value":"b","siblings":[{"value":"c","value":"d"}]}', /two fields with the same name/],
    ['{"key":true,"value":"b"}', /neither text nor a number/],
    ['{"key":"","value":"b"}', /0 bytes/],
    [`{"key":"${'k'.repeat(2049)}","value":"b"}`, /2049 bytes/],
    ['{"key":"\\ud800","value":"b"}', /surrogate/],
    ['{"key":"a","value":"\\udc00"}', /surrogate/],
    ['{"key64":"a","value":"b"}', /key64 is not base64/],
    ['{"key64":"YQ==","value64":"Y Q=="}', /value64 is not base64/],
    ['{"key64":"YQ==","value64":"YR=="}', /value64 is not base64/],
    ['{"key":"a","value64":7}', /value64 is not base64/],
    ['{"key":"a","vlaue":"b"}', /unknown field "vlaue"; did you mean 'value'\?/],
    ['{"key":"a","value":"b","color":1}', /unknown field "color".*Rename or remove it/],
    ['{"__proto__":{"key":"a"},"value":"b"}', /unknown field "__proto__"/],
    ['{"key":"a","value":"b","ttl":5}', /such as 5s/],
    ['{"key":"a","value":"b","ttl":"0s"}', /ttl/],
    ['{"key":"a","value":"b","ttl":1.5}', /ttl/],
    ['{"key":"a","value":"b","ttl":1e999}', /ttl/],
    ['{"key":"a","value":"b","ttl":"soon"}', /ttl/],
    ['{"key":"a","value":"b","ttl":"1s","expiresAtMs":1}', /both/],
    ['{"key":"a","value":"b","expiresAtMs":"tomorrow"}', /expiresAtMs/],
    ['{"key":"a","value":"b","contentType":"a\\r\\nb: c"}', /contentType/],
    ['{"key":"a","value":"b","contentType":7}', /contentType/],
    ['{"key":"a","value":"b","siblings":"c"}', /not a list/],
    ['{"key":"a","value":"b","siblings":[null]}', /a sibling may have only/],
    ['{"key":"a","value":"b","siblings":[{"key":"c","value":"d"}]}', /a sibling may have only/],
    ['{"key":"a","value":"b","siblings":[{"value":{}}]}', /not text/],
    [`{"key":"a","value":${'['.repeat(100_000)}${']'.repeat(100_000)}}`, /nested deeper/],
  ]
  for (const [line, message] of hostile) {
    const parsed = parse(line)
    assert.ok(parsed.kind === 'problem', line.slice(0, 80))
    assert.match(parsed.problem, message)
    assert.ok(parsed.problem.length < 200)
  }
  const notText = parseImportRecord(Uint8Array.of(0x7b, 0xff, 0x7d), nowMs)
  assert.deepEqual(notText, { kind: 'problem', problem: 'is not UTF-8' })
})

test('parseImportRecord() never throws, whatever the line', () => {
  const pieces = fc.constantFrom(
    '{',
    '}',
    '[',
    ']',
    '"',
    '\\',
    ':',
    ',',
    'key',
    'value',
    '"key":"a"',
    '"value":',
    '1',
    ' ',
    '\\u00',
    'é',
  )
  fc.assert(
    fc.property(fc.array(pieces, { maxLength: 30 }), (parts) => {
      const parsed = parse(parts.join(''))
      assert.ok(['record', 'problem', 'deletion'].includes(parsed.kind))
      assert.ok(['record', 'problem'].includes(parse(parts.join(''), 'key').kind))
    }),
    { numRuns: 5_000 },
  )
})

test('decodeBase64() reads both alphabets and nothing else', () => {
  fc.assert(
    fc.property(fc.uint8Array(), (bytes) => {
      const buffer = Buffer.from(bytes)
      assert.deepEqual(Buffer.from(decodeBase64(buffer.toString('base64'))!), buffer)
      assert.deepEqual(Buffer.from(decodeBase64(buffer.toString('base64url'))!), buffer)
    }),
  )
  for (const bad of ['a', 'YQ=', 'YQ===', 'Y=Q', 'YQ==\n', 'é', '=']) {
    assert.equal(decodeBase64(bad), undefined, bad)
  }
})
