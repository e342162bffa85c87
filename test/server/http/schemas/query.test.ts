import assert from 'node:assert/strict'
import { test } from 'node:test'
import { keyParameters, parseQuery } from '../../../../src/server/http/schemas/query.ts'

const parse = (query: string, route: keyof typeof keyParameters) => parseQuery(query, 0, keyParameters[route])

test('parseQuery() checks a parameter that the previous request had too', () => {
  for (const timeoutMs of [500, 500, 5000, 50])
    assert.equal(parse(`?w=one&timeout=${timeoutMs}ms`, 'put').timeoutMs, timeoutMs)
  assert.throws(() => parse('?timeout=50ms&timeout=50ms', 'put'), /given twice/)
  assert.equal(parse('?w=one', 'put').w, 'one')
  assert.throws(() => parse('?w=one', 'get'), /not supported by this route/)
})
