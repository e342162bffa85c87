import assert from 'node:assert/strict'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { type TestContext, test } from 'node:test'
import { HostDisk } from '../../../src/os/disk/disk.ts'
import { lacksProgram } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

/** Reports a transfer size of 1 MiB, as virtiofs does. */
function actLikeVirtiofs(t: TestContext, fields: { readonly frsize?: number }): void {
  const statfs = t.mock.method(fs, 'statfsSync', () => ({ bsize: 2 ** 20, bavail: 10, blocks: 30, ...fields }))
  syncBuiltinESMExports()
  t.after(() => {
    statfs.mock.restore()
    syncBuiltinESMExports()
  })
}

test('Free space is counted in fragments, not in the size of a transfer', (t) => {
  actLikeVirtiofs(t, { frsize: 512 })
  assert.deepEqual(new HostDisk(temporaryDirectory(t)).spaceNow(), { freeBytes: 5120, totalBytes: 15_360 })
})

const skip = (process.platform !== 'linux' && 'only Linux has two sizes') || lacksProgram('stat')

test('Free space is right on a Node that does not report the size of a fragment (slow)', { skip }, (t) => {
  const directory = temporaryDirectory(t)
  const { bsize } = fs.statfsSync(directory)
  actLikeVirtiofs(t, {})
  assert.deepEqual(new HostDisk(directory).spaceNow(), { freeBytes: 10 * bsize, totalBytes: 30 * bsize })
})
