import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PoolingAllocator, plainAllocator } from '../../../src/base/memory/buffer-allocator.ts'

test('BufferAllocator: buffers have at least the requested length and can be viewed as words', () => {
  for (const memory of [plainAllocator, new PoolingAllocator(1 << 20)]) {
    for (const bytes of [0, 1, 9, 1023, 1024, 1025, 100_000]) {
      const buffer = memory.allocate(bytes)
      assert.ok(
        buffer.length >= bytes && buffer.length <= Math.max(1024, bytes * 1.25 + 8),
        `${buffer.length} for ${bytes}`,
      )
      assert.equal(buffer.byteOffset, 0)
      assert.equal(buffer.buffer.byteLength % 8, 0)
      assert.equal(new Float64Array(buffer.buffer).length * 8, buffer.length)
    }
  }
})

test('PoolingAllocator: buffers in use are not shared, and returned buffers are reused', () => {
  const memory = new PoolingAllocator(1 << 20)
  const first = memory.allocate(5000)
  const second = memory.allocate(5000)
  assert.notEqual(first, second)
  memory.release(new Int32Array(first.buffer))
  assert.equal(memory.freeBytes, first.length)
  assert.equal(memory.allocate(first.length), first)
  assert.equal(memory.freeBytes, 0)
  assert.notEqual(memory.allocate(first.length), second)
  assert.throws(() => memory.release(new Uint8Array(8192)), /released exactly once/)
})

test('PoolingAllocator: end() frees all buffers of a job and keeps no more than the limit', () => {
  const memory = new PoolingAllocator(64 * 1024)
  const buffers = [1024, 4096, 32_768, 65_536].map((bytes) => memory.allocate(bytes))
  memory.end()
  assert.equal(memory.freeBytes, 1024 + 4096 + 32_768, 'The largest buffer is released first')
  assert.throws(() => memory.release(buffers[0]!), /released exactly once/)
  assert.equal(memory.allocate(32_768), buffers[2])
  assert.notEqual(memory.allocate(65_536), buffers[3])
})
