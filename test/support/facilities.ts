/**
 * Probes for what a test needs from the system. Each `lacks` function returns the reason to skip
 * the test, or false, so that its result fits the option `skip`. None asks for the name of the
 * platform, because a container or a sandbox can lack what Linux usually has.
 */
import { spawnSync } from 'node:child_process'
import { closeSync, existsSync, fdatasyncSync, openSync } from 'node:fs'
import { createServer } from 'node:net'
import { delimiter, join } from 'node:path'

export type SkipReason = string | false

/** Returns the path of a program, or undefined if it is not installed. */
export function programPath(name: string): string | undefined {
  const folders = [...(process.env['PATH'] ?? '').split(delimiter), '/usr/sbin']
  return folders.map((folder) => join(folder, name)).find((path) => existsSync(path))
}

export function lacksProgram(...names: readonly string[]): SkipReason {
  const missing = names.find((name) => programPath(name) === undefined)
  return missing !== undefined && `${missing} is not installed`
}

export const lacksFile = (path: string): SkipReason => !existsSync(path) && `this system has no ${path}`

/** `wrapper` is a command that runs the words after it, such as `unshare` or `strace` with their flags. */
export function lacksWrapper([name, ...words]: readonly string[]): SkipReason {
  return lacksProgram(name!) || (spawnSync(name!, [...words, 'true']).status !== 0 && `${name} is not permitted here`)
}

/** Returns a wrapper whose command sees an empty file system at `path`. Other processes do not. */
export function withTmpfs(path: string, options: string): readonly string[] {
  return ['unshare', '-rm', 'sh', '-c', `mount -t tmpfs -o ${options} none '${path}' && exec "$0" "$@"`]
}

/** Linux listens on all of 127.0.0.0/8, but macOS only on 127.0.0.1. */
export function lacksAddress(host: string): Promise<SkipReason> {
  return new Promise((resolve) => {
    const server = createServer().on('error', () => resolve(`this system cannot listen on ${host}`))
    server.listen(0, host, () => server.close(() => resolve(false)))
  })
}

/** On Linux, `process.memoryUsage()` throws without /proc. */
export const lacksMemoryUsage = (): SkipReason => throws(process.memoryUsage) && 'process.memoryUsage() fails here'

/** Linux refuses to sync /dev/null, which gives tests a real error of a sync. */
export function lacksFailingSync(): SkipReason {
  const descriptor = openSync('/dev/null', 'r+')
  const fails = throws(() => fdatasyncSync(descriptor))
  closeSync(descriptor)
  return !fails && 'a sync of /dev/null does not fail here'
}

function throws(call: () => unknown): boolean {
  try {
    call()
    return false
  } catch {
    return true
  }
}
