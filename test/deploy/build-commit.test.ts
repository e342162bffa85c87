import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { buildCommit } from '../../deploy/build-commit.ts'
import { lacksProgram } from '../support/facilities.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('buildCommit() returns the given commit, that of the checkout, or none', { skip: lacksProgram('git') }, (t) => {
  const cwd = temporaryDirectory(t)
  const git = (words: string): string => execFileSync('git', words.split(' '), { cwd, encoding: 'utf8' })
  assert.equal(buildCommit(cwd, '0123456789'), '01234567')
  git('init -q')
  git('-c user.name=a -c user.email=a@example.org commit --no-gpg-sign --allow-empty -m first')
  const commit = git('rev-parse HEAD').slice(0, 8)
  assert.equal(buildCommit(cwd, ''), commit)
  mkdirSync(join(cwd, 'src'))
  writeFileSync(join(cwd, 'src/new.ts'), '')
  assert.equal(buildCommit(cwd, ''), `${commit}.dirty`)
  assert.equal(buildCommit(join(cwd, 'src'), ''), '')
})
