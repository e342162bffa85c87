/** Node's compile cache, which shortens every start but the first. */

import { join, resolve } from 'node:path'
import { packageRequire } from './package-require.ts'

/**
 * Returns the directory of the cache. It is inside the package, so only users who may change the
 * code can change the cache. Node's default directory is shared by all users. If the directory is
 * read-only, there is no cache.
 */
export function compileCacheDirectory(): string {
  return resolve(
    process.env['NODE_COMPILE_CACHE'] ||
      join(packageRequire().resolve('sunwise/package.json'), '../node_modules/.cache/compile'),
  )
}
