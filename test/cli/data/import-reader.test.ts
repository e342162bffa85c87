import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formOf, ImportReader, type Piece } from '../../../src/cli/data/import-reader.ts'
import { fc } from '../../support/property.ts'

/** Returns all pieces of `input`, which is fed in chunks that end at `cuts`. */
function split(input: string | Uint8Array, cuts: readonly number[] = [], recordBytesMax?: number): Piece[] {
  const bytes = Buffer.from(input)
  const reader = new ImportReader(formOf(bytes.toString()), recordBytesMax)
  const pieces: Piece[] = []
  let start = 0
  for (const cut of [...cuts.map((each) => each % (bytes.length + 1)).sort((a, b) => a - b), bytes.length]) {
    pieces.push(...reader.push(Buffer.from(bytes.subarray(start, cut))))
    start = cut
  }
  return [...pieces, ...reader.end()]
}

const texts = (pieces: readonly Piece[]): (string | undefined)[] =>
  pieces.map(({ bytes, problem }) => (bytes === undefined ? `! ${problem}` : Buffer.from(bytes).toString()))

test('ImportReader splits lines and skips empty ones', () => {
  assert.deepEqual(texts(split('{"a":1}\n\r\n  {"b":2}\r\n\n{"c":3}')), ['{"a":1}', '{"b":2}', '{"c":3}'])
  assert.deepEqual(
    split('\n{"a":1}\n\nx\n').map(({ ordinal, location }) => [ordinal, location]),
    [
      [1, 'line 2'],
      [2, 'line 4'],
    ],
  )
  for (const empty of ['', '\n\n', '  ', '[]', ' [ ] ']) assert.deepEqual(split(empty), [], JSON.stringify(empty))
})

test('ImportReader returns the elements of a JSON array unchanged', () => {
  const elements = ['{"a":[1,{"b":"]}"}]}', '[1, 2]', '"x,]\\"\\\\"', '-1.5e3', 'null', '{ "c" : "\\u005d" }']
  assert.deepEqual(texts(split(` [${elements.join(' ,\n ')}]\n`)), elements)
})

test('ImportReader returns the same records however the input is split into chunks', () => {
  fc.assert(
    fc.property(
      fc.array(fc.jsonValue(), { maxLength: 8 }),
      fc.array(fc.nat(), { maxLength: 20 }),
      fc.boolean(),
      (values, cuts, isArray) => {
        const records = values.map((value) => JSON.stringify(isArray ? value : { value }))
        const input = isArray ? `[${records.join(',')}]` : records.join('\n')
        assert.deepEqual(texts(split(input, cuts)), records)
      },
    ),
  )
})

test('ImportReader handles any bytes in any chunks, within its record limit', () => {
  const byte = fc.constantFrom(...Buffer.from('[]{},"\\ \n:a\u00ff1'))
  fc.assert(
    fc.property(fc.array(byte, { maxLength: 60 }), fc.array(fc.nat(), { maxLength: 6 }), (input, cuts) => {
      const whole = split(Uint8Array.from(input), [], 10)
      assert.deepEqual(split(Uint8Array.from(input), cuts, 10), whole)
      for (const [index, { ordinal, bytes, problem }] of whole.entries()) {
        assert.equal(ordinal, index + 1)
        assert.equal(bytes === undefined, problem !== undefined)
        assert.ok((bytes?.length ?? 0) <= 10)
      }
    }),
    { numRuns: 2_000 },
  )
})

test('ImportReader skips a record that is too long and reads on', () => {
  const long = `{"a":"${'x'.repeat(50)}"}`
  assert.deepEqual(texts(split(`{"b":1}\n${long}\n{"c":2}\n`, [15, 30], 20)), [
    '{"b":1}',
    '! longer than 20 bytes',
    '{"c":2}',
  ])
  assert.deepEqual(texts(split(`[{"b":1},${long},{"c":2}]`, [15, 30], 20)), [
    '{"b":1}',
    '! longer than 20 bytes',
    '{"c":2}',
  ])
})

test('ImportReader does not buffer a record beyond its limit', () => {
  for (const opening of ['{"a":"', '[{"a":"']) {
    const reader = new ImportReader(formOf(opening), 1_000)
    reader.push(Buffer.from(opening))
    for (let chunk = 0; chunk < 100; chunk++) {
      assert.deepEqual(reader.push(Buffer.alloc(400, 'x')), [])
      assert.ok(reader.splitter.bytesKept <= 1_000, `${reader.splitter.bytesKept} bytes kept`)
    }
  }
})

test('ImportReader stops at the first syntax error between array elements', () => {
  const faults: [string, string[]][] = [
    ['[{"a":1}', ['{"a":1}', '! the JSON array is not closed: the input may have been cut short']],
    ['[{"a":1', ['! the JSON array is not closed: the input may have been cut short']],
    ['[', ['! the JSON array is not closed: the input may have been cut short']],
    ['[{"a":1},', ['{"a":1}', '! the JSON array is not closed: the input may have been cut short']],
    ['[{"a":1},]', ['{"a":1}', '! a JSON value is missing, or a bracket has no opening one']],
    ['[,{"a":1}]', ['! a JSON value is missing, or a bracket has no opening one']],
    ['[{"a":1}{"b":2}]', ['{"a":1}', '! a comma is missing between two elements of the JSON array']],
    ['[{"a":1}] x', ['{"a":1}', '! unexpected text after the JSON array']],
    ['[1}', ['1', '! a comma is missing between two elements of the JSON array']],
  ]
  for (const [input, expected] of faults) assert.deepEqual(texts(split(input)), expected, input)
  const reader = new ImportReader('array')
  reader.push(Buffer.from('[}'))
  assert.equal(reader.splitter.isStopped, true)
  assert.deepEqual([...reader.push(Buffer.from('{"a":1}]')), ...reader.end()], [])
})
