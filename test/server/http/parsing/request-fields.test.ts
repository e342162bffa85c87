import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import {
  acceptsLines,
  checkContentType,
  mediaTypeOf,
  parseEntityTags,
  RequestFields,
} from '../../../../src/server/http/parsing/request-fields.ts'

test('Header names are case-insensitive, and repeated lists are joined', () => {
  const fields = new RequestFields([
    'HOST',
    'a',
    'if-none-MATCH',
    '"1"',
    'If-None-Match',
    '"2"',
    'x-other',
    'b',
    'Sunwise-CONTEXT',
    'AA',
  ])
  assert.equal(fields.host, 'a')
  assert.equal(fields.ifNoneMatch, '"1", "2"')
  assert.equal(fields.context, 'AA')
  assert.equal(fields.repeated, undefined)
})

test('A repeated single-value header is reported', () => {
  for (const name of ['Host', 'Origin', 'Content-Type', 'Content-Length', 'Sunwise-Context']) {
    assert.equal(new RequestFields([name, 'a', name, 'a']).repeated, name.toLowerCase())
  }
})

test('Entity tags may be weak or strong and contain any quoted text', () => {
  assert.deepEqual(parseEntityTags('If-Match', ' "a" ,W/"b,c", ""'), ['a', 'b,c', ''])
  assert.equal(parseEntityTags('If-Match', ' * '), '*')
  for (const text of ['', 'a', '"a', '"a" b', '"a",', ',"a"', '*, "a"', 'w/"a"']) {
    assert.throws(() => parseEntityTags('If-Match', text), SunwiseError, text)
  }
})

test('Media types are compared without case, parameters or blanks', () => {
  assert.equal(mediaTypeOf(undefined), '')
  assert.equal(mediaTypeOf(' Application/JSON ; charset=utf-8'), 'application/json')
  for (const accept of ['application/x-ndjson', 'text/html, application/x-ndjson;q=0.5', 'APPLICATION/X-NDJSON']) {
    assert.ok(acceptsLines(accept), accept)
  }
  for (const accept of [undefined, '*/*', 'application/*', 'application/json', 'application/x-ndjson; q=0']) {
    assert.ok(!acceptsLines(accept), accept ?? 'no Accept')
  }
})

test('A content type is accepted only if it can be sent back as a header', () => {
  assert.equal(checkContentType(''), undefined)
  assert.equal(checkContentType('text/plain; charset="utf-8"'), 'text/plain; charset="utf-8"')
  for (const text of ['a\r\nb', 'a\tb', '\u00e9', ' a', 'a'.repeat(256), '\x7f']) {
    assert.throws(() => checkContentType(text), SunwiseError, JSON.stringify(text))
  }
})
