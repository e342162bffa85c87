/**
 * Builds `dist/`: the code (build-code.ts), the types (build-types.ts), the web console
 * (build-console.ts), and the lists of included packages (bundled-packages.ts).
 *
 * `--no-types` leaves out the types and the entries for `require`.
 * `--outdir=DIR` replaces `dist/`. DIR must be inside the package, and its content is deleted.
 */
import { chmodSync, mkdirSync, rmSync, writeFileSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { consoleFiles } from '../src/server/http/routes/console-files.ts'
import { buildLibrary, buildThreads } from './build-code.ts'
import { buildConsoleFile } from './build-console.ts'
import { buildTypes } from './build-types.ts'
import { bundledPackages, licensesOf, sbomOf } from './bundled-packages.ts'

const root = join(import.meta.dirname, '..')
const { values: flags } = parseArgs({
  options: { 'no-types': { type: 'boolean' }, outdir: { type: 'string' } },
})
const dist = resolve(root, flags.outdir ?? 'dist')
const threads = [
  'main',
  'node/shard-main',
  'node/embedded/embedded-node',
  'threads/job-worker',
  'server/redis/scripts/script-main',
]

rmSync(dist, { recursive: true, force: true })
if (!flags['no-types']) buildTypes(dist)
const builds = await Promise.all([buildThreads(dist, threads), buildLibrary(dist)])

mkdirSync(join(dist, 'console'))
for (const name of Object.keys(consoleFiles)) {
  const { contents, metafile } = await buildConsoleFile(name)
  writeFileSync(join(dist, 'console', name), contents)
  if (metafile !== undefined) builds.push(metafile)
}

const packages = bundledPackages(builds.flat())
writeFileSync(join(dist, 'THIRD-PARTY-LICENSES.txt'), licensesOf(packages))
chmodSync(join(dist, 'main.js'), 0o755)
// Last, because prepare.js takes this file as the sign of a finished build.
writeFileSync(join(dist, 'sbom.cdx.json'), sbomOf(packages))
