/** Builds the files of the web console: for `dist/`, and for a node that runs from the sources. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'
import type { Metafile } from 'esbuild'

const root = join(import.meta.dirname, '..')
const sources = join(root, 'src', 'console')
/** The files that are bundles, and their entries. */
const entries: Readonly<Record<string, string>> = { 'main.js': 'main.tsx', 'main.css': 'main.css' }
const preactNotice = '/*! Includes Preact. Copyright (c) 2015-present Jason Miller. MIT License. */'

/** Returns a file, and for a bundle what it was built from. */
export async function buildConsoleFile(name: string): Promise<{ contents: Uint8Array; metafile?: Metafile }> {
  const entry = entries[name]
  if (entry === undefined) return { contents: await readFile(join(sources, name)) }
  const { build } = await import('esbuild')
  const { outputFiles, metafile } = await build({
    absWorkingDir: root,
    entryPoints: [join(sources, entry)],
    bundle: true,
    minify: true,
    write: false,
    format: 'esm',
    target: 'es2022',
    banner: { js: preactNotice },
    metafile: true,
    logLevel: 'warning',
  })
  return { contents: outputFiles[0]!.contents, metafile }
}
