import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RequestParser } from '../../../../src/server/http/parsing/request-parser.ts'
import { fc } from '../../../support/property.ts'

const lines = fc.constantFrom('PUT /v1/kv/b/k', 'POST /v1/batch/b', 'GET /v1/kv/b/k', 'POST /v1/kv/b/k')
const lengths = fc.oneof(
  fc.nat(12).map(String),
  fc.constantFrom('0', '', '00', '07', ' 7', '7 ', '+7', '7,7', '65536', '65537', '9'.repeat(400), '7\r\nExpect: x'),
)
/** The fields of a client, around the length. */
const forms = fc.tuple(
  fc.constantFrom('Content-Length: ', 'Host: a\r\ncontent-length:', 'X-Content-Length: ', 'Content-Length: 7\r\nX: '),
  fc.constantFrom('', ' ', '\r\nIf-Match: "7"', '\r\nContent-Length: 7'),
)

test('A parser that has seen similar heads finds the same as a new one', () => {
  fc.assert(
    fc.property(
      forms,
      fc.array(fc.tuple(lines, lengths, fc.constantFrom(0, 0, 0, 1, 4))),
      ([before, after], requests) => {
        const parser = new RequestParser()
        for (const [line, length, missingBytes] of requests) {
          const head = Buffer.from(`${line} HTTP/1.1\r\n${before}${length}${after}\r\n\r\n`)
          const bytes = head.subarray(0, head.length - missingBytes)
          assert.deepEqual(parser.parse(bytes, 0), new RequestParser().parse(bytes, 0))
        }
      },
    ),
    { numRuns: 300 },
  )
})
