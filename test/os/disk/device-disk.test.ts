import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { join } from 'node:path'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { DeviceDisk, directFlags } from '../../../src/os/disk/device-disk.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('Any ranges of several files are read in turn, also if the file system refuses direct reads', (t) => {
  const directory = temporaryDirectory(t)
  const random = new SeededRandom('ranges')
  const contents = [0, 1, 65_536, 1_300_001].map((size) => randomBytes(size))
  for (const [index, bytes] of contents.entries()) fs.writeFileSync(join(directory, `${index}`), bytes)
  const { openSync, readSync } = fs
  t.after(() => {
    Object.assign(fs, { openSync, readSync })
    syncBuiltinESMExports()
  })
  const refusal = Object.assign(new Error('invalid argument'), { code: 'EINVAL' })
  for (const refused of ['nothing', 'open', 'read']) {
    const direct = new Set<number>()
    fs.openSync = (path, flags, mode) => {
      if (refused === 'open' && flags === directFlags) throw refusal
      const descriptor = openSync(path, flags, mode)
      if (flags === directFlags) direct.add(descriptor)
      return descriptor
    }
    fs.readSync = ((...args: Parameters<typeof readSync>) => {
      if (refused === 'read' && direct.has(args[0]) && random.chance(1, 3)) throw refusal
      return readSync(...args)
    }) as typeof readSync
    syncBuiltinESMExports()
    const files = contents.map((_, index) => new DeviceDisk(directory).openNow(`${index}`))
    for (let reads = 0; reads < 100; reads++) {
      const index = random.below(files.length)
      const at = random.chance(1, 3) ? 0 : random.below(contents[index]!.length + 10)
      const buffer = Buffer.alloc(3 + [0, 1, 4096, 65_536, 1_400_000][random.below(5)]!)
      const count = files[index]!.readNow(buffer, 3, buffer.length, at)
      const expected = contents[index]!.subarray(at, at + buffer.length - 3)
      assert.ok(expected.equals(buffer.subarray(3, 3 + count)), `${refused}: file ${index} at ${at}`)
    }
    for (const file of files) file.close()
  }
})
