/**
 * The size of a file system. Its blocks are counted in units of `frsize`. `bsize` is only the
 * preferred size of a transfer, and on virtiofs it is 256 times as large.
 */
import { spawnSync } from 'node:child_process'
import { type StatsFs, statfsSync } from 'node:fs'

export type Space = {
  readonly freeBytes: number
  readonly totalBytes: number
  /** The magic number of the file system. */
  readonly type: number
}

const pageBytes = 4096
/** The last answer of `stat`. A node asks about the same path twice a second. */
let known: { readonly fileSystem: string; readonly bytes: number } | undefined

/** @throws the system's error */
export function spaceOf(path: string): Space {
  const stats: StatsFs & { readonly frsize?: number } = statfsSync(path)
  const blockBytes = stats.frsize || blockBytesOf(path, stats)
  return { freeBytes: stats.bavail * blockBytes, totalBytes: stats.blocks * blockBytes, type: stats.type }
}

/** Returns `frsize` on a version of Node that does not report it. Linux alone has two sizes. */
function blockBytesOf(path: string, { type, bsize }: StatsFs): number {
  if (process.platform !== 'linux' || bsize <= pageBytes) return bsize
  const fileSystem = `${type} ${bsize} ${path}`
  if (known?.fileSystem !== fileSystem) {
    const { stdout } = spawnSync('stat', ['-f', '-c', '%S', '--', path], { encoding: 'utf8', timeout: 1000 })
    known = { fileSystem, bytes: Number(stdout) || bsize }
  }
  return known.bytes
}
