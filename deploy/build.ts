/**
 * Builds `dist/`: the code (build-code.ts), the types (build-types.ts), the web console
 * (build-console.ts), and the lists of included packages (bundled-packages.ts).
 *
 * With `--program` it builds only what the program needs, and only if the sources have changed.
 * `--no-types` leaves out the types and the entries for `require`. The types take most of the time.
 * `--outdir=DIR` replaces `dist/`. DIR must be inside the package, and its content is deleted.
 */
import { chmodSync, existsSync, globSync, mkdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { consoleFiles } from '../src/server/http/routes/console-files.ts'
import { buildLibrary, buildThreads } from './build-code.ts'
import { buildConsoleFile } from './build-console.ts'
import { buildTypes } from './build-types.ts'
import { bundledPackages, licensesOf, sbomOf } from './bundled-packages.ts'

const root = join(import.meta.dirname, '..')
const { values: flags } = parseArgs({
  options: { program: { type: 'boolean' }, 'no-types': { type: 'boolean' }, outdir: { type: 'string' } },
})
const dist = resolve(root, flags.outdir ?? 'dist')
const programThreads = ['main', 'node/shard-main', 'threads/job-worker', 'server/redis/scripts/script-worker']
const isProgramOnly = flags.program === true
const program = join(dist, 'main.js')

function isUpToDate(): boolean {
  if (!existsSync(program)) return false
  const builtMs = statSync(program).mtimeMs
  const sources = globSync(['src/**/*.*', 'package.json', 'deploy/*.ts'], { cwd: root })
  return sources.every((file) => statSync(join(root, file)).mtimeMs < builtMs)
}

if (isProgramOnly && isUpToDate()) process.exit()

rmSync(dist, { recursive: true, force: true })
if (!isProgramOnly && !flags['no-types']) buildTypes(dist)
const builds = await Promise.all([
  buildThreads(dist, programThreads),
  ...(isProgramOnly ? [] : [buildLibrary(dist), buildThreads(dist, ['node/embedded/embedded-node'])]),
])

mkdirSync(join(dist, 'console'))
for (const name of Object.keys(consoleFiles)) {
  const { contents, metafile } = await buildConsoleFile(name)
  writeFileSync(join(dist, 'console', name), contents)
  if (metafile !== undefined) builds.push(metafile)
}

const packages = bundledPackages(builds.flat())
writeFileSync(join(dist, 'THIRD-PARTY-LICENSES.txt'), licensesOf(packages))
writeFileSync(join(dist, 'sbom.cdx.json'), sbomOf(packages))
chmodSync(program, 0o755)
