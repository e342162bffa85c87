/**
 * Pins the current commit as the previous release, and freezes its formats:
 *
 *   node test/frozen-formats/freeze.ts
 *
 * It refuses if a frozen format has changed, so it cannot make the test of these formats pass.
 */
import { execFileSync } from 'node:child_process'
import { existsSync, writeFileSync } from 'node:fs'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'
import { fingerprints } from './fingerprints.ts'
import { incompatibility, previousRelease, type Release, releasePath } from './previous-release.ts'

const git = (...words: string[]): string =>
  execFileSync('git', words, { cwd: import.meta.dirname, encoding: 'utf8' }).trim()

function fail(message: string): never {
  console.error(message)
  process.exit(1)
}

const current = await fingerprints()
const problem = existsSync(releasePath) ? incompatibility(previousRelease(), current) : undefined
if (problem !== undefined) fail(problem)
if (git('status', '--porcelain', ':/src') !== '') fail('Cannot pin this commit: src/ differs from it. Commit first')

const release: Release = {
  commit: git('rev-parse', 'HEAD'),
  clusterVersion: supportedVersions.newest,
  fingerprints: current,
}
writeFileSync(releasePath, `${JSON.stringify(release, undefined, 2)}\n`)
console.log(`Pinned ${release.commit} with cluster version ${release.clusterVersion}. Commit ${releasePath}`)
