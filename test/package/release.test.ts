/**
 * Tests `npm run release` in a repository with the files that name the version. Its build does
 * nothing, and its tests only report their arguments: test/package/package.test.ts covers the real
 * ones.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { projectFiles } from '../support/sources.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { runProcess } from '../support/test-process.ts'

const root = join(import.meta.dirname, '..', '..')
const { version: current } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string }
const changelog = '# Changelog\n\n## Unreleased\n\n- A change.\n\n## 9.0.0 (2020-01-01)\n\n- An older change.\n'

function createRepository(files: Readonly<Record<string, string>> = {}) {
  const cwd = temporaryDirectory()
  for (const path of ['README.md', '.gitignore', 'deploy', ...projectFiles('docs/**/*.md')])
    cpSync(join(root, path), join(cwd, path), { recursive: true })
  mkdirSync(join(cwd, 'test', 'compat'), { recursive: true })
  const manifest = { name: 'sunwise', version: current, files: [], scripts: { 'test:all': 'sh test/all.sh' } }
  const all = {
    'package.json': JSON.stringify(manifest),
    'package-lock.json': JSON.stringify({ version: current, lockfileVersion: 3, packages: {} }),
    'CHANGELOG.md': changelog,
    'test/compat/package.json': '{}',
    'test/all.sh': 'echo "$1 tests $RELEASE_TARBALL"',
    ...files,
  }
  for (const [path, text] of Object.entries(all)) writeFileSync(join(cwd, path), text)
  const identity = ['-c', 'user.name=Test', '-c', 'user.email=test@example.org', '-c', 'commit.gpgsign=false']
  const git = (...words: string[]): string => execFileSync('git', [...identity, ...words], { cwd, encoding: 'utf8' })
  git('init', '-q')
  git('add', '.')
  git('commit', '-qm', 'start')
  const release = (...words: string[]) => runProcess([process.execPath, 'deploy/release.ts', ...words], { cwd })
  return { cwd, git, release }
}

test('A release sets the version everywhere, packs, tests the tarball, and commits nothing (nightly)', async () => {
  const { cwd, git, release } = createRepository()
  const { code, stdout, stderr } = await release('10.0.0-rc.1')
  assert.equal(code, 0, stderr)
  const tarball = join(cwd, 'sunwise-10.0.0-rc.1.tgz')
  assert.ok(stdout.includes(`test/package/package.test.ts tests ${tarball}\n`), stdout)
  assert.match(stdout, /npm publish \.\/sunwise-10\.0\.0-rc\.1\.tgz --tag next/)
  const packed = (name: string) => execFileSync('tar', ['-xzOf', tarball, `package/${name}`], { encoding: 'utf8' })
  assert.equal(JSON.parse(packed('package.json')).version, '10.0.0-rc.1')
  assert.match(
    readFileSync(join(cwd, 'CHANGELOG.md'), 'utf8'),
    /^# Changelog\n\n## 10\.0\.0-rc\.1 \(\d{4}-\d\d-\d\d\)\n/,
  )
  const mentions = git('grep', '-hiE', 'sunwise|version', '--', ':!*.ts').split('\n')
  assert.ok(mentions.includes('appVersion: 10.0.0-rc.1'))
  const old = new RegExp(`(?<![\\d.])${RegExp.escape(current)}\\b`)
  assert.deepEqual(
    mentions.filter((line) => old.test(line)),
    [],
  )
  assert.deepEqual([git('rev-list', '--count', '--all'), git('tag')], ['1\n', ''])
})

test('A release whose tarball fails its test leaves no change and no tarball (nightly)', async () => {
  const { cwd, git, release } = createRepository({ 'test/all.sh': 'exit 1' })
  const { code, stderr } = await release('9.0.1')
  assert.equal(code, 1)
  assert.match(stderr, /test\/package\/package\.test\.ts\. All files are restored/)
  assert.deepEqual([git('status', '--porcelain'), existsSync(join(cwd, 'sunwise-9.0.1.tgz'))], ['', false])
})

test('A release refuses a bad version, an empty changelog, uncommitted changes and missing tools (nightly)', async () => {
  const { cwd, git, release } = createRepository({ 'test/compat/package.json': '{"dependencies":{"publint":"1"}}' })
  const refuses = async (words: string[], why: RegExp): Promise<void> => {
    const before = git('diff')
    const { code, stderr } = await release(...words)
    assert.match(stderr, why)
    assert.deepEqual([code, git('diff')], [1, before])
  }
  for (const words of [[], ['v10.0.0'], ['10.0.0', '--publish']]) await refuses(words, /give a version such as/)
  for (const version of ['9.0.0', '9.0.0-rc.1', '8.10.0']) await refuses([version], /9\.0\.0 is released/)
  await refuses(['9.0.1'], /npm run install:compat/)
  writeFileSync(join(cwd, 'README.md'), 'An edit')
  await refuses(['9.0.1'], /not committed/)
  writeFileSync(join(cwd, 'CHANGELOG.md'), changelog.replace('- A change.\n', ''))
  await refuses(['9.0.1'], /lists no changes/)
})
