import { join } from 'node:path'

const config = {
  deploymentId: process.env.RELEASE,
  distDir: join('.next', process.env.RELEASE),
  env: { NEXT_PUBLIC_RELEASE: process.env.RELEASE },
  cacheComponents: true,
  partialPrefetching: true,
  cacheHandler: join(import.meta.dirname, 'incremental-cache.js'),
  cacheHandlers: {
    default: join(import.meta.dirname, 'use-cache.js'),
    remote: join(import.meta.dirname, 'use-cache.js'),
  },
  cacheMaxMemorySize: 0,
  experimental: {
    cpus: 1,
    turbopackFileSystemCacheForBuild: false,
    turbopackMinify: false,
    turbopackSourceMaps: false,
  },
  turbopack: { root: join(import.meta.dirname, '..', '..', '..') },
}
export default config
