import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { setFlagsFromString } from 'node:v8'
import { runInNewContext } from 'node:vm'
import { idleBytesMax, type PooledBuffer, returnBuffer, takeBuffer } from '../../../src/base/memory/buffer-pool.ts'

const KiB = 1024

/** Uses `count` buffers at the same time, and returns them to the pool. */
function use(count: number, bytes: number): Set<PooledBuffer> {
  const buffers = new Set(Array.from({ length: count }, () => takeBuffer(bytes)))
  assert.equal(buffers.size, count)
  for (const buffer of buffers) returnBuffer(buffer)
  return buffers
}

const reusedOf = (count: number, bytes: number): number => {
  const before = use(count, bytes)
  return [...use(count, bytes)].filter((buffer) => before.has(buffer)).length
}

test('the pool keeps no more than its limit', () => {
  assert.ok(reusedOf(100, 256 * KiB) * 256 * KiB <= idleBytesMax)
})

test('a buffer that is too large to keep is lent again only until garbage is collected (slow)', async () => {
  assert.equal(reusedOf(1, idleBytesMax), 1)
  const before = new WeakSet(use(1, idleBytesMax))
  await setImmediate()
  setFlagsFromString('--expose-gc')
  runInNewContext('gc')()
  assert.equal(before.has(takeBuffer(idleBytesMax)), false)
})

test('sizes that are no longer used make way for others', () => {
  use(1000, 16 * KiB)
  for (let round = 0; round < 5; round++) use(6, 1024 * KiB)
  assert.equal(reusedOf(6, 1024 * KiB), 6)
})

test('a new size does not empty the pool', () => {
  for (let round = 0; round < 5; round++) use(24, 256 * KiB)
  const before = use(24, 256 * KiB)
  use(1, 300 * KiB)
  assert.ok([...use(24, 256 * KiB)].filter((buffer) => before.has(buffer)).length >= 22)
})
