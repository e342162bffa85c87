import assert from 'node:assert/strict'
import { chownSync, lstatSync, mkdirSync, readdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../../src/index.ts'
import { createCheckpoint } from '../../../src/node/data-directory/checkpoint.ts'
import { checkDirectory } from '../../../src/node/data-directory/directory-check.ts'
import { makeDirectories } from '../../../src/os/disk/make-directory.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const nobody = 65_534
const skip = process.getuid?.() !== 0 && 'only root can create files in the name of another user'

test("What root creates in another user's directories belongs to that user (nightly)", { skip }, async (t) => {
  const home = temporaryDirectory(t)
  const dir = join(home, 'data')
  mkdirSync(dir)
  for (const path of [home, dir]) chownSync(path, nobody, nobody)
  const ofOthers = (): string[] =>
    readdirSync(home, { recursive: true, encoding: 'utf8' }).filter((name) => {
      const stats = lstatSync(join(home, name), { throwIfNoEntry: false })
      return stats !== undefined && (stats.uid !== nobody || stats.gid !== nobody)
    })
  const ignore = (): void => {}

  await using store = await open({ dir, shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' })
  await store.put('key', 'value')
  await store.checkpoint(join(home, 'running'))
  assert.deepEqual(ofOthers(), [], "Files have the directory's owner as soon as they exist")
  for (let key = 0; key < 70; key++) await store.put(`key ${key}`, new Uint8Array(1_000_000), { timeoutMs: 60_000 })
  await store.close()
  rmSync(join(dir, 'catalog', 'lock.mdb'))
  // A mount point often stays with root.
  chownSync(dir, 0, 0)
  await checkDirectory(dir, ignore)
  await createCheckpoint(dir, join(home, 'stopped'))
  await (await open({ dir, shards: 2, memoryBytes: 160 * 2 ** 20 })).close()
  assert.deepEqual(ofOthers(), ['data'])
})

test('A user cannot claim the directories that root creates in a shared place such as /tmp', { skip }, (t) => {
  const shared = temporaryDirectory(t)
  mkdirSync(join(shared, 'catalog'))
  chownSync(join(shared, 'catalog'), nobody, nobody)
  makeDirectories(join(shared, 'backups'), 0o700)
  assert.equal(lstatSync(join(shared, 'backups')).uid, 0)
})
