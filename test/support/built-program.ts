import { execFileSync } from 'node:child_process'
import { cpSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { temporaryDirectory } from './temporary-directory.ts'

let program: string | undefined

/**
 * Returns the program as users run it, built in a temporary directory. Tests of resident memory need it:
 * from the sources, each thread also holds a TypeScript compiler.
 */
export function builtProgram(): string {
  if (program !== undefined) return program
  const project = join(import.meta.dirname, '..', '..')
  const copy = temporaryDirectory()
  for (const name of ['src', 'deploy', 'package.json', 'tsconfig.json'])
    cpSync(join(project, name), join(copy, name), { recursive: true })
  symlinkSync(join(project, 'node_modules'), join(copy, 'node_modules'))
  execFileSync(process.execPath, [join(copy, 'deploy', 'build.ts'), '--program'])
  program = join(copy, 'dist', 'main.js')
  return program
}
