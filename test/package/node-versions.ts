/** Installs other versions of Node for the tests of the package. Needs the registry or npm's cache. */
import { execFile } from 'node:child_process'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { nodeRange } from '../../src/os/node-version.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const folder = temporaryDirectory()

export const installFlags: string[] = ['--ignore-scripts', '--prefer-offline', '--no-audit', '--no-fund', '--silent']

export const oldest: string = /\d+\.\d+\.\d+/.exec(nodeRange)![0]

/** Installs another Node version from npm, once. Returns the path of its program. */
export async function nodeOf(version: string): Promise<string> {
  const prefix = join(folder, `node-${version}`)
  const name = `node-${process.platform}-${process.arch}`
  const path = join(prefix, 'node_modules', name, 'bin', 'node')
  const words = ['install', ...installFlags, '--prefix', prefix, `${name}@${version}`]
  if (!existsSync(path)) await promisify(execFile)('npm', words, { timeout: 240_000 })
  return path
}
