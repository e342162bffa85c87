/** Tests that the codec has one encoding for each value, and refuses all else without harm. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Decoder, ExtData, encode } from '@msgpack/msgpack'
import * as v from 'valibot'
import { Codec, depthMax, fieldsMax, messageBytesMax, valuesMax } from '../../src/base/codec.ts'
import { bytes, flag, hexId, integer, list, maybe, problemOf, text, uint } from '../../src/base/shape.ts'
import { fromHex, toHex } from '../support/bytes.ts'

const fields = { count: integer(1, 300), name: text(1, 4), ids: list(hexId, 2), data: maybe(bytes(0, 3)), isOn: flag }
const codec = new Codec(7, v.object(fields))
const value = { count: 300, name: 'né', ids: ['00000000000000a0'], data: Uint8Array.of(1, 2), isOn: true }

const framed = (body: Iterable<number>): Uint8Array => Uint8Array.from([7, ...body])
/** Encodes any value as the codec would, without a shape. */
const packed = (content: unknown): Uint8Array => framed(encode(content, { sortKeys: true }))

test('Codec: the encoding is a version and a MessagePack map with sorted keys', () => {
  const hex = (ascii: string): string => Buffer.from(ascii).toString('hex')
  const expected = [
    '07 85',
    `a5 ${hex('count')} cd 012c`,
    `a4 ${hex('data')} c4 02 0102`,
    `a3 ${hex('ids')} 91 b0 ${hex('00000000000000a0')}`,
    `a4 ${hex('isOn')} c3`,
    `a4 ${hex('name')} a3 6ec3a9`,
  ]
  assert.equal(toHex(codec.encode(value)), expected.join('').replaceAll(' ', ''))
  assert.deepEqual(codec.decode(packed(value)), value)
})

test('Codec: the bytes depend neither on the order of fields nor on undeclared or undefined ones', () => {
  const reversed = <Fields extends object>(object: Fields) =>
    Object.fromEntries(Object.entries(object).reverse()) as Fields
  const expected = codec.encode(value)
  assert.deepEqual(codec.encode(reversed(value)), expected)
  assert.deepEqual(new Codec(7, v.object(reversed(fields))).encode(value), expected)
  const wider = { ...value, later: undefined }
  assert.deepEqual(new Codec(7, v.object({ ...fields, later: maybe(uint) })).encode(wider), expected)
  const extended = { ...value, other: 1 }
  assert.deepEqual(codec.encode(extended), expected)
})

test('Codec: an undefined field is decoded as undefined, and decoded bytes are a copy', () => {
  const without = { ...value, data: undefined }
  assert.deepEqual(codec.decode(codec.encode(without)), without)
  const input = Buffer.from(codec.encode(value))
  const decoded = codec.decode(input)
  input.fill(0)
  assert.deepEqual(decoded, value)
})

test('Codec: values of every MessagePack width are accepted', () => {
  const any = new Codec(7, v.unknown())
  const numbers = [0, -1, -100, -1000, -1e5, -1e10, 200, 1000, 1e5, 1e10, 0.5]
  const sized = [1, 20, 200, 300, 70_000].flatMap((length) => [
    'x'.repeat(length),
    new Uint8Array(length),
    Array(length).fill(true),
    Object.fromEntries(Array.from({ length: Math.min(length, fieldsMax) }, (_, index) => [`k${index}`, false])),
  ])
  for (const each of [...numbers, ...sized]) assert.deepEqual(any.decode(any.encode(each)), each)
})

test('Codec: values of another shape are refused', () => {
  const { name: _, ...nameless } = value
  const wrong: Record<string, unknown> = {
    'a missing field': nameless,
    'an unknown field': { ...value, other: 1 },
    'a field that objects inherit': { ...value, constructor: 1 },
    'a __proto__ key': { ...value, ['__proto__']: { polluted: true } },
    'an array for an object': Object.values(value),
    'a text for a number': { ...value, count: '3' },
    'a number for a flag': { ...value, isOn: 1 },
    'an array for bytes': { ...value, data: [1, 2] },
    'nil for undefined': { ...value, data: null },
    'a number below its range': { ...value, count: 0 },
    'a number above its range': { ...value, count: 301 },
    'a fraction': { ...value, count: 1.5 },
    NaN: { ...value, count: Number.NaN },
    infinity: { ...value, count: Number.POSITIVE_INFINITY },
    'a text of too many bytes': { ...value, name: 'ééé' },
    'half of a surrogate pair': { ...value, name: '\ud800' },
    'too many bytes': { ...value, data: new Uint8Array(4) },
    'too many entries': { ...value, ids: Array(3).fill(value.ids[0]) },
    'the missing id': { ...value, ids: ['0000000000000000'] },
    'a timestamp': { ...value, count: new Date(5) },
    'an extension type': { ...value, data: new ExtData(1, Uint8Array.of(1)) },
  }
  for (const [what, content] of Object.entries(wrong)) assert.equal(codec.decode(packed(content)), undefined, what)
  assert.equal('polluted' in {}, false)
})

test('Codec: other encodings of a valid value are refused', () => {
  const pair = new Codec(7, v.object({ a: uint, b: uint }))
  const decode = (hex: string): unknown => pair.decode(fromHex(hex.replaceAll(' ', '')))
  assert.deepEqual(decode('07 82 a161 01 a162 02'), { a: 1, b: 2 })
  const wrong = {
    'another version': '08 82 a161 01 a162 02',
    'unsorted keys': '07 82 a162 02 a161 01',
    'a repeated key': '07 83 a161 05 a161 01 a162 02',
    'a wider integer': '07 82 a161 cc01 a162 02',
    'a float for an integer': '07 82 a161 ca3f800000 a162 02',
    'an integer above 2^53': '07 82 a161 cfffffffffffffffff a162 02',
    'a key that is a flag': '07 82 c3 01 a162 02',
    'a trailing byte': '07 82 a161 01 a162 02 00',
    'a missing byte': '07 82 a161 01 a162',
    nothing: '',
  }
  for (const [what, hex] of Object.entries(wrong)) assert.equal(decode(hex), undefined, what)
})

test('Codec: huge lengths and deep nesting are refused before the library allocates for them (slow)', (t) => {
  const any = new Codec(7, v.unknown())
  const repeated = (hex: string, count: number): Uint8Array => fromHex(hex.repeat(count))
  const nested = (depth: number): Uint8Array => framed([...repeated('91', depth), 0])
  const zeros = (count: number): Uint8Array => packed(Array(count).fill(0))
  const decodes = t.mock.method(Decoder.prototype, 'decode')
  const wrong = {
    'a huge array': framed(repeated('dd01312d00', 1)),
    'a huge map': framed(repeated('dfffffffff', 1)),
    'a huge text': framed(repeated('dbffffffff', 1)),
    'huge bytes': framed(repeated('c6ffffffff', 1)),
    'a huge extension': framed(repeated('c9ffffffff01', 1)),
    'an array without its entries': framed(repeated('dcffff', 1)),
    'large arrays in each other': framed(repeated('dcffff', 30_000)),
    'very deep arrays': nested(100_000),
    'one level too deep': nested(depthMax + 1),
    'one value too many': zeros(valuesMax),
    'one field too many': packed(Object.fromEntries(Array.from({ length: fieldsMax + 1 }, (_, at) => [`f${at}`, 0]))),
    'a long field name': packed({ ['f'.repeat(32)]: 0 }),
    'too many bytes': packed(new Uint8Array(messageBytesMax)),
  }
  for (const [what, input] of Object.entries(wrong)) assert.equal(any.decode(input), undefined, what)
  assert.equal(decodes.mock.callCount(), 0)
  assert.notEqual(any.decode(nested(depthMax)), undefined)
  assert.notEqual(any.decode(zeros(valuesMax - 1)), undefined)
  assert.equal(decodes.mock.callCount(), 2)
})

test('Codec: a missing catalog row is undefined, and a damaged one is CATALOG_CORRUPT', () => {
  assert.equal(codec.decodeRow('row', undefined), undefined)
  assert.deepEqual(codec.decodeRow('row', codec.encode(value)), value)
  assert.throws(() => codec.decodeRow('row', new Uint8Array(0)), { code: 'CATALOG_CORRUPT', message: /"row"/ })
})

test('problemOf() names the field, its value and its rule', () => {
  const shape = v.object(fields)
  assert.equal(problemOf(shape, value), undefined)
  assert.equal(problemOf(shape, { ...value, count: 0 }), 'count=0: it must be a whole number from 1 to 300')
  assert.equal(problemOf(shape, { ...value, ids: ['x'] }), 'ids.0 "x": it must be 16 hexadecimal digits')
})
