import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { StoredDigits } from '../../../../src/client/api/numbers/stored-digits.ts'
import { encodeValue } from '../../../../src/client/api/value-encoding.ts'

type Row = { id: number; x: number }
type Fields = { a: number; b: number; list: number[]; rows: Row[] }

const [long, twin, nearOne] = ['0.123456789012345678', '0.123456789012345679', '1.000000000000000001']

function changed(stored: string, next: (old: Fields) => object, digits = new StoredDigits()): string {
  return Buffer.from(encodeValue(next(digits.parse('key', stored) as Fields), { key: 'key', digits })).toString()
}

test('Any literal survives a deep copy of its value', () => {
  const random = new SeededRandom(1)
  const run = (countMax: number): string =>
    Array.from({ length: 1 + random.below(countMax) }, () => '0001259'[random.below(7)]).join('')
  const maybe = (part: string): string => (random.below(2) === 0 ? part : '')
  const literal = (): string =>
    maybe('-') +
    BigInt(run(random.below(2) ? 2 : 24)) +
    maybe(`.${run(random.below(2) ? 9 : 24)}`) +
    maybe(maybe(`${maybe('E') || 'e'}${maybe('-')}${run(3)}`))
  for (let round = 0; round < 1000; round++) {
    const stored = round % 2 === 0 ? `[${literal()}]` : `{"a":${literal()},"b":[${literal()},{"a":${literal()}}]}`
    assert.equal(changed(stored, structuredClone), stored)
  }
})

test('A decimal keeps its digits if the function moves or copies it', () => {
  const rows = (...xs: string[]): string =>
    `{"rows":[${xs.map((x) => `{"id":${x.length + Number(x.at(-1))},"x":${x}}`)}]}`
  const cases: [string, (old: Fields) => object, string][] = [
    [`{ "a":\n${long} }`, ({ a }) => ({ b: a, list: [a] }), `{"b":${long},"list":[${long}]}`],
    [`{"a":${nearOne}}`, ({ a }) => ({ b: a }), `{"b":${nearOne}}`],
    [`{"a":19.90,"b":-0.0}`, ({ a, b }) => ({ a: b, b: a }), '{"a":-0.0,"b":19.90}'],
    [`{"a":${long},"b":${twin}}`, ({ a, b }) => ({ a, c: b }), `{"a":${long},"c":${twin}}`],
    ['{"list":[2.0,2.0,1e400]}', ({ list }) => ({ list: [7, ...list] }), '{"list":[7,2.0,2.0,1e400]}'],
    [`{"list":[${long},${twin}]}`, ({ list }) => ({ list: [...list, 7] }), `{"list":[${long},${twin},7]}`],
    [rows(long, twin), (old) => ({ rows: old.rows.reverse() }), rows(twin, long)],
    [rows(long, '2.0'), (old) => structuredClone({ rows: old.rows.reverse() }), rows('2.0', long)],
  ]
  for (const [stored, next, expected] of cases) assert.equal(changed(stored, next), expected)
})

test('A computed number does not get the digits of an equal one', () => {
  const cases: [string, (old: Fields) => object, string][] = [
    ['{"a":2.0,"b":1}', ({ a, b }) => ({ a, b: b + 1, c: 2 }), '{"a":2.0,"b":2,"c":2}'],
    [`{"a":${nearOne},"b":0}`, ({ a, b }) => ({ a: a + 4, b: b + 1 }), '{"a":5,"b":1}'],
    [`{"list":[${nearOne},0]}`, ({ list }) => ({ list: [list[0], 1] }), `{"list":[${nearOne},1]}`],
    ['{"a":0.10000000000000001,"b":0.05}', ({ a, b }) => ({ a, b: 2 * b }), '{"a":0.10000000000000001,"b":0.1}'],
    ['{"a":-0,"b":9007199254740993}', ({ b }) => ({ a: 0, b: Number(b) }), '{"a":0,"b":9007199254740992}'],
  ]
  for (const [stored, next, expected] of cases) assert.equal(changed(stored, next), expected)
  const digits = new StoredDigits()
  digits.parse('other', `{"a":${nearOne},"b":${nearOne}}`)
  assert.equal(
    changed('{"a":1,"b":0}', ({ a }) => ({ a, b: 1 }), digits),
    '{"a":1,"b":1}',
  )
})

test('A write fails if it moves one of two decimals that are the same number', () => {
  const refusal = { code: 'BAD_REQUEST', message: /are the same number/ }
  assert.throws(() => changed(`{"list":[${long},${twin}]}`, ({ list }) => ({ list: list.slice(1) })), refusal)
  const rows = `{"rows":[{"id":1,"x":${long}},{"id":2,"x":${twin}}]}`
  assert.throws(() => changed(rows, (old) => structuredClone({ rows: old.rows.reverse() })), refusal)
})

test('A long integer stays a number in JSON if the application has given bigints a toJSON', (t) => {
  Object.defineProperty(BigInt.prototype, 'toJSON', { value: () => 'text', configurable: true })
  t.after(() => Reflect.deleteProperty(BigInt.prototype, 'toJSON'))
  assert.equal(
    changed('{"a":9007199254740993}', (old) => old),
    '{"a":9007199254740993}',
  )
})
