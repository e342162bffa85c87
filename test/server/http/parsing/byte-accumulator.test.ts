import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteAccumulator } from '../../../../src/server/http/parsing/byte-accumulator.ts'
import { fc } from '../../../support/property.ts'

test('ByteAccumulator joins chunks whatever length was expected, and can be reused', () => {
  fc.assert(
    fc.property(
      fc.array(fc.uint8Array({ maxLength: 20 }), { maxLength: 20 }),
      fc.integer({ min: 0, max: 100 }),
      (chunks, expected) => {
        const gathered = new ByteAccumulator(expected)
        for (let round = 0; round < 2; round++) {
          for (const chunk of chunks) gathered.add(Buffer.from(chunk))
          assert.equal(gathered.length, Buffer.concat(chunks).length)
          assert.deepEqual(gathered.take(), Buffer.concat(chunks))
        }
      },
    ),
  )
})

test('ByteAccumulator returns a single chunk without copying it', () => {
  const chunk = Buffer.from('abc')
  const gathered = new ByteAccumulator(10)
  gathered.add(chunk)
  assert.equal(gathered.take().buffer, chunk.buffer)
})

test('ByteAccumulator never writes into the chunks that it was given', () => {
  const whole = Buffer.from('abcdef')
  const gathered = new ByteAccumulator()
  gathered.add(whole.subarray(0, 2))
  gathered.add(Buffer.from('XY'))
  assert.equal(gathered.take().toString(), 'abXY')
  assert.equal(whole.toString(), 'abcdef')
})
