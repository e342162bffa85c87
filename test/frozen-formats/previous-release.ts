/** The release that this build must work with: its commit, its newest cluster version, and its formats. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { supportedVersions } from '../../src/cluster/cluster-version.ts'

export type Release = {
  readonly commit: string
  readonly clusterVersion: number
  readonly fingerprints: readonly string[]
}

export const releasePath = join(import.meta.dirname, 'previous-release.json')
export const previousRelease = (): Release => JSON.parse(readFileSync(releasePath, 'utf8'))

function onlyIn(some: readonly string[], others: readonly string[]): string[] {
  const withoutLabel = (line: string): string => line.split(' ', 2).join()
  const known = new Set(others.map(withoutLabel))
  return some.filter((line) => !known.has(withoutLabel(line)))
}

/** Returns how these fingerprints break the formats of a release and what to do, or undefined. */
export function incompatibility(release: Release, current: readonly string[]): string | undefined {
  const lost = onlyIn(release.fingerprints, current)
  const added = onlyIn(current, release.fingerprints)
  const needsVersion =
    supportedVersions.newest <= release.clusterVersion && added.some((line) => /^(shape|code) /.test(line))
  if (lost.length === 0 && !needsVersion) return undefined
  return [
    `The formats of cluster version ${release.clusterVersion} are frozen, because the previous release reads and writes them.`,
    ...lost.map((line) => `  changed or removed: ${line}`),
    ...added.map((line) => `  new: ${line}`),
    'Restore each old form with its vectors. Add the new form beside it, and write it only under cluster',
    `version ${release.clusterVersion + 1}. See "Change a format" in CONTRIBUTING.md, also if you have changed no byte.`,
  ].join('\n')
}
