/** Node's arguments and environment for worker threads. */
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
