/** Measures a call of hot-paths.ts. The package does not export these functions, so they get their own build. */
import { join } from 'node:path'
import { buildThreads } from '../../deploy/build-code.ts'
import type { System } from '../harness/case.ts'
import { nanosPerCall } from '../load/calls.ts'
import { Dataset } from '../load/dataset.ts'
import type * as HotPaths from './hot-paths.ts'

export type HotPath = keyof typeof HotPaths
type Options = HotPaths.HotPathOptions & { readonly path: HotPath; readonly roundMs: number }

export async function built(options: Options): Promise<System> {
  await buildThreads(options.directory, ['../native-free-bench/systems/hot-paths'])
  return systemOf(await import(join(options.directory, 'hot-paths.js')), options)
}

/** Returns a system without `work`: tools/compare.ts would run this checkout's functions on both sides. */
export function systemOf(paths: typeof HotPaths, options: Options): System {
  const isRight = paths[options.path](options)
  const data = new Dataset(options.keys)
  const { run } = nanosPerCall(options.roundMs, () => {
    if (!isRight(data.nextIndex())) throw new Error(`The call of ${options.path} had a wrong result`)
  })
  return { run, close: () => {} }
}
