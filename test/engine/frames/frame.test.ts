import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Frame } from '../../../src/engine/frames/frame.ts'

/** Allocates frames that are in use together, releases them, and returns their buffers. */
function buffersOf(count: number, bytes: number): Set<Uint8Array> {
  const frames = Array.from({ length: count }, () => new Frame().allocate(bytes))
  const buffers = new Set(frames.map(({ u8 }) => u8))
  for (const frame of frames) frame.release()
  return buffers
}

test('Frame: buffers are reused, also after buffers of another size have filled the pool', () => {
  for (const [count, bytes] of [
    [8, 1024 * 1024],
    [384, 200],
    [1024, 8192],
    [384, 1200],
  ] as const) {
    const first = buffersOf(count, bytes)
    const reused = buffersOf(count, bytes).intersection(first).size
    assert.ok(reused === count || reused * bytes >= 2 * 1024 * 1024, `${reused} of ${count} buffers are reused`)
  }
})
