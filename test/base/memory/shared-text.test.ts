import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SharedText } from '../../../src/base/memory/shared-text.ts'

test('SharedText: a reader gets the latest text, cut to the size of the memory, but no half-written one', () => {
  const memory = new SharedArrayBuffer(24)
  const [writer, reader] = [new SharedText(memory, 8), new SharedText(memory, 8)]
  assert.equal(reader.read(), '')
  writer.write('longer than eight bytes')
  assert.equal(reader.read(), 'longer t')
  writer.write('größe')
  assert.equal(reader.read(), 'größe')
  Atomics.add(new Int32Array(memory, 8), 0, 1)
  assert.equal(reader.read(), undefined)
})
