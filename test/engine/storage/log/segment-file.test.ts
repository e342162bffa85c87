import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../../src/base/errors.ts'
import { readLog } from '../../../../src/engine/storage/log/log-recovery.ts'
import type { Disk } from '../../../../src/env.ts'

test('SegmentFile: recovery closes a file that it cannot read', (t) => {
  const failure = new SunwiseError('DISK_FAILED', 'Cannot read')
  const readNow = (): number => {
    throw failure
  }
  const file = { sizeNow: () => 4096, readNow, close: t.mock.fn() }
  const disk = { listNow: () => ['00000.wal'], openNow: () => file } as unknown as Disk
  const seal = { low: 1, high: 2, crc32: () => 0 }
  const done = t.mock.fn()
  readLog({ disk, directory: 'log', seal, salvage: false, visit: () => {} }, 2 ** 20, done)
  assert.deepEqual(done.mock.calls[0]?.arguments, [failure, undefined])
  assert.equal(file.close.mock.callCount(), 1)
})
