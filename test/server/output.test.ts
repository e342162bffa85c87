/** Outputs share pooled buffers, and must never show each other's bytes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { takeFields, writeVersion } from '../../src/server/http/responses/header-lines.ts'
import { Output } from '../../src/server/output.ts'
import { fc } from '../support/property.ts'

test('Output keeps its content through writes of any size, and moves between outputs', () => {
  const step = fc.record({
    index: fc.nat(2),
    kind: fc.constantFrom('raw', 'rawText', 'copy', 'moveTo', 'clear'),
    bytes: fc.constantFrom(0, 1, 41, 511, 513, 16_385, 40_000, 70_000),
  })
  fc.assert(
    fc.property(fc.array(step, { maxLength: 30, size: 'max' }), (steps) => {
      const outputs = [new Output(), new Output(), new Output({ isScratch: true })]
      const texts = ['', '', '']
      for (const [at, { index, kind, bytes }] of steps.entries()) {
        const output = outputs[index]!
        const text = String.fromCharCode(200 + at).repeat(bytes)
        if (kind === 'raw') output.raw(Buffer.from(text, 'latin1'))
        else if (kind === 'rawText') output.rawText(text)
        else if (kind === 'copy') output.copy(new Uint8Array(Buffer.from(`<${text}>`, 'latin1')), 1, 1 + bytes)
        else if (kind === 'clear') output.clear()
        else {
          output.moveTo(outputs[(index + 1) % 3]!)
          texts[(index + 1) % 3] += texts[index]!
        }
        texts[index] = kind === 'clear' || kind === 'moveTo' ? '' : texts[index] + text
        assert.equal(output.length, texts[index].length)
      }
      assert.ok(outputs.every((output, index) => output.takeText() === texts[index]))
    }),
  )
})

test('Output writes numbers and contexts as Node does', () => {
  const output = new Output()
  const number = fc.oneof(fc.maxSafeNat(), fc.nat(2000), fc.constantFrom(1e9 - 1, 1e9, 1e12 + 7))
  fc.assert(
    fc.property(number, fc.uint8Array({ minLength: 1 }), (value, context) => {
      output.decimal(value)
      assert.equal(output.takeText(), String(value))
      writeVersion(output, { etag: 'ab', context })
      const text = Buffer.from(context).toString('base64url')
      assert.deepEqual(takeFields(output), ['ETag', '"ab"', 'Sunwise-Context', text])
    }),
  )
})
