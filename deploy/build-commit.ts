/** Finds the commit that a build shows, so that operators can tell two builds of one version apart. */
import { spawnSync } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'

const digits = 8

/**
 * Returns the start of `BUILD_COMMIT`, or else of the checkout's commit, with ".dirty" if `src/`
 * differs from it. Returns an empty text without both.
 */
export function buildCommit(root: string, given = process.env['BUILD_COMMIT']): string {
  if (given) return given.slice(0, digits)
  // Git would otherwise find the repository of a parent folder.
  if (!existsSync(join(root, '.git'))) return ''
  const git = (...words: string[]): string =>
    spawnSync('git', ['--no-optional-locks', ...words], { cwd: root, encoding: 'utf8' }).stdout ?? ''
  const commit = git('rev-parse', '--verify', 'HEAD').slice(0, digits)
  return commit !== '' && git('status', '--porcelain', 'src') !== '' ? `${commit}.dirty` : commit
}
