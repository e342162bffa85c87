/** Makes reads need the device, as if the data were far larger than the machine's memory, and checks that they do. */
import { execFileSync, spawn } from 'node:child_process'
import { closeSync, existsSync, fdatasyncSync, openSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { Metrics, Settings } from './case.ts'

/** What Linux has read from devices for the measured processes, as in /proc/PID/io. */
export const deviceBytes = 'device bytes/op'
/** A cold read needs at least one page. A few reads find theirs in a cache. */
const coldBytesMin = 0.8 * 4096

/**
 * Evicts a directory's files from the page cache, without privileges. Node cannot call
 * posix_fadvise, so `dd` does. The kernel evicts only clean pages, so each file is synced first.
 */
export function dropPageCache(directory: string): void {
  for (const entry of readdirSync(directory, { recursive: true, withFileTypes: true })) {
    if (!entry.isFile()) continue
    const path = join(entry.parentPath, entry.name)
    try {
      const file = openSync(path, 'r')
      fdatasyncSync(file)
      closeSync(file)
      execFileSync('dd', [`if=${path}`, 'iflag=nocache', 'count=0', 'status=none'], { stdio: 'ignore' })
    } catch (error) {
      // A compaction may have deleted the file.
      if (existsSync(path)) throw error
    }
  }
}

/** Ends with its parent. Tables are synced already. */
const evictionLoop = `
  while kill -0 $PPID; do
    for directory; do
      for table in "$directory"/tables/*.sst; do dd if="$table" iflag=nocache count=0; done
    done
    sleep 0.5
  done`

/** Evicts the tables of these data directories about twice a second, until the result is disposed. */
export function keepTablesEvicted(directories: readonly string[]): Disposable {
  return spawn('/bin/sh', ['-c', evictionLoop, 'sh', ...directories], { stdio: 'ignore' })
}

/** Throws unless the operations have read the device. The data of a smoke run fits into memory. */
export function checkCold(metrics: Metrics | undefined, { isSmoke }: Pick<Settings, 'isSmoke'>): void {
  const bytes = metrics?.[deviceBytes] ?? 0
  if (isSmoke || bytes >= coldBytesMin) return
  throw new Error(
    `The reads were not cold: each took ${Math.round(bytes)} bytes from the device. Use GNU dd and a local disk`,
  )
}

/** Returns the reads that all disks of the machine have completed. For a process, Linux counts only bytes. */
export function machineDeviceReads(): number {
  // A volume on top of other disks has no `device`, and would count their reads again.
  const disks = readdirSync('/sys/block').filter((name) => existsSync(`/sys/block/${name}/device`))
  return disks.reduce((sum, name) => sum + Number.parseInt(readFileSync(`/sys/block/${name}/stat`, 'latin1'), 10), 0)
}
