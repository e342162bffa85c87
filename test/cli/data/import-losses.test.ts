import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ImportLosses } from '../../../src/cli/data/import-losses.ts'
import { SeenKeys } from '../../../src/cli/data/seen-keys.ts'

test('A full table of keys still finds its own, and reports the others as unchecked', () => {
  // The table has 2,048 slots, of which it fills 1,536.
  const losses = new ImportLosses({ importerOptions: {}, mayRepeatKeys: true }, new SeenKeys(16 * 1024))
  const ofExport = new ImportLosses({ importerOptions: {} }, new SeenKeys(16 * 1024))
  for (let index = 0; index < 4000; index++) {
    const key = Buffer.from(`key ${index % 2000}`)
    const record = { key, value: key, contentType: undefined, ttlMs: undefined }
    losses.add({ kind: 'record', record })
    if (index < 2000) ofExport.add({ kind: 'record', record })
  }
  assert.deepEqual(ofExport.describe(), [])
  assert.deepEqual(losses.describe(), [
    '1,536 with a repeated key',
    '928 beyond the limit of the check for repeated keys',
  ])
})

test('The reasons for skipped keys are limited, and every key is counted', () => {
  const losses = new ImportLosses({ importerOptions: {} })
  for (let index = 0; index < 100; index++) losses.add({ kind: 'skipped', reason: `type ${index}`, key: Buffer.of(1) })
  const { skipped } = losses.counts()
  assert.deepEqual([Object.keys(skipped).length, skipped['type other']], [65, 36])
})
