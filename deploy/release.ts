/**
 * Prepares a release: `npm run release -- VERSION`. Sets the version, dates the changelog, packs
 * the tarball, and tests it in an empty directory. It commits nothing and publishes nothing. If a
 * step fails, it restores all files.
 */
import { execFileSync, spawnSync } from 'node:child_process'
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { resolve } from 'node:path'

const unreleasedHeading = '## Unreleased'
const versionPattern = /^((?:0|[1-9]\d*)(?:\.(?:0|[1-9]\d*)){2})(-[0-9A-Za-z.-]+)?$/
/** The files that may name the version, apart from those that `npm version` changes. */
const versionedFiles = ['README.md', '{docs,examples}/**/*.md', 'deploy/Dockerfile', 'deploy/**/*.yaml']

const textOf = (path: string): string => readFileSync(path, 'utf8')
const succeeds = (command: string, ...words: string[]): boolean => spawnSync(command, words).status === 0

/** Returns whether `version` comes after `released`, by the order of semantic versions. */
function isAfter(version: string, released: string): boolean {
  const [, numbers, suffix] = versionPattern.exec(version)!
  const [, releasedNumbers, releasedSuffix] = versionPattern.exec(released)!
  const { compare } = new Intl.Collator('en', { numeric: true })
  if (numbers !== releasedNumbers) return compare(numbers!, releasedNumbers!) > 0
  return releasedSuffix !== undefined && (suffix === undefined || compare(suffix, releasedSuffix) > 0)
}

/** Returns why the release cannot start, or undefined if it can. */
function problemOf(version: string): string | undefined {
  if (!versionPattern.test(version)) return 'give a version such as 1.2.3 or 1.2.3-rc.1: npm run release -- VERSION'
  const changelog = textOf('CHANGELOG.md')
  const released = /^## (\d\S+)/m.exec(changelog)?.[1]
  if (released !== undefined && !isAfter(version, released)) return `${released} is released. Give a later version`
  const [, newest = ''] = changelog.split(/^(?=## )/m)
  if (!newest.startsWith(`${unreleasedHeading}\n`) || !/^- /m.test(newest))
    return `CHANGELOG.md lists no changes. Add them below a first heading "${unreleasedHeading}"`
  if (execFileSync('git', ['status', '--porcelain']).length > 0) return 'some changes are not committed. Commit them'
  // The build includes code of installed packages, and test/compat has the checkers of the tarball.
  if (!succeeds('npm', 'ls') || !succeeds('npm', 'ls', '--prefix', 'test/compat'))
    return 'packages are missing or out of date. Run "npm ci" and "npm run install:compat"'
  return undefined
}

function run(command: string, words: readonly string[], env: Record<string, string> = {}): void {
  execFileSync(command, words, { stdio: 'inherit', env: { ...process.env, ...env } })
}

function setVersion(version: string): void {
  const old: string = JSON.parse(textOf('package.json')).version
  run('npm', ['version', version, '--silent', '--no-git-tag-version', '--allow-same-version'])
  // Tarballs, images, the program's output and the Helm chart. Other software may have the same number.
  const mention = new RegExp(`(?<=sunwise[-: ]|^version: |^appVersion: )${old.replaceAll('.', '\\.')}(?!\\d)`, 'gm')
  for (const path of globSync(versionedFiles, { exclude: ['**/node_modules'] })) {
    const text = textOf(path)
    if (text.search(mention) >= 0) writeFileSync(path, text.replace(mention, version))
  }
  const heading = `## ${version} (${new Date().toISOString().slice(0, 10)})`
  writeFileSync('CHANGELOG.md', textOf('CHANGELOG.md').replace(`\n${unreleasedHeading}\n`, `\n${heading}\n`))
}

function fail(message: string): never {
  console.error(`Cannot prepare the release: ${message}`)
  process.exit(1)
}

const version = process.argv.slice(2).join(' ')
const problem = problemOf(version)
if (problem !== undefined) fail(problem)

const tarball = `sunwise-${version}.tgz`
// Ctrl-C ends only the running step, so that the files are restored.
process.on('SIGINT', () => {})
try {
  setVersion(version)
  run('npm', ['pack', '--silent'])
  run('npm', ['run', '-s', 'test:all', '--', 'test/package/package.test.ts'], { RELEASE_TARBALL: resolve(tarball) })
} catch (error) {
  rmSync(tarball, { force: true })
  run('git', ['restore', '.'])
  fail(`${(error as Error).message}. All files are restored`)
}

console.log(`
${tarball} is tested. Nothing is committed or published. Review "git diff", and then run:

  git commit -am "release: ${version}"
  git tag v${version}
  npm publish ./${tarball}${version.includes('-') ? ' --tag next' : ''}
  node test/frozen-formats/freeze.ts && git commit -am "release: freeze the formats of ${version}"
  git push origin HEAD v${version}`)
