/**
 * Divides the CPU time of nodes among the stages of a copy. Each stage has its own kind of thread,
 * so Linux can tell them apart without a profiler, and in any build.
 */
import { readdirSync, readFileSync } from 'node:fs'
import { unlessEnded } from './thread-times.ts'

/** The stages, and what each does for a join, a rebuild or a restore. */
export const stages = {
  'node threads': 'send, receive and coordinate',
  shards: 'read or collect records, and build hash trees',
  'flush threads': 'check records, and write tables',
  'compaction threads': 'seal tables, and free space',
  'runtime threads': 'compile, collect garbage, and write logs',
} as const

export type Stage = keyof typeof stages

/** Job threads end after a minute without work, so no more than the last interval of one is lost. */
const sampleMs = 1000

function stageOf(path: string, isMain: boolean): Stage {
  if (isMain) return 'node threads'
  const [, name, rest] = /\((.*)\) (.*)/s.exec(readFileSync(`${path}/stat`, 'latin1'))!
  if (name!.startsWith('sunwise-shard')) return 'shards'
  if (name !== 'WorkerThread') return 'runtime threads'
  // The pool lowers the priority of compactions. The niceness is field 19 of proc(5).
  return Number(rest!.split(' ')[16]) > 0 ? 'compaction threads' : 'flush threads'
}

/** Runs `work`, and returns the CPU seconds of each stage meanwhile. `pidsOf` may change. */
export async function stageSecondsOf(
  pidsOf: () => readonly number[],
  work: () => Promise<unknown>,
): Promise<Record<Stage, number>> {
  const latest = new Map<string, { stage: Stage; seconds: number }>()
  const sample = (): void => {
    for (const pid of pidsOf()) {
      for (const id of unlessEnded(() => readdirSync(`/proc/${pid}/task`)) ?? []) {
        const path = `/proc/${pid}/task/${id}`
        unlessEnded(() => {
          const seconds = Number.parseInt(readFileSync(`${path}/schedstat`, 'latin1'), 10) / 1e9
          latest.set(path, { stage: stageOf(path, id === String(pid)), seconds })
        })
      }
    }
  }
  sample()
  const before = new Map(latest)
  const timer = setInterval(sample, sampleMs)
  await work().finally(() => clearInterval(timer))
  sample()
  const sums = Object.fromEntries(Object.keys(stages).map((stage) => [stage, 0])) as Record<Stage, number>
  for (const [path, { stage, seconds }] of latest) sums[stage] += seconds - (before.get(path)?.seconds ?? 0)
  return sums
}
