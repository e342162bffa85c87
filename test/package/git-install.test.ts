/**
 * Installs the package from a git URL, with the commands of the tutorial. The repository is a
 * temporary one with the files of the working tree. Needs the registry or npm's cache.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { delimiter, dirname, join } from 'node:path'
import { test } from 'node:test'
import { lazy } from '../support/lazy.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import { type ProcessExit, TestProcess } from '../support/test-process.ts'
import { within } from '../support/wait.ts'
import { nodeOf, oldest } from './node-versions.ts'

const root = join(import.meta.dirname, '..', '..')
const folder = temporaryDirectory()
const repository = join(folder, 'repository')
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8')) as { version: string }
const limitMs = 600_000

function git(cwd: string, ...words: string[]): string {
  const identity = ['-c', 'user.name=Test', '-c', 'user.email=test@example.org', '-c', 'commit.gpgsign=false']
  return execFileSync('git', [...identity, ...words], { cwd, encoding: 'utf8' }).trim()
}

/** Creates the repository, and returns the version that a build of it shows. */
const commitSources = lazy(async () => {
  const files = readdirSync(root, { withFileTypes: true }).filter((entry) => entry.isFile() && entry.name !== '.git')
  for (const name of ['src', 'deploy', ...files.map((file) => file.name)])
    cpSync(join(root, name), join(repository, name), { recursive: true })
  git(repository, 'init', '-q')
  git(repository, 'add', '.')
  git(repository, 'commit', '-qm', 'start')
  return `sunwise ${version}+${git(repository, 'rev-parse', 'HEAD').slice(0, 8)} `
})

/** Returns the environment of a user who has this Node, and none of the project's tools. */
function environmentWith(node: string): NodeJS.ProcessEnv {
  const system = process.env['PATH']!.split(delimiter).filter((path) => !path.startsWith(join(root, 'node_modules')))
  return {
    PATH: [dirname(node), ...system].join(delimiter),
    url: `git+file://${repository}`,
    npm_config_prefer_offline: 'true',
    npm_config_prefix: join(folder, 'global'),
    npm_config_allow_git: 'root',
    // `npm run -s` passes its level on, which would hide the errors of an install.
    npm_config_loglevel: 'notice',
  }
}

async function shell(command: string, cwd: string, node: string): Promise<ProcessExit> {
  await using running = new TestProcess(['sh', '-c', command], { cwd, env: environmentWith(node) })
  return await running.end(limitMs)
}

async function outputOf(command: string, cwd: string, node: string): Promise<string> {
  const { code, stdout, stderr } = await shell(command, cwd, node)
  assert.equal(code, 0, `${command}: ${stdout}${stderr}`)
  return stdout
}

/** Returns the line of the tutorial that starts in this way. */
function documented(start: string): string {
  const lines = readFileSync(join(root, 'docs', 'tutorials', 'getting-started.md'), 'utf8').split('\n')
  return lines.find((line) => line.startsWith(start)) ?? assert.fail(`The tutorial lacks "${start}"`)
}

test('Git: an application gets the library, the client, the types and the program (slow)', {
  timeout: limitMs,
}, async () => {
  const build = await commitSources()
  const app = join(folder, 'app')
  mkdirSync(app)
  writeFileSync(join(app, 'package.json'), '{"private":true,"type":"module"}')
  writeFileSync(
    join(app, 'main.ts'),
    `import { open } from 'sunwise'
    import { connect } from 'sunwise/client'
    await using embedded = await open({ temporary: true, shards: 1 })
    await using client = connect({ endpoints: [process.argv[2]!] })
    for (const store of [embedded, client]) {
      await store.put('greeting', 'hello', { timeoutMs: 60_000 })
      console.log((await store.get('greeting', { timeoutMs: 60_000 }))?.text())
    }`,
  )
  await outputOf('NODE_ENV=production npm install --omit=dev $url', app, await nodeOf(oldest))

  for (const node of [await nodeOf(oldest), process.execPath]) {
    assert.ok((await outputOf('npx --no-install sunwise version', app, node)).startsWith(build))
    const flags = ['--nodes', '1', '--shards', '1', '--http', '127.0.0.1:0', '--redis', '127.0.0.1:0']
    const program = join(app, 'node_modules', '.bin', 'sunwise')
    await using dev = new TestProcess([program, 'dev', ...flags], { cwd: app, env: environmentWith(node) })
    const ready = await within('the installed server is ready', dev.nextLine(), dev.waiting())
    const [, http] = /http=(\S+)/.exec(ready ?? '') ?? assert.fail(dev.stderr)
    assert.equal(await outputOf(`node main.ts ${http}`, app, node), 'hello\nhello\n')
    assert.equal((await dev.stop()).code, 0, dev.stderr)
  }

  const tools = join(root, 'node_modules')
  const options = `--noEmit --strict --module nodenext --target esnext --types node --typeRoots "${tools}/@types"`
  await outputOf(`"${tools}/.bin/tsc" ${options} main.ts`, app, process.execPath)
})

test('Git: a global install works, and names the flag that npm needs (nightly)', { timeout: limitMs }, async () => {
  const build = await commitSources()
  const refused = await shell('npm install -g $url', folder, process.execPath)
  assert.notEqual(refused.code, 0)
  assert.match(refused.stderr, /Run: npm install -g --install-links URL/)
  await outputOf(documented('npm install -g '), folder, process.execPath)
  assert.ok((await outputOf('global/bin/sunwise version', folder, process.execPath)).startsWith(build))
})

test('Git: a clone without development dependencies gets a build (nightly)', { timeout: limitMs }, async () => {
  const build = await commitSources()
  const clone = join(folder, 'clone')
  git(folder, 'clone', '-q', repository, clone)
  await outputOf('npm ci --omit=dev', clone, process.execPath)
  assert.ok((await outputOf('dist/main.js version', clone, process.execPath)).startsWith(build))
  assert.deepEqual([existsSync(join(clone, 'node_modules', 'esbuild')), git(clone, 'status', '-s')], [false, ''])
})
