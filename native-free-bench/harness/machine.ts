/** Describes the machine, and reads what Linux counts about it and its processes. */
import { execFileSync, spawnSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { availableParallelism, cpus, platform, release, totalmem } from 'node:os'
import { delimiter, join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { debianPackages } from './case.ts'

export const root = join(import.meta.dirname, '..', '..')

const npmBaselines = ['lmdb', 'fastify', 'ioredis']
/** The unit of the CPU times in /proc. */
const tickMicros = 10_000

/** Returns the commit, the date, the hardware and the versions of the baselines. */
export function describeEnvironment(): string {
  const versions = [
    `Node ${process.version}`,
    ...npmBaselines.map((name) => `${name} ${packageVersion(name)}`),
    ...Object.keys(debianPackages)
      .filter(isOnPath)
      .map((name) => `${name} ${programVersion(name)}`),
  ]
  return [
    `build of commit ${currentCommit()}, ${new Date().toISOString().slice(0, 10)}`,
    `${availableParallelism()} cores of ${cpus()[0]?.model}, ${Math.round(totalmem() / 2 ** 30)} GiB, ${platform()} ${release()}`,
    versions.join(', '),
  ].join('; ')
}

export function isOnPath(program: string): boolean {
  return (process.env['PATH'] ?? '').split(delimiter).some((directory) => existsSync(join(directory, program)))
}

function packageVersion(name: string): string {
  const path = join(root, 'node_modules', name, 'package.json')
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')).version : 'not installed'
}

export function programVersion(program: string): string {
  const { stdout, stderr } = spawnSync(program, ['--version'])
  return /\d+(\.\d+){1,2}/.exec(`${stdout}${stderr}`)?.[0] ?? 'of unknown version'
}

/** Returns the short commit id, with `+` if src/ has uncommitted changes. */
function currentCommit(): string {
  const commit = outputOf('git', 'rev-parse', '--short', 'HEAD') || 'unknown'
  return outputOf('git', 'status', '--porcelain', '--', 'src') === '' ? commit : `${commit}+`
}

/** Returns an empty string if the program fails, as git does in a download without history. */
function outputOf(program: string, ...args: string[]): string {
  try {
    return execFileSync(program, args, { cwd: root, encoding: 'utf8', stdio: 'pipe' }).trim()
  } catch {
    return ''
  }
}

/** Returns the CPU time that all processes of the machine have used. */
export function busyMs(): number {
  return cpus().reduce((sum, { times }) => sum + times.user + times.nice + times.sys, 0)
}

/** Returns the average number of busy cores during the next `sampleMs`. */
export async function busyCores(sampleMs: number): Promise<number> {
  const before = busyMs()
  await delay(sampleMs)
  return (busyMs() - before) / sampleMs
}

/** Adds the user and the system time that start at a field of /proc/PID/stat, counted from 1 as in proc(5). */
function statMicros(pid: number, field: number): number {
  // Field 2 is the program's name, which may contain spaces.
  const fields = readFileSync(`/proc/${pid}/stat`, 'latin1')
    .replace(/^.*\) /s, '')
    .split(' ')
  return (Number(fields[field - 3]) + Number(fields[field - 2])) * tickMicros
}

/** Returns the CPU time that all threads of a process have used. */
export const cpuMicrosOf = (pid: number): number => statMicros(pid, 14)

/** Returns the CPU time of the child processes that have ended. */
export const endedChildrenMicros = (): number => statMicros(process.pid, 16)

/** Returns a number from a file of /proc/PID. It covers all threads of the process. */
export function procField(pid: number, file: 'status' | 'io', name: string): number {
  return Number(new RegExp(`^${name}:\\s+(\\d+)`, 'm').exec(readFileSync(`/proc/${pid}/${file}`, 'latin1'))![1])
}

/** Returns the number of bytes that this process has written. */
export const bytesWritten = (): number => procField(process.pid, 'io', 'wchar')

export const peakResidentBytes = (pid = process.pid): number => 1024 * procField(pid, 'status', 'VmHWM')
