/** The module, arguments and environment of a new worker thread. */
import { compileCacheDirectory } from '../os/compile-cache.ts'

/**
 * Returns options for a new Worker. By default a worker inherits all of Node's arguments. But Node
 * refuses `--input-type` (as in `node --input-type=module -e "..."`) for a worker, which runs a
 * file. Only Node knows which of the other arguments are allowed, so such a worker gets none.
 */
export function workerOptions(): { readonly execArgv?: string[]; readonly env: Record<string, string> } {
  const env = { ...process.env, NODE_COMPILE_CACHE: compileCacheDirectory }
  return process.execArgv.some((argument) => argument.startsWith('--input-type')) ? { execArgv: [], env } : { env }
}

/** Returns the URL of a sibling module: `.ts` in the repository, `.js` in the built package. */
export function moduleUrl(name: string, importer: string): URL {
  return new URL(`./${name}${importer.endsWith('.ts') ? '.ts' : '.js'}`, importer)
}
