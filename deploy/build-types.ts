/**
 * Builds the types of the package, and its entries for `require`.
 *
 * The declarations in `types/` count as CommonJS, because both module systems can import those. So
 * `import` and `require` share one set of types, as they share one copy of the code.
 */
import { execFileSync } from 'node:child_process'
import { globSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { basename, dirname, join } from 'node:path'
import { libraryEntries } from './build-code.ts'

const root = join(import.meta.dirname, '..')

/** Removes the declarations that the entries do not import, directly or indirectly. */
function removeUnused(types: string): void {
  const used = new Set(Object.values(libraryEntries).map((source) => join(types, `${source}.d.ts`)))
  for (const file of used) {
    for (const [, path] of readFileSync(file, 'utf8').matchAll(/(?:from |import ?\(?)['"](\.[^'"]+)\.ts['"]/g))
      used.add(join(dirname(file), `${path}.d.ts`))
  }
  for (const file of globSync('**/*.d.ts', { cwd: types })) if (!used.has(join(types, file))) rmSync(join(types, file))
}

export function buildTypes(outdir: string): void {
  const types = join(outdir, 'types')
  const compiler = join(dirname(createRequire(import.meta.url).resolve('typescript/package.json')), 'bin', 'tsc')
  // `npm run check` finds type errors. Here they would stop an install or `npm start`.
  const flags = ['-p', join(root, 'tsconfig.build.json'), '--noCheck', '--outDir', types]
  execFileSync(process.execPath, [compiler, ...flags], { stdio: 'inherit' })
  removeUnused(types)
  writeFileSync(join(types, 'package.json'), '{ "type": "commonjs" }\n')
  for (const source of Object.values(libraryEntries)) {
    const name = basename(source)
    for (const extension of ['d.ts', 'd.cts'])
      writeFileSync(join(outdir, `${name}.${extension}`), `export * from './types/${source}.js'\n`)
    writeFileSync(join(outdir, `${name}.cjs`), `module.exports = require('./${name}.js')\n`)
  }
}
