/**
 * The suite measures the built package, because that is what users run, and V8 optimizes it
 * differently from the sources. Each run makes its own build, which therefore cannot be stale. It
 * leaves `dist/` alone, because a running `npm start` may be using it.
 */
import { execFile } from 'node:child_process'
import { cpSync, symlinkSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { promisify } from 'node:util'
import type * as Client from '../../src/client/connect.ts'
import type * as Library from '../../src/index.ts'
import { withDataDirectory } from './data-directory.ts'
import { root } from './machine.ts'

/** The environment variable with the folder of the measured build. Child processes inherit it. */
export const buildVariable = 'BENCH_BUILD'

/** Builds a checkout without writing to it, and calls `use` with the folder of the build. */
export function withBuildOf<Result>(checkout: string, use: (build: string) => Promise<Result>): Promise<Result> {
  return withDataDirectory(async (directory) => {
    // The dependencies are above the package, because the program writes its compile cache within it.
    const build = join(directory, 'sunwise', 'dist')
    cpSync(resolve(checkout, 'package.json'), join(directory, 'sunwise', 'package.json'))
    symlinkSync(resolve(checkout, 'node_modules'), join(directory, 'node_modules'))
    // Another checkout may be too old to know this flag.
    const flags = resolve(checkout) === root ? ['--no-types'] : []
    await promisify(execFile)(process.execPath, [
      resolve(checkout, 'deploy', 'build.ts'),
      `--outdir=${build}`,
      ...flags,
    ])
    return use(build)
  })
}

/** Makes the systems that `use` starts run the build in this folder. */
export function withBuild<Result>(build: string, use: () => Promise<Result>): Promise<Result> {
  process.env[buildVariable] = build
  return use().finally(() => delete process.env[buildVariable])
}

/** Builds this checkout. The systems that `use` starts run that build. */
export function withOwnBuild<Result>(use: () => Promise<Result>): Promise<Result> {
  return withBuildOf(root, (build) => withBuild(build, use))
}

/** Returns the path of a file of the measured build, such as `main.js`. */
export function builtFile(name: string): string {
  const build = process.env[buildVariable]
  if (build === undefined) throw new Error(`There is no build with ${name}. Start the system within withOwnBuild()`)
  return join(build, name)
}

const require = createRequire(import.meta.url)

/** `open` of the built `sunwise`. */
export const open: typeof Library.open = (options) => require(builtFile('index.js')).open(options)

/** `connect` of the built `sunwise/client`. */
export const connect: typeof Client.connect = (options) => require(builtFile('connect.js')).connect(options)
