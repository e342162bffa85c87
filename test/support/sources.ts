/** Finds the files of the project, and makes the programs of pages and examples use them. */
import { existsSync, globSync, readFileSync, symlinkSync } from 'node:fs'
import { basename, join } from 'node:path'
import { libraryEntries } from '../../deploy/build-code.ts'

const root = join(import.meta.dirname, '..', '..')
const compatPackages = join(root, 'test', 'compat', 'node_modules')
const manifestOf = (folder: string) => JSON.parse(readFileSync(join(root, folder, 'package.json'), 'utf8'))

/** The option `skip` of a test that needs the packages of test/compat. */
export const compatSkip = !existsSync(compatPackages) && 'test/compat has no packages: run npm run install:compat'

/** Returns the matching paths, relative to the root and sorted. Leaves out installed packages. */
export function projectFiles(pattern: string): string[] {
  return globSync(pattern, { cwd: root, exclude: (path) => basename(path) === 'node_modules' }).sort()
}

export function needsCompatPackages(program: string): boolean {
  const imported = [...program.matchAll(/ from '([^']+)'/g)].map(([, name]) => name!)
  return imported.some((name) => Object.hasOwn(manifestOf('test/compat').devDependencies, name))
}

/** Lets the programs in `folder` import the packages of test/compat. */
export function linkCompatPackages(folder: string): void {
  if (!compatSkip) symlinkSync(compatPackages, join(folder, 'node_modules'))
}

/** Makes a program import these sources, and use `endpoints` instead of those of `npm start`. */
export function withSources(program: string, endpoints: readonly string[]): string {
  return program
    .replaceAll(/\[('http:\/\/127\.0\.0\.1:707\d'(, )?)+\]/g, JSON.stringify(endpoints))
    .replaceAll(/from '(sunwise(?:\/[\w-]+)?)'/g, (_, name) => `from '${join(root, 'src', libraryEntries[name]!)}.ts'`)
}
