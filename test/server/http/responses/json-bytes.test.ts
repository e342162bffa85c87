import assert from 'node:assert/strict'
import { isUtf8 } from 'node:buffer'
import { test } from 'node:test'
import { isPlainText } from '../../../../src/base/control-characters.ts'
import { JsonBytes, JsonFragment } from '../../../../src/server/http/responses/json-bytes.ts'
import { fc } from '../../../support/property.ts'

/** One call of a method, and the text that it must append. */
type Step = { readonly append: (json: JsonBytes) => void; readonly text: string }

const texts = fc.oneof(
  fc.string(),
  fc.string({ unit: 'binary' }),
  fc.string({ unit: fc.constantFrom(...'a"\\/\n\r\t\b\x7f\u00e9\u2028\ufeff') }),
)
const times = fc.constantFrom(1, 1, 1, 1, 1, 1, 7, 300, 9000)
const longTexts = fc.tuple(texts, times).map(([text, count]) => text.repeat(count))
/** Views into the middle of their buffers. */
const values = fc
  .tuple(
    fc.oneof(
      fc.uint8Array(),
      texts.map((text) => Buffer.from(text)),
    ),
    times,
  )
  .map(([bytes, count]) => new Uint8Array(Buffer.alloc(bytes.length * count + 2, bytes.length > 0 ? bytes : 0)))
  .map((bytes) => bytes.subarray(bytes.length % 2, -1))
const numbers = fc.oneof(
  fc.maxSafeInteger(),
  fc.double({ noNaN: true, noDefaultInfinity: true }),
  fc.tuple(fc.nat(15), fc.integer({ min: -1, max: 1 })).map(([power, offset]) => 10 ** power + offset),
)

function plainTextStep(value: Uint8Array): Step {
  const text = Buffer.from(value).toString()
  const isText = isUtf8(value) && isPlainText(text)
  return {
    append: (json) => assert.equal(json.plainText(new JsonFragment('"'), value), isText),
    text: isText ? JSON.stringify(text).slice(0, -1) : '',
  }
}

const steps = fc.oneof(
  longTexts.map((text): Step => ({ append: (json) => json.text(text), text })),
  longTexts.map((text): Step => ({ append: (json) => json.bytes(Buffer.from(text)), text })),
  texts.map((text): Step => ({ append: (json) => json.fragment(new JsonFragment(text)), text })),
  numbers.map((value): Step => ({ append: (json) => json.number(value), text: JSON.stringify(value) })),
  values.map(plainTextStep),
  values.map((value): Step => ({ append: (json) => json.base64(value), text: Buffer.from(value).toString('base64') })),
  values.map(
    (value): Step => ({ append: (json) => json.base64Url(value), text: Buffer.from(value).toString('base64url') }),
  ),
)

test('The bytes equal those of JSON.stringify and Buffer, also while another response is collected (slow)', () => {
  fc.assert(
    fc.property(fc.array(fc.tuple(fc.nat(1), steps)), (calls) => {
      const responses = [0, 1].map(() => ({ json: new JsonBytes(), text: '' }))
      for (const [index, { append, text }] of calls) {
        append(responses[index]!.json)
        responses[index]!.text += text
      }
      const [first, second] = responses
      const bytes = first!.json.take()
      // The next response reuses the memory in which the first one was collected.
      first!.json.text('overwritten')
      assert.equal(second!.json.takeText(), second!.text)
      assert.equal(bytes.toString(), first!.text)
    }),
    { numRuns: 300 },
  )
})

test('plainText() finds each byte at each place of a word', () => {
  for (let byte = 0; byte < 256; byte++) {
    for (let at = 0; at < 7; at++) {
      const json = new JsonBytes()
      const { append, text } = plainTextStep(new Uint8Array(7).fill(0x61).with(at, byte))
      append(json)
      assert.equal(json.takeText(), text)
    }
  }
})
