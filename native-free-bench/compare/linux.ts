/** Finds processes, binds them to cores, and reads the CPU time of their threads. */
import { execFileSync } from 'node:child_process'
import { readdirSync, readFileSync, readlinkSync } from 'node:fs'

/** The CPU time of each thread, by its id. */
export type ThreadTimes = ReadonlyMap<string, { readonly name: string; readonly micros: number }>

/** Returns undefined if the process or thread that `read` inspects has ended. */
function unlessEnded<Result>(read: () => Result): Result | undefined {
  try {
    return read()
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code!)) return undefined
    throw error
  }
}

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

/** Reads the scheduler's times, because those in `stat` have steps of 10 ms. */
export function threadTimesOf(pids: readonly number[]): ThreadTimes {
  const threads = pids.flatMap((pid) => readdirSync(`/proc/${pid}/task`).map((id) => `/proc/${pid}/task/${id}`))
  const timeOf = (thread: string) => ({
    name: readFileSync(`${thread}/comm`, 'latin1').trim(),
    micros: Number.parseInt(readFileSync(`${thread}/schedstat`, 'latin1'), 10) / 1000,
  })
  return new Map(threads.flatMap((thread) => unlessEnded(() => [[thread, timeOf(thread)] as const]) ?? []))
}
