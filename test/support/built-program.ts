/**
 * A build of the sources for tests. A thread that starts from the sources loads hundreds of
 * modules, which takes longer than most tests. So the runner builds once, and its tests start their
 * servers and the threads of their stores from that build. A test file that runs alone uses the
 * sources.
 */
import { execFileSync } from 'node:child_process'
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import { basename, join } from 'node:path'
import threads from 'node:worker_threads'
import { buildCommit } from '../../deploy/build-commit.ts'
import { applyPatch, type Patch } from '../bugs/patch.ts'
import { temporaryDirectory } from './temporary-directory.ts'

/** The `dist/` folder of the runner's build, if this process runs under the runner. */
export const sharedBuild: string | undefined = process.env['SUNWISE_TEST_BUILD']

const project = join(import.meta.dirname, '..', '..')
let built = sharedBuild

/** Returns the `dist/` folder of a build. Unless the runner has one, builds in a temporary directory. */
export function buildOnce(): string {
  built ??= buildWith([])
  return built
}

/** Builds the sources with these changes in a temporary directory, and returns its `dist/` folder. */
export function buildWith(patches: readonly Patch[]): string {
  return buildIn(copyWith(patches), patches.length === 0 ? buildCommit(project) : '')
}

/** Copies what a build needs, and `folders`, to a temporary directory. Applies the changes there. */
export function copyWith(patches: readonly Patch[], folders: readonly string[] = []): string {
  const copy = temporaryDirectory()
  for (const name of ['src', 'deploy', 'package.json', 'tsconfig.json', ...folders])
    cpSync(join(project, name), join(copy, name), {
      recursive: true,
      filter: (path) => basename(path) !== 'node_modules',
    })
  for (const patch of patches) {
    const path = join(copy, patch.file)
    writeFileSync(path, applyPatch(readFileSync(path, 'utf8'), patch))
  }
  symlinkSync(join(project, 'node_modules'), join(copy, 'node_modules'))
  return copy
}

/** Builds a copy of the project that has its packages, and returns its `dist/` folder. */
export function buildIn(copy: string, commit: string): string {
  const env = { ...process.env, BUILD_COMMIT: commit }
  execFileSync(process.execPath, [join(copy, 'deploy', 'build.ts'), '--no-types'], { env })
  return join(copy, 'dist')
}

/**
 * Returns the program as users run it. Tests of resident memory always need it: from the sources,
 * each thread also holds a TypeScript compiler.
 */
export const builtProgram = (): string => join(buildOnce(), 'main.js')

/** Makes the stores and servers of this thread start their threads from a build. */
export function startThreadsFrom(build: string): void {
  threads.Worker = class extends threads.Worker {
    constructor(file: string | URL, options?: threads.WorkerOptions) {
      const isOfStore = /\/src\/[\w/]+\/(shard-main|embedded-node)\.ts$/.test(String(file))
      super(isOfStore ? join(build, `${basename(String(file), '.ts')}.js`) : file, options)
    }
  }
  syncBuiltinESMExports()
}
