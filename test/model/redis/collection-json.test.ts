import assert from 'node:assert/strict'
import { isUtf8 } from 'node:buffer'
import { test } from 'node:test'
import { type CollectionType, decodeItems, encodeString } from '../../../src/model/redis/collection-json.ts'
import { WorkMeter } from '../../../src/model/redis/work.ts'
import { jsonStartOf } from '../../../src/model/versions/collection-format.ts'
import { fc } from '../../support/property.ts'
import { storedHashOf, storedSetOf } from './database.ts'

const jsonIn = (stored: Uint8Array) => stored.subarray(jsonStartOf(stored))
const encodeHash = (hash: Map<string, string>) => jsonIn(storedHashOf(hash))
const encodeSet = (members: Iterable<string>) => jsonIn(storedSetOf(members))
const decoded = (bytes: Uint8Array, type: CollectionType) => decodeItems(bytes, type, new WorkMeter())
const binaryOf = (text: string | Uint8Array): string => Buffer.from(text).toString('latin1')
const unicodeText = fc.string({ unit: 'binary' })
const piece = fc.oneof(fc.uint8Array({ maxLength: 4 }), unicodeText, fc.constantFrom('\\', '"', '\\udc80', 'u00e9'))
const binaryText = fc.array(piece.map(binaryOf), { maxLength: 4 }).map((pieces) => pieces.join(''))

test('Any bytes are stored as valid JSON, and come back the same (slow)', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(binaryText, binaryText), { minLength: 1 }), (pairs) => {
      const hash = new Map(pairs)
      const members = new Set(pairs.flat())
      assert.deepEqual(decoded(encodeHash(hash), 'hash'), [...hash].flat())
      assert.deepEqual(decoded(encodeSet(members), 'set'), [...members])
      for (const member of members)
        assert.equal(encodeString(member, new WorkMeter()).length, encodeSet([member]).length - 2)
      assert.ok(isUtf8(encodeHash(hash)))
      assert.equal(Object.keys(JSON.parse(Buffer.from(encodeHash(hash)).toString())).length, hash.size)
    }),
  )
})

test('JSON from other programs is read as UTF-8, with any spaces and escapes', () => {
  const escaped = (unit: string): string => `\\u${unit.charCodeAt(0).toString(16).toUpperCase().padStart(4, '0')}`
  fc.assert(
    fc.property(fc.array(unicodeText), (texts) => {
      const json = ` ${JSON.stringify(texts, undefined, '\t')}\r\n`
      for (const form of [json, json.replace(/[\x7f-\uffff]/g, escaped)]) {
        assert.deepEqual(decoded(Buffer.from(form), 'set'), texts.map(binaryOf))
      }
    }),
  )
})

test('A value of another form is not decoded', () => {
  const hashes = ['', '[]', '{', '{"a"}', '{"a":}', '{"a":1}', '{"a","b"}', '{"a":"b",}', '{"a":"b"}x', '{"a":"b']
  for (const json of hashes) assert.equal(decoded(Buffer.from(json), 'hash'), undefined, json)
  const sets = [
    '{}',
    '[,]',
    '[["a"]]',
    '["a""b"]',
    '["a":"b"]',
    '["\\x"]',
    '["\\ud800"]',
    '["\\U00e9"]',
    '["\\',
    '["a"',
  ]
  for (const json of sets) assert.equal(decoded(Buffer.from(json), 'set'), undefined, json)
})
