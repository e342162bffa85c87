import assert from 'node:assert/strict'
import { test } from 'node:test'
import { matchesGlob } from '../../../src/model/redis/glob.ts'
import { WorkCost, WorkMeter } from '../../../src/model/redis/work.ts'
import { fc } from '../../support/property.ts'

const matches = (pattern: string, text: string): boolean => matchesGlob(pattern, text, new WorkMeter())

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
    assert.equal(matches(chosen.map(([glob]) => glob).join(''), text), expression.test(text))
  })
  fc.assert(property, { numRuns: 5000 })
})

test('An unfinished class or escape ends with the pattern', () => {
  assert.deepEqual([matches('[ab', 'b'), matches('[', '['), matches('a\\', 'a\\')], [true, false, true])
})

test('Many stars take no more steps than the product of the lengths', () => {
  const pattern = `${'a*'.repeat(50)}b`
  const work = new WorkMeter()
  assert.ok(!matchesGlob(pattern, 'a'.repeat(200), work))
  assert.ok(work.units > 0 && work.units <= WorkCost.comparison * 200 * pattern.length)
})
