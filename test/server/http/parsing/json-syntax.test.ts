import assert from 'node:assert/strict'
import { test } from 'node:test'
import { tryParseJson } from '../../../../src/base/json.ts'
import { isJson } from '../../../../src/server/http/parsing/json-syntax.ts'
import { fc } from '../../../support/property.ts'
import { scale } from '../../../tier.ts'

const check = (text: string): void => assert.equal(isJson(Buffer.from(text)), tryParseJson(text) !== undefined, text)

/** Checks every sequence of up to `length` tokens between `before` and `after`. */
function checkAll(tokens: readonly string[], length: number, before = '', after = ''): void {
  check(before + after)
  if (length > 0) for (const token of tokens) checkAll(tokens, length - 1, before + token, after)
}

test('isJson() agrees with JSON.parse on all short structures, numbers and strings (slow)', () => {
  checkAll([...'[]{},:', '""'], 5)
  checkAll([...'-+01.eE '], 4)
  checkAll([...'\\"u/nx\t\x7fé', '00aF', '00g0'], 3, '"', '"')
  checkAll(['true', 'false', 'null', 'tru', 'nulL', ',', '\r\n\t ', '\f', '\u00a0'], 3, '[', ']')
})

test('isJson() agrees with JSON.parse on JSON with one change (slow)', () => {
  const insert = fc.constantFrom('', ...'[]{},:"\\ 0-.e\n')
  fc.assert(
    fc.property(fc.jsonValue(), fc.nat(2), fc.nat(), fc.nat(1), insert, (value, indent, position, removed, added) => {
      const text = JSON.stringify(value, undefined, indent)
      const at = position % text.length
      check(text)
      check(text.slice(0, at) + added + text.slice(at + removed))
    }),
    { numRuns: 3000 * scale },
  )
})
