/**
 * Loads and caches the files of the web console (src/console/) for console-routes.ts. A thread
 * loads each file when it is first requested.
 */
import { createHash } from 'node:crypto'
import { readFile } from 'node:fs/promises'
import { promisify } from 'node:util'

/** The names of the files, and their media types. */
export const consoleFiles = {
  'index.html': 'text/html',
  'main.js': 'text/javascript',
  'main.css': 'text/css',
  'icon.svg': 'image/svg+xml',
}
export type ConsoleFileName = keyof typeof consoleFiles

export type ConsoleFile = { readonly plain: Uint8Array; readonly gzipped: Uint8Array; readonly etag: string }

const loaded = new Map<ConsoleFileName, Promise<ConsoleFile>>()

export function consoleFile(name: ConsoleFileName): Promise<ConsoleFile> {
  let file = loaded.get(name)
  if (file === undefined) {
    file = load(name)
    loaded.set(name, file)
    // Forget a failure, so that the next request tries again.
    file.catch(() => loaded.delete(name))
  }
  return file
}

async function load(name: ConsoleFileName): Promise<ConsoleFile> {
  const plain = await contentOf(name)
  const { gzip } = await import('node:zlib')
  // The ETag is weak, because the plain and the compressed file share it.
  const etag = `W/"${createHash('sha256').update(plain).digest('hex').slice(0, 16)}"`
  return { plain, gzipped: await promisify(gzip)(plain, { level: 9 }), etag }
}

async function contentOf(name: ConsoleFileName): Promise<Uint8Array> {
  const here = import.meta.url
  if (!here.endsWith('.ts')) return readFile(new URL(`console/${name}`, here))
  // The node runs from the sources, so build the file now. The import's URL is computed, so that
  // the bundler does not include the build script in the package.
  const { buildConsoleFile } = await import(new URL('../../../../deploy/build-console.ts', here).href)
  return (await buildConsoleFile(name)).contents
}
