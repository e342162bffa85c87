/** Logs that cannot be redistributed are refused with an error code, and the data is kept. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { open } from '../../../../src/index.ts'
import { temporaryDirectory } from '../../../support/temporary-directory.ts'

const MiB = 1024 * 1024

test('A store refuses to start if a value is too large for the new segments, and keeps it (slow)', async (t) => {
  const dir = temporaryDirectory(t)
  const large = { dir, shards: 1, durability: 'os', valueBytesMax: 16 * MiB, memoryBytes: 1100 * MiB } as const
  {
    await using store = await open(large)
    await store.put('large', new Uint8Array(16 * MiB).fill(7))
  }
  await assert.rejects(open({ ...large, valueBytesMax: 1 * MiB, memoryBytes: 200 * MiB }), {
    code: 'BAD_CONFIG',
    message: /previous `valueBytesMax`/,
  })
  await using store = await open(large)
  assert.equal(store.getSync('large')?.length, 16 * MiB)
})
