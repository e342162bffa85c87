/**
 * The build of Next.js that a server runs: its identity, and the pages that it has rendered.
 *
 * The interface of a cache handler can neither read those pages nor say that a page is stale. So
 * this file uses the two modules of the application's Next.js with which its own cache does both.
 */
import { createHash } from 'node:crypto'
import { createRequire } from 'node:module'
import { join, resolve } from 'node:path'
import { SunwiseError } from '../../base/errors.ts'

/** What Next.js passes to the constructor of a handler. */
export type ServerContext = {
  readonly serverDistDir?: string
  readonly fs?: unknown
  readonly _requestHeaders?: Readonly<Record<string, unknown>>
}

/** A page, a route or the result of a `fetch`. `value` is null for a page that was not found. */
export type Cached = {
  readonly value: {
    readonly kind?: string
    readonly revalidate?: number
    readonly headers?: Record<string, unknown>
  } | null
  readonly cacheControl?: unknown
}

type FileSystemCache = new (context: object) => { get(key: string, context: object): Promise<Cached | null> }
type TagsManifest = Map<string, { readonly stale?: number }>
type NextModules = { readonly FileSystemCache: FileSystemCache; readonly tagsManifest: TagsManifest }

/** With an import, `next build` would take any file of the project for one that a server needs. */
const { existsSync, readdirSync, readFileSync, statSync } = process.getBuiltinModule('node:fs')

const majorVersionMin = 16

export function unsupportedVersion(version: string, cause?: unknown): SunwiseError {
  const advice = `use Next.js ${majorVersionMin}, or remove the cache handlers from next.config.js`
  return new SunwiseError('BAD_CONFIG', `sunwise/next does not support Next.js ${version}; ${advice}`, { cause })
}

/** Returns undefined without a Next.js, as in the test of a handler. @throws BAD_CONFIG */
function loadModules(directory: string): NextModules | undefined {
  const load = createRequire(join(directory, 'server', 'index.js'))
  let version: string
  try {
    version = load('next/package.json').version
  } catch {
    return undefined
  }
  if (Number.parseInt(version, 10) < majorVersionMin) throw unsupportedVersion(version)
  try {
    const folder = 'next/dist/server/lib/incremental-cache'
    const FileSystemCache = load(`${folder}/file-system-cache.js`).default
    const { tagsManifest } = load(`${folder}/tags-manifest.external.js`)
    if (typeof FileSystemCache !== 'function' || !tagsManifest?.set) throw new TypeError('Its cache has other exports')
    return { FileSystemCache, tagsManifest }
  } catch (error) {
    throw unsupportedVersion(version, error)
  }
}

export class NextBuild {
  readonly #directory: string
  readonly #modules: NextModules | undefined
  #id: string | undefined
  #runId: string | undefined

  /** @throws BAD_CONFIG if the version of Next.js is not supported */
  constructor(serverDistDir: string) {
    this.#directory = resolve(serverDistDir, '..')
    this.#modules = loadModules(this.#directory)
  }

  /**
   * Differs between releases, and is the same on all servers of one. BUILD_ID alone is not enough,
   * because it is a constant if the application has a `deploymentId`. In case an application uses
   * one id twice, the names of the scripts count too, which have hashes of their content.
   */
  get id(): string {
    this.#id ??= createHash('sha256')
      .update(JSON.stringify([this.#read('BUILD_ID'), this.#deploymentId(), this.#staticFiles()]))
      .digest('base64url')
    return this.#id
  }

  /**
   * Differs between two runs of `next build`, even for one release, and is the same in all workers of
   * a run. Unlike BUILD_ID, this file is written before any code of the application runs.
   */
  get runId(): string {
    this.#runId ??= String(this.#modifiedAtMs('required-server-files.json') ?? this.id)
    return this.#runId
  }

  /** Returns when the build began to render pages, or when it was copied. `next dev` has no build. */
  builtAtMs(): number | undefined {
    return this.#modifiedAtMs('BUILD_ID')
  }

  /** Returns the page that the build has rendered, or null. */
  async page(key: string, context: object, { fs, serverDistDir }: ServerContext): Promise<Cached | null> {
    if (this.#modules === undefined || fs === undefined) return null
    const files = new this.#modules.FileSystemCache({ fs, serverDistDir, flushToDisk: false, revalidatedTags: [] })
    return await files.get(key, context)
  }

  /**
   * Makes Next.js serve the entries of a tag up to `createdAtMs` as stale, and replace them in the
   * background. Returns false if it cannot.
   */
  markStale(tag: string, createdAtMs: number): boolean {
    const tags = this.#modules?.tagsManifest
    const earlier = tags?.get(tag)
    // Next.js compares with `>`, and a double of this size resolves less than a microsecond.
    tags?.set(tag, { ...earlier, stale: Math.max(earlier?.stale ?? 0, createdAtMs + 0.001) })
    return tags !== undefined
  }

  /** The variable comes first, because it can also be set when a server starts. */
  #deploymentId(): string | undefined {
    const configured = JSON.parse(this.#read('required-server-files.json') ?? '{}').config?.deploymentId
    return process.env['NEXT_DEPLOYMENT_ID'] || configured
  }

  #staticFiles(): string[] {
    const path = join(this.#directory, 'static')
    return existsSync(path) ? readdirSync(path, { recursive: true, encoding: 'utf8' }).sort() : []
  }

  #modifiedAtMs(name: string): number | undefined {
    return statSync(join(this.#directory, name), { throwIfNoEntry: false })?.mtimeMs
  }

  #read(name: string): string | undefined {
    const path = join(this.#directory, name)
    return existsSync(path) ? readFileSync(path, 'utf8') : undefined
  }
}
