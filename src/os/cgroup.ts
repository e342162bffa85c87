/**
 * Reads the limits of the Linux control group (cgroup) of this process. Containers and systemd
 * units set their limits there.
 *
 * Node reads these files too, but misses three cases: a CPU quota in cgroup v1, a quota below one
 * core (Node 24.14), and a memory limit on a parent group, such as a systemd slice.
 */
import { readFileSync } from 'node:fs'
import { posix } from 'node:path'

const mountPoint = '/sys/fs/cgroup'

/** Returns the text of a file, or an empty string if it cannot be read. */
function read(path: string): string {
  try {
    return readFileSync(path, 'latin1')
  } catch {
    return ''
  }
}

/** Returns the CPU quota in cores, such as 1.5. Infinite if there is none. */
export function cgroupCores(): number {
  const quotas = directoriesOf('cpu').map((directory) => {
    const [quotaUs, periodUs] = read(`${directory}/cpu.max`).split(' ')
    if (periodUs !== undefined) return Number(quotaUs) / Number(periodUs)
    return Number(read(`${directory}/cpu.cfs_quota_us`)) / Number(read(`${directory}/cpu.cfs_period_us`))
  })
  return lowestLimit(quotas)
}

/** Returns the hard memory limit in bytes. Infinite or huge if there is none. */
export function cgroupMemoryBytes(): number {
  const limits = directoriesOf('memory').map((directory) =>
    Number(read(`${directory}/memory.max`) || read(`${directory}/memory.limit_in_bytes`)),
  )
  return lowestLimit(limits)
}

/** Ignores the values that mean no limit: -1, NaN from `max`, and 0 or NaN from a missing file. */
function lowestLimit(values: readonly number[]): number {
  return Math.min(...values.filter((value) => value > 0))
}

/**
 * Returns the directories of the process's group and of all its parents, because each of their
 * limits applies. Some may not exist: with cgroup v1, a container sees the path that its group has
 * on the host, but has that group mounted as the root.
 */
function directoriesOf(controller: 'cpu' | 'memory'): string[] {
  // A line is `3:cpu,cpuacct:/docker/1f` in v1, and `0::/system.slice/sunwise.service` in v2. A
  // host can have both, and a controller that v1 lists is then not available in v2.
  const groups = read('/proc/self/cgroup')
  const v1Path = new RegExp(`^\\d+:(?:[^:]*,)?${controller}(?:,[^:]*)?:(/.*)$`, 'm').exec(groups)?.[1]
  const path = v1Path ?? /^0::(\/.*)$/m.exec(groups)?.[1]
  if (path === undefined) return []
  const root = v1Path === undefined ? mountPoint : `${mountPoint}/${controller}`
  const names = path.split('/').filter(Boolean)
  return [root, ...names.map((_, index) => posix.join(root, ...names.slice(0, index + 1)))]
}
