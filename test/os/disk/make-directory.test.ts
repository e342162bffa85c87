import assert from 'node:assert/strict'
import { existsSync, statSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { makeDirectories } from '../../../src/os/disk/make-directory.ts'
import { lacksFile } from '../../support/facilities.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

test('makeDirectories() creates missing directories and keeps existing ones', (t) => {
  const root = temporaryDirectory(t)
  const deep = join(root, 'a', 'b', 'c')
  makeDirectories(deep, 0o700)
  makeDirectories(deep, 0o700)
  assert.equal(statSync(deep).mode & 0o777, 0o700)
  symlinkSync(deep, join(root, 'link'))
  makeDirectories(join(root, 'link', 'd'), 0o700)
  assert.ok(existsSync(join(deep, 'd')))
  writeFileSync(join(root, 'file'), '')
  assert.throws(() => makeDirectories(join(root, 'file'), 0o700), { code: 'EEXIST' })
  assert.throws(() => makeDirectories(join(root, 'file', 'below'), 0o700), { code: /EEXIST|ENOTDIR/ })
  symlinkSync(join(root, 'nowhere'), join(root, 'dangling'))
  assert.throws(() => makeDirectories(join(root, 'dangling'), 0o700), { code: 'EEXIST' })
})

test('makeDirectories() fails where the file system allows no directories', { skip: lacksFile('/proc/self') }, () => {
  assert.throws(() => makeDirectories('/proc/sunwise/below', 0o700), { code: /ENOENT|EACCES|EPERM/ })
})
