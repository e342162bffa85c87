/** Builds the files of the web console: for `dist/`, and for a node that runs from the sources. */
import { readFile } from 'node:fs/promises'
import { join } from 'node:path'

const sources = join(import.meta.dirname, '..', 'src', 'console')
/** The files that are bundles, and their entries. */
const entries: Readonly<Record<string, string>> = { 'main.js': 'main.tsx', 'main.css': 'main.css' }
const preactNotice = '/*! Includes Preact. Copyright (c) 2015-present Jason Miller. MIT License. */'

export async function buildConsoleFile(name: string): Promise<Uint8Array> {
  const entry = entries[name]
  if (entry === undefined) return readFile(join(sources, name))
  const { build } = await import('esbuild')
  const { outputFiles } = await build({
    entryPoints: [join(sources, entry)],
    bundle: true,
    minify: true,
    write: false,
    format: 'esm',
    target: 'es2022',
    banner: { js: preactNotice },
    logLevel: 'warning',
  })
  return outputFiles[0]!.contents
}
