/** The commit that a test run used, for docs/evidence/. Read it before the run, because files may change meanwhile. */
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'

export type SourceUnderTest = {
  readonly commit: string
  /** Whether a tracked file differs from the commit. Ignores docs/evidence/, which test runs write. */
  readonly isModified: boolean
}

export function sourceUnderTest(directory = join(import.meta.dirname, '../..')): SourceUnderTest {
  const git = (...words: readonly string[]): string =>
    execFileSync('git', words, { cwd: directory, encoding: 'utf8' }).trim()
  const changes = git('status', '--porcelain', '--untracked-files=no', '--', '.', ':(exclude)docs/evidence')
  return { commit: git('rev-parse', 'HEAD'), isModified: changes !== '' }
}
