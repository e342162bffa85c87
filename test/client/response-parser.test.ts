import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HttpResponse, ResponseParser } from '../../src/client/response-parser.ts'
import { fc } from '../support/property.ts'

/** Parses `text` in pieces of these sizes. Returns status and body of each response, and failures. */
function parse(text: string, sizes: readonly number[] = [text.length], responses: HttpResponse[] = []): string[] {
  const failures: string[] = []
  const parser = new ResponseParser(
    100,
    (response) => responses.push(response),
    (failure) => failures.push(failure),
  )
  // As in a connection, the buffer is reused, and holds old bytes behind the new ones.
  const buffer = Buffer.alloc(Math.max(...sizes) + 8, '\r\n')
  for (let at = 0, turn = 0; at < text.length; turn++) {
    const length = buffer.write(text.slice(at, at + sizes[turn % sizes.length]!), 'latin1')
    parser.push(buffer, length)
    at += length
  }
  parser.end()
  return [...responses.map(({ status, body }) => `${status} ${body.toString('latin1')}`), ...failures]
}

const ok = 'HTTP/1.1 200 OK\r\n'
const chunked = `${ok}Transfer-Encoding: chunked\r\n\r\n`
const next = `${ok}Content-Length: 4\r\n\r\nnext`

test('ResponseParser finds the same responses however the bytes are split', () => {
  const forms: readonly (readonly [string, string])[] = [
    [`${ok}content-LENGTH:  6 \r\n\r\n\r\n\r\n\xff\0`, '200 \r\n\r\n\xff\0'],
    ['HTTP/1.1 404\r\nContent-Length: 0\r\n\r\n', '404 '],
    ['HTTP/1.1 204 No Content\r\nETag: "1"\r\n\r\n', '204 '],
    ['HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n', '304 '],
    [`HTTP/1.1 100 Continue\r\n\r\n${next}`, '200 next'],
    [`${chunked}2;a=b\r\n0\r\r\nA\r\n0123456789\r\n0\r\nTrailer: x\r\n\r\n`, '200 0\r0123456789'],
    [`${chunked}0\r\n\r\n`, '200 '],
  ]
  const sizes = fc.array(fc.integer({ min: 1, max: 90 }), { minLength: 1 })
  fc.assert(
    fc.property(fc.array(fc.constantFrom(...forms)), sizes, (chosen, sizes) => {
      const text = `${chosen.map(([form]) => form).join('')}${ok}\r\nuntil the end`
      assert.deepEqual(parse(text, sizes), [...chosen.map(([, parsed]) => parsed), '200 until the end'])
    }),
  )
})

test('ResponseParser refuses a response whose end is ambiguous, and reads nothing behind it', () => {
  const malformed = [
    `${ok}Content-Length: 1\r\nContent-Length: 2\r\n\r\nab`,
    `${ok}Content-Length: 5\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\n`,
    `${ok}Transfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n`,
    ...['+1', '0x1', '1 1', '', '1e0'].map((length) => `${ok}Content-Length: ${length}\r\n\r\na`),
    `${ok}Content-Length : 1\r\n\r\na`,
    `${ok}A: b\nContent-Length: 1\r\n\r\na`,
    `${ok}A: b\r\n Content-Length: 1\r\n\r\na`,
    `${ok}A: ${'b'.repeat(70_000)}\r\n\r\n`,
    `${chunked}1\r\nab\r\n0\r\n\r\n`,
    `${chunked}-1\r\n`,
    `${chunked}1\na\r\n`,
    `${chunked}0\r\n${`A: ${'b'.repeat(1000)}\r\n`.repeat(70)}\r\n`,
    'HTTP/1.1 101 Switching Protocols\r\n\r\n',
    'http/1.1 200 OK\r\nContent-Length: 0\r\n\r\n',
    'HTTP/2 200\r\n\r\n',
    '\r\n',
  ]
  for (const text of malformed) {
    for (const size of [37, 100_000]) assert.deepEqual(parse(text + next, [size]), ['malformed'], text.slice(0, 80))
  }
})

test('ResponseParser limits bodies of every kind, and returns no body that was cut off', () => {
  const large = 'x'.repeat(101)
  for (const text of [`${ok}Content-Length: 101\r\n\r\n`, `${chunked}65\r\n${large}`, `${ok}\r\n${large}`]) {
    assert.deepEqual(parse(text, [7]), ['too large'])
  }
  for (const text of [next.slice(0, -1), `${chunked}1\r\na\r\n`]) assert.deepEqual(parse(text), [])
})

test('ResponseParser finds headers in any case, and stops after the last response', () => {
  const responses: HttpResponse[] = []
  const text = `${ok}X-ETag: no\r\nETAG:\t"Ab" \r\nConnection: a\r\nconnection: Close\r\nContent-Length: 0\r\n\r\n`
  assert.deepEqual(parse(text + next, undefined, responses), ['200 '])
  const [response] = responses
  assert.deepEqual([response!.header('etag'), response!.header('tag'), response!.isLast], ['"Ab"', undefined, true])
})

test('HttpResponse reads the usual heads of a server as it reads all others', () => {
  const own = ['sunwise-modified', 'sunwise-expires', 'sunwise-hedged']
  const asked = ['content-type', 'content-length', 'connection', 'transfer-encoding', 'etag', ...own]
  const name = fc.constantFrom(...asked, 'Content-Type', 'CONTENT-LENGTH', 'Connection', 'content-types', 'a b', '')
  const value = fc.constantFrom(' 1', ' 1', '2', ' 3 ', '\t4', ' a; b', ' \xe9', '', ' ', ' a\nb', ' a\rb', ' \0')
  const read = (head: string): unknown => {
    const response = new HttpResponse(head)
    return response.isValid && asked.map((name) => response.header(name))
  }
  fc.assert(
    fc.property(fc.array(fc.tuple(name, value), { maxLength: 4 }), (fields) => {
      const lines = fields.map(([name, value]) => `\r\n${name}:${value}`).join('')
      // No head of HTTP/1.0 is a usual one.
      assert.deepEqual(read(`HTTP/1.1 200 OK${lines}`), read(`HTTP/1.0 200 OK${lines}`))
    }),
    { numRuns: 3000 },
  )
})
