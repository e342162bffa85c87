/** Finds processes, and binds them to cores. */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'
import { unlessEnded } from '../harness/thread-times.ts'

function statusOf(pid: string, field: string): string {
  return new RegExp(`^${field}:\\s*(.*)`, 'm').exec(readFileSync(`/proc/${pid}/status`, 'latin1'))![1]!
}

/** Returns the first and the last core that this process may use, which may be the same. */
export function outerCores(): [first: number, last: number] {
  const cores = statusOf('self', 'Cpus_allowed_list').split(/[,-]/).map(Number)
  return [cores[0]!, cores.at(-1)!]
}

/** Returns the children of a process, their children, and so on. */
export function descendantsOf(pid: number): number[] {
  const all = readdirSync('/proc').filter((name) => /^\d+$/.test(name))
  const children = Map.groupBy(all.map(Number), (each) => Number(unlessEnded(() => statusOf(`${each}`, 'PPid'))))
  const below = (parent: number): number[] => (children.get(parent) ?? []).flatMap((each) => [each, ...below(each)])
  return below(pid)
}

export function runsNode(pid: number): boolean {
  return unlessEnded(() => readlinkSync(`/proc/${pid}/exe`)) === process.execPath
}

/** Binds all threads of a process to a core. Its later threads and children inherit that. */
export function bindToCore(pid: number, core: number, attempts = 3): void {
  try {
    execFileSync('taskset', ['-a', '-p', '-c', String(core), String(pid)], { stdio: 'pipe' })
  } catch (error) {
    // taskset fails if one of the threads ends meanwhile.
    if (attempts === 1) throw error
    bindToCore(pid, core, attempts - 1)
  }
}
