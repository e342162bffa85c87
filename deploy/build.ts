/**
 * Builds `dist/`: the program, the library with the client, and each worker thread as a few
 * files, so that a process starts sooner. All are in one folder, because a thread is loaded from
 * beside the file that starts it. Types have one file per source file. The web console is in
 * `dist/console/`.
 *
 * With `--program` it builds only what the program needs, and only if the sources have changed.
 * `--outdir=DIR` replaces `dist/`. DIR must be inside the package, and its content is deleted.
 */
import { spawnSync } from 'node:child_process'
import { chmodSync, existsSync, globSync, mkdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { dirname, join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { consoleFiles } from '../src/server/http/console-files.ts'
import { buildConsoleFile } from './build-console.ts'

const root = join(import.meta.dirname, '..')
const { values: flags } = parseArgs({ options: { program: { type: 'boolean' }, outdir: { type: 'string' } } })
const dist = resolve(root, flags.outdir ?? 'dist')
/** Each group is built by itself. Code that groups share is in `dist/` more than once: splitting it makes many small files. */
const programGroups = [['main'], ['node/shard-worker'], ['threads/job-worker'], ['server/redis/scripts/script-worker']]
const adapters = ['keyv', 'lock', 'next', 'rate-limit', 'session', 'unstorage'].map((name) => `adapters/${name}`)
// The entries of the first group share one class of errors.
const libraryGroups = [['index', 'client/connect', ...adapters], ['embedded/embedded-node']]
const isProgramOnly = flags.program === true
const program = join(dist, 'main.js')

function isUpToDate(): boolean {
  if (!existsSync(program)) return false
  const builtMs = statSync(program).mtimeMs
  const sources = globSync(['src/**/*.*', 'package.json', 'deploy/build*.ts'], { cwd: root })
  return sources.every((file) => statSync(join(root, file)).mtimeMs < builtMs)
}

if (isProgramOnly && isUpToDate()) process.exit()
const { build } = await import('esbuild')

rmSync(dist, { recursive: true, force: true })
if (!isProgramOnly) {
  const compiler = join(dirname(createRequire(import.meta.url).resolve('typescript/package.json')), 'bin', 'tsc')
  const { status } = spawnSync(process.execPath, [compiler, '-p', join(root, 'tsconfig.build.json')], {
    stdio: 'inherit',
  })
  if (status !== 0) process.exit(status ?? 1)
}

const builds = [...programGroups, ...(isProgramOnly ? [] : libraryGroups)].map((entries) =>
  build({
    absWorkingDir: root,
    entryPoints: entries.map((name) => `src/${name}.ts`),
    entryNames: '[name]',
    outdir: dist,
    bundle: true,
    splitting: true,
    format: 'esm',
    platform: 'node',
    // An unsupported Node must be able to parse the entry points, to reach src/os/node-version.ts.
    target: 'node18',
    packages: 'external',
    logLevel: 'warning',
  }),
)
await Promise.all(builds)

mkdirSync(join(dist, 'console'))
for (const name of Object.keys(consoleFiles)) writeFileSync(join(dist, 'console', name), await buildConsoleFile(name))

writeFileSync(program, `#!/usr/bin/env node\n${readFileSync(program, 'utf8')}`)
chmodSync(program, 0o755)
