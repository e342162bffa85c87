/**
 * The directory of Node's compile cache, which shortens every start but the first.
 *
 * It is inside the package, so only users who may change the code can change the cache. Node's
 * default directory is shared by all users. If the directory is read-only, there is no cache.
 */
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'

export const compileCacheDirectory: string = resolve(
  process.env['NODE_COMPILE_CACHE'] ||
    join(createRequire(import.meta.url).resolve('sunwise/package.json'), '../node_modules/.cache/compile'),
)
