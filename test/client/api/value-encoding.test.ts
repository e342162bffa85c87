import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runInNewContext } from 'node:vm'
import { encodeValue } from '../../../src/client/api/value-encoding.ts'

const textOf = (value: object): string => Buffer.from(encodeValue(value)).toString()

test('encodeValue() refuses what JSON would change, at any depth, and names its path', () => {
  const lost: readonly (readonly [unknown, string])[] = [
    [new Set([1]), 'of type Set'],
    [runInNewContext('new Map()'), 'of type Map'],
    [Uint8Array.of(1), 'of type Uint8Array'],
    [Buffer.from('a'), 'of type Uint8Array'],
    [new ArrayBuffer(1), 'of type ArrayBuffer'],
    [/a/, 'of type RegExp'],
    [new Error('a'), 'of type Error'],
    [Promise.resolve(), 'of type Promise'],
    [Number.NaN, 'NaN'],
    [Number.NEGATIVE_INFINITY, '-Infinity'],
    [new Date(Number.NaN), 'an invalid Date'],
    [() => 1, 'a function'],
    [Symbol('a'), 'a symbol'],
    [1n, 'a bigint'],
    [undefined, 'undefined'],
    [{ toJSON: () => new Set() }, 'of type Set'],
  ]
  for (const [part, what] of lost) {
    assert.throws(
      () => encodeValue({ a: 1, users: [{ 'first tag': [0, part] }] }),
      (error: Error & { code: string }) =>
        error.code === 'BAD_REQUEST' && error.message.includes(`value.users[0]["first tag"][1] is ${what};`),
      what,
    )
  }
  const circle: Record<string, unknown> = {}
  Object.assign(circle, { left: circle, right: circle })
  assert.throws(() => encodeValue(circle), /value\.left\.left.{0,200} is circular/)
})

test('encodeValue() stores instances, results of toJSON, and objects of other realms', () => {
  class Point {
    x = 1
    y = undefined
  }
  const value = [
    new Point(),
    new Date(0),
    new URL('http://a/'),
    runInNewContext('({ a: [null] })'),
    Object.create(null),
  ]
  assert.equal(textOf(value), '[{"x":1},"1970-01-01T00:00:00.000Z","http://a/",{"a":[null]},{}]')
})

test('encodeValue() encodes texts of any length as UTF-8, and later values leave them unchanged', () => {
  const texts = [0, 63, 64, 65, 4095, 4096, 4097].flatMap((length) =>
    ['', 'é', '😀'].map((end) => 'x'.repeat(length) + end),
  )
  const encoded = texts.map((text) => [encodeValue(text), encodeValue([text])])
  assert.deepEqual(
    encoded.map((pair) => pair.map((bytes) => Buffer.from(bytes).toString())),
    texts.map((text) => [text, JSON.stringify([text])]),
  )
  assert.throws(() => encodeValue(`${'x'.repeat(100)}\ud800`), { code: 'BAD_REQUEST' })
})
