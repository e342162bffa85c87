/** Reads the CPU time of single threads from Linux. */
import { readdirSync, readFileSync } from 'node:fs'

/**
 * `main`: the first thread of a process. In a cluster member, that is the node thread. `compiler`:
 * V8's helper threads, which compile and help to collect garbage. They work in bursts for minutes
 * after a start, so a cost repeats only without them.
 */
type ThreadKind = 'main' | 'compiler' | 'other'

/** The CPU time of each thread, by its path in /proc. */
export type ThreadTimes = ReadonlyMap<string, { readonly kind: ThreadKind; readonly micros: number }>

/** Returns undefined if the process or thread that `read` inspects has ended. */
export function unlessEnded<Result>(read: () => Result): Result | undefined {
  try {
    return read()
  } catch (error) {
    if (['ENOENT', 'ESRCH'].includes((error as NodeJS.ErrnoException).code!)) return undefined
    throw error
  }
}

/** Reads the scheduler's times, because those in `stat` have steps of 10 ms. */
export function threadTimesOf(pids: readonly number[]): ThreadTimes {
  const threads = pids.flatMap((pid) =>
    readdirSync(`/proc/${pid}/task`).flatMap((id) => {
      const path = `/proc/${pid}/task/${id}`
      const time = unlessEnded(() => {
        const isCompiler = readFileSync(`${path}/comm`, 'latin1').includes('V8Worker')
        const kind: ThreadKind = id === String(pid) ? 'main' : isCompiler ? 'compiler' : 'other'
        return { kind, micros: Number.parseInt(readFileSync(`${path}/schedstat`, 'latin1'), 10) / 1000 }
      })
      return time === undefined ? [] : [[path, time] as const]
    }),
  )
  return new Map(threads)
}

/** Returns the CPU time that each kind of thread has used since `before`, or since its start. */
export function threadMicrosOf(pids: readonly number[], before?: ThreadTimes): Record<ThreadKind, number> {
  const sums = { main: 0, compiler: 0, other: 0 }
  for (const [path, { kind, micros }] of threadTimesOf(pids)) sums[kind] += micros - (before?.get(path)?.micros ?? 0)
  return sums
}
