import assert from 'node:assert/strict'
import { existsSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { open } from '../../../src/index.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('A reopened store has a disk reserve in proportion to its data (slow)', { timeout: 60_000 }, async (context) => {
  const dir = temporaryDirectory(context)
  const options = { dir, shards: 1, memoryBytes: 512 * 1024 * 1024 }
  const reserve = join(dir, 'reserve')
  {
    await using store = await open(options)
    await store.put('key', 'first')
  }
  await using store = await open(options)
  await store.put('key', 'second')
  // The node checks the disk about twice a second.
  await sleep(1500)
  assert.equal(existsSync(reserve), false)

  for (let key = 0; key < 4; key++) await store.put(`large ${key}`, new Uint8Array(500_000))
  while (!existsSync(reserve)) await sleep(50, undefined, { signal: context.signal })
  await store.close()
  const { size } = statSync(reserve)
  assert.ok(size > 0 && size <= 8 * 1024 * 1024, `${size} bytes`)
})
