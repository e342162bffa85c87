import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { tryParseJson } from '../../../../src/base/json.ts'
import { JsonElements, parseJson, type Verbatim } from '../../../../src/server/http/parsing/json-elements.ts'
import type { JsonLimits } from '../../../../src/server/http/parsing/json-splitter.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'

const largeLimits: JsonLimits = { bytesMax: 1_000_000, depthMax: 32, membersMax: 10_000 }

function cut(
  form: 'array' | 'lines',
  body: Buffer,
  sizes: readonly number[],
  limits = largeLimits,
  verbatim?: Verbatim,
): unknown[] | SunwiseError {
  const elements: unknown[] = []
  const splitter = new JsonElements(form, limits, (element) => elements.push(element), verbatim)
  try {
    for (let at = 0, iteration = 0; at < body.length; iteration++) {
      const size = sizes[iteration % sizes.length] ?? body.length
      splitter.feed(Buffer.from(body.subarray(at, at + size)))
      at += size
    }
    splitter.end()
    return elements
  } catch (thrown) {
    if (thrown instanceof SunwiseError) return thrown
    throw thrown
  }
}

const sizes = fc.array(fc.integer({ min: 1, max: 30 }), { minLength: 1, maxLength: 5 })
const document = fc.array(fc.jsonValue({ maxDepth: 4 }), { maxLength: 6 })

/** fast-check makes -0, which JSON writes as 0. */
const throughJson = (value: unknown): unknown => JSON.parse(JSON.stringify(value))

test('JSON array elements match JSON.parse however the input is split (slow)', () => {
  fc.assert(
    fc.property(document, sizes, fc.integer({ min: 0, max: 3 }), (values, cuts, indent) => {
      const text = ` ${JSON.stringify(values, undefined, indent)}\r\n`
      assert.deepEqual(cut('array', Buffer.from(text), cuts), throughJson(values))
    }),
    { numRuns: 1000 * scale },
  )
})

test('NDJSON elements match JSON.parse however the input is split (slow)', () => {
  fc.assert(
    fc.property(document, sizes, fc.constantFrom('\n', '\r\n', '\n\n \n'), (values, cuts, end) => {
      const text = values.map((value) => JSON.stringify(value)).join(end)
      assert.deepEqual(cut('lines', Buffer.from(text), cuts), throughJson(values))
    }),
    { numRuns: 1000 * scale },
  )
})

test('The array splitter accepts exactly the arrays that JSON.parse accepts', () => {
  const token = fc.constantFrom(
    '[',
    ']',
    '{',
    '}',
    ',',
    ':',
    '"',
    '\\',
    '1',
    ' ',
    'null',
    '"a"',
    '{"a":1}',
    '\n',
    '-',
    'e',
  )
  fc.assert(
    fc.property(fc.array(token, { maxLength: 12 }), sizes, (tokens, cuts) => {
      const text = tokens.join('')
      let expected: unknown
      try {
        expected = JSON.parse(text)
      } catch {
        expected = undefined
      }
      const found = cut('array', Buffer.from(text), cuts)
      if (Array.isArray(expected)) assert.deepEqual(found, expected)
      else assert.ok(!Array.isArray(found), text)
    }),
    { numRuns: 5000 * scale },
  )
})

test('An element that is parsed member by member is accepted exactly if JSON.parse accepts it', () => {
  // The value is deeper than the limit.
  const parts = ['{', '"a"', ':', '"\\":,"', ',', '"value"', ':', '[[{"b":[1,"]"]}]]', ',', '"c"', ':', '[2]', '}']
  const limits = { ...largeLimits, depthMax: 2 }
  const verbatim = { names: ['value'], bytesMax: 100 }
  const texts = parts.flatMap((part, at) =>
    ['', ' ', '{', '}', ']', ',', ':', '"', '\\', '1', '"d"', '"d":1', '} {'].flatMap((token) =>
      [token, token + part, part + token].map((changed) => parts.with(at, changed).join('')),
    ),
  )
  for (const [index, text] of texts.entries()) {
    const expected = tryParseJson(text)
    for (const [form, body] of [
      ['array', `[${text}]`],
      ['lines', text],
    ] as const) {
      const found = cut(form, Buffer.from(body), [1 + (index % 50)], limits, verbatim)
      if (found instanceof SunwiseError) assert.ok(expected === undefined || /deeper/.test(found.message), body)
      else {
        const element = found[0] as { value: unknown }
        if (Buffer.isBuffer(element.value)) element.value = JSON.parse(String(element.value))
        assert.deepEqual(found, [expected], body)
      }
    }
  }
})

test('Size, depth and member count of an element are limited before parsing', () => {
  const tight: JsonLimits = { bytesMax: 20, depthMax: 3, membersMax: 4 }
  const code = (text: string, form: 'array' | 'lines' = 'array'): string => {
    const found = cut(form, Buffer.from(text), [7], tight)
    return Array.isArray(found) ? 'taken' : found.code
  }
  assert.equal(code(`["${'a'.repeat(18)}"]`), 'taken')
  assert.equal(code(`["${'a'.repeat(19)}"]`), 'REQUEST_TOO_LARGE')
  assert.equal(code(`"${'a'.repeat(19)}"`, 'lines'), 'REQUEST_TOO_LARGE')
  assert.equal(code('[[[[]]]]'), 'taken')
  assert.equal(code('[[[[[]]]]]'), 'BAD_REQUEST')
  assert.equal(code('[[1,2,3,4,5]]'), 'taken')
  assert.equal(code('[[1,2,3,4,5,6]]'), 'BAD_REQUEST')
  assert.equal(code('["[[[[[[,,,,,,::::"]'), 'taken')
  assert.equal(code('[{"a":1,"a":2}]'), 'BAD_REQUEST')
  assert.equal(code('[{"a":{"b":1}}]'), 'taken')
})

test('parseJson() applies the same checks to a whole document', () => {
  assert.deepEqual(parseJson(Buffer.from(' {"a":[1]}\n'), largeLimits), { a: [1] })
  for (const text of ['', '\ufeff{}', '{"a":1,"a":1}', '['.repeat(33) + ']'.repeat(33), '{"a":1} x', '{"a":01}']) {
    assert.throws(() => parseJson(Buffer.from(text), largeLimits), { code: 'BAD_REQUEST' }, text)
  }
  assert.throws(() => parseJson(Buffer.from('"\xff"', 'latin1'), largeLimits), { code: 'BAD_REQUEST' })
  assert.throws(() => parseJson(Buffer.from('[1,2,3]'), { ...largeLimits, membersMax: 1 }), { code: 'BAD_REQUEST' })
})
