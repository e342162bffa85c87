/** The cap on the versions of a key, with clients that keep writing with an old context. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store } from '../../../src/client/api/store.ts'
import { BucketLimits } from '../../../src/config.ts'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

async function withStore(run: (store: Store) => Promise<void>): Promise<void> {
  const dir = temporaryDirectory()
  await using store = await open({ dir, shards: 1, durability: 'os', memoryBytes: 256 * 1024 * 1024 })
  await run(store)
}

/** Calls `write` until it is refused. Returns how often it succeeded. */
async function countUntilRefused(write: () => Promise<unknown>): Promise<number> {
  for (let count = 0; count < 2 * BucketLimits.siblingsMax; count++) {
    try {
      await write()
    } catch (error) {
      assert.equal((error as { code?: string }).code, 'TOO_MANY_SIBLINGS')
      return count
    }
  }
  return Infinity
}

test('Shard: deletes with an old context are refused at the cap of versions (slow)', () =>
  withStore(async (store) => {
    const { context } = await store.put('key', 'seen')
    await store.put('key', 'not seen')
    assert.equal(await countUntilRefused(() => store.delete('key', { context })), BucketLimits.siblingsMax - 1)
    assert.deepEqual(await store.get('key').then((entry) => new TextDecoder().decode(entry?.value)), 'not seen')
  }))

test('Shard: writes that expire at once and have an old context are refused at the cap of versions (slow)', () =>
  withStore(async (store) => {
    const { context } = await store.put('key', 'seen')
    await store.put('key', 'not seen')
    assert.equal(
      await countUntilRefused(() => store.put('key', 'x', { context, ttlMs: 1 })),
      BucketLimits.siblingsMax - 1,
    )
  }))

test('Shard: at the cap of versions, a write with the current context replaces them all (slow)', () =>
  withStore(async (store) => {
    const { context } = await store.put('key', 'seen')
    await store.put('key', 'not seen')
    await countUntilRefused(() => store.delete('key', { context }))
    const entry = await store.get('key')
    const written = await store.put('key', 'merged', { context: entry?.context })
    assert.equal(written.siblings, 1)
    assert.ok((await countUntilRefused(() => store.delete('key', { context }))) > 0)
  }))
