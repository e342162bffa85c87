/** An application without Cache Components, which allow neither an Edge route nor a prerendered plain `fetch`. */
import { join } from 'node:path'

const handlers = join(import.meta.dirname, '..')
const config = {
  generateBuildId: () => 'one-commit',
  cacheHandler: join(handlers, 'incremental-cache.js'),
  cacheHandlers: { default: join(handlers, 'use-cache.js') },
  cacheMaxMemorySize: 0,
  experimental: {
    cpus: 1,
    turbopackFileSystemCacheForBuild: false,
    turbopackMinify: false,
    turbopackSourceMaps: false,
  },
  turbopack: { root: join(handlers, '..', '..', '..') },
}
export default config
