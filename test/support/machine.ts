/** Makes the code under test see another machine, until the test ends. */
import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import os from 'node:os'
import type { TestContext } from 'node:test'

export type FakeMachine = {
  readonly cores: number
  /** The text of `/proc/self/cgroup`. Default: the file is missing. */
  readonly groups?: string
  /** The files below `/sys/fs/cgroup`. */
  readonly files?: Readonly<Record<string, string>>
}

/** The machine has 64 GiB, and Node itself notices none of its limits. Only this thread sees it. */
export function fakeMachine(t: TestContext, { cores, groups, files = {} }: FakeMachine): void {
  const { readFileSync } = fs
  const mocks = [
    t.mock.method(os, 'availableParallelism', () => cores),
    t.mock.method(os, 'totalmem', () => 64 * 2 ** 30),
    t.mock.method(process, 'constrainedMemory', () => 0),
    t.mock.method(fs, 'readFileSync', (...args: Parameters<typeof readFileSync>) => {
      const path = String(args[0])
      if (!/^\/(proc\/self|sys\/fs)\/cgroup/.test(path)) return readFileSync(...args)
      const text = path === '/proc/self/cgroup' ? groups : files[path.replace('/sys/fs/cgroup/', '')]
      if (text === undefined) throw new Error(`ENOENT: ${path}`)
      return `${text}\n`
    }),
  ]
  syncBuiltinESMExports()
  t.after(() => {
    for (const { mock } of mocks) mock.restore()
    syncBuiltinESMExports()
  })
}
