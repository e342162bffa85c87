/** The module, arguments and environment of a new worker thread. */
import { existsSync } from 'node:fs'
import { SunwiseError } from '../base/errors.ts'
import { compileCacheDirectory } from './compile-cache.ts'

/** Flags of Node that the store's threads need to load their code, to connect, or to be debugged. */
const inheritedFlag =
  /^--(preserve-symlinks|no-warnings|disable-warning|dns-result-order|(no-)?enable-source-maps|(cpu|heap)-prof.*)$/
const preloadFlag = /^(-r|--require|--import|--loader|--experimental-loader)$/
/** With Yarn's Plug'n'Play, these preloads are the only way to find a dependency. */
const yarnPreload = /\.pnp\.(cjs|loader\.mjs)$/

/**
 * Returns options for a new Worker. By default a worker inherits all flags of the process and of
 * NODE_OPTIONS. The application's preloads would then run in each thread of the store, and open
 * their ports again. Flags of V8 and of the process apply to all threads in any case.
 */
export function workerOptions({
  execArgv,
  env: { NODE_OPTIONS = '', ...env },
}: Pick<NodeJS.Process, 'execArgv' | 'env'> = process): {
  readonly execArgv: string[]
  readonly env: Record<string, string>
} {
  const words = (NODE_OPTIONS.match(/(?:"(?:\\.|[^"\\])*"|[^ "])+/g) ?? []).map((word) =>
    word.replace(/\\(.)|"/g, '$1'),
  )
  return {
    execArgv: [...inheritedOf(words), ...inheritedOf(execArgv)],
    env: { ...env, NODE_COMPILE_CACHE: compileCacheDirectory() },
  }
}

function inheritedOf(words: readonly string[]): string[] {
  return words.flatMap((word, index) => {
    const next = words[index + 1]
    const whole = word.includes('=') || next === undefined || next.startsWith('-') ? word : `${word}=${next}`
    const [flag] = whole.split('=') as [string]
    if (preloadFlag.test(flag)) return yarnPreload.test(whole) ? [whole.replace(/^-r=/, '--require=')] : []
    return inheritedFlag.test(flag) ? [whole] : []
  })
}

/**
 * Returns the URL of a sibling module: `.ts` in the repository, `.js` in the built package.
 * `importer` is `import.meta.url`, which is undefined in a CommonJS bundle.
 *
 * @throws SunwiseError `BAD_CONFIG` if a bundler has moved the importer away from that module
 */
export function moduleUrl(name: string, importer: string | undefined): URL {
  const file = `${name}${importer?.endsWith('.ts') ? '.ts' : '.js'}`
  const url = URL.parse(file, importer)
  if (url !== null && existsSync(url)) return url
  throw new SunwiseError(
    'BAD_CONFIG',
    `Cannot start the threads of the store: Sunwise was bundled or copied without its file ${file}. ` +
      'Mark the package "sunwise" as external, and install it where the application runs ' +
      '(esbuild: --external:sunwise, webpack: externals, Vite: ssr.external, Next.js: serverExternalPackages)',
  )
}
