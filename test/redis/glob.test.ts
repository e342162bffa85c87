import assert from 'node:assert/strict'
import { test } from 'node:test'
import { matchesGlob } from '../../src/redis/glob.ts'
import { fc } from '../support/property.ts'

test('A pattern matches like the same regular expression', () => {
  const elements = {
    a: 'a',
    b: 'b',
    '*': '.*',
    '?': '.',
    '\\*': '\\*',
    '[ab]': '[ab]',
    '[^a]': '[^a]',
    '[c-b]': '[bc]',
    '[\\]]': '\\]',
  }
  const parts = fc.array(fc.constantFrom(...Object.entries(elements)), { maxLength: 5 })
  const texts = fc.string({ unit: fc.constantFrom(...'aabc*]'), maxLength: 5 })
  const property = fc.property(parts, texts, (chosen, text) => {
    const expression = new RegExp(`^${chosen.map(([, source]) => source).join('')}$`)
    assert.equal(matchesGlob(chosen.map(([glob]) => glob).join(''), text), expression.test(text))
  })
  fc.assert(property, { numRuns: 5000 })
})

test('An unfinished class or escape ends with the pattern', () => {
  assert.deepEqual([matchesGlob('[ab', 'b'), matchesGlob('[', '['), matchesGlob('a\\', 'a\\')], [true, false, true])
})

test('Many stars take no more steps than the product of the lengths', () => {
  const pattern = `${'a*'.repeat(50)}b`
  let total = 0
  assert.ok(
    !matchesGlob(pattern, 'a'.repeat(200), (steps) => {
      total += steps
    }),
  )
  assert.ok(total > 0 && total <= 200 * pattern.length)
})
