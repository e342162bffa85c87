/** The comparison of two builds. Fake libraries with known costs take the place of real builds. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, readFileSync, writeFileSync } from 'node:fs'
import { availableParallelism } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { addCases, settingsOf } from '../../native-free-bench/command-line.ts'
import { outerCores } from '../../native-free-bench/compare/linux.ts'
import { refusalOf } from '../../native-free-bench/compare/setups.ts'
import { measureSideBySide, roundsPerStart } from '../../native-free-bench/compare/side-by-side.ts'
import { withDataDirectory } from '../../native-free-bench/harness/data-directory.ts'
import { isOnPath, root } from '../../native-free-bench/harness/machine.ts'
import { median } from '../../native-free-bench/harness/statistics.ts'

const skip = !(isOnPath('taskset') && availableParallelism() > 1) && 'needs taskset and two cores'

/** Writes a library whose reads fill `bytes` of memory. It saves its process's status. */
function fakeBuild(directory: string, bytes: number): string {
  const build = mkdtempSync(join(directory, 'build-'))
  const library = `
    import { readFileSync, writeFileSync } from 'node:fs'
    const memory = Buffer.alloc(${bytes})
    export const open = async () => ({
      bucket: () => ({ batch: async () => [] }),
      getSync: () => memory.fill(1).subarray(0, 100),
      close: () => writeFileSync(import.meta.dirname + '/status', readFileSync('/proc/self/status')),
    })`
  writeFileSync(join(build, 'index.js'), library)
  return build
}

test('Two builds run on the same core, and each is charged its own CPU time (nightly)', { skip }, () =>
  withDataDirectory(async (directory) => {
    const builds = [fakeBuild(directory, 10_000), fakeBuild(directory, 1_000_000)]
    const rounds = await measureSideBySide(builds, 'memory-get', settingsOf(directory, true))
    assert.equal(rounds.length, roundsPerStart)
    const ratio = median(rounds.map(([cheap, costly]) => costly!.micros / cheap!.micros))
    assert.ok(ratio > 5, `100 times the work took ${ratio} times the CPU time`)
    const oneCore = new RegExp(`^Cpus_allowed_list:\\s+${outerCores()[1]}$`, 'm')
    for (const build of builds) assert.match(readFileSync(join(build, 'status'), 'latin1'), oneCore)
  }),
)

test('Only cases with a steady load can be compared', () => {
  const isRefused = (name: string): boolean => refusalOf(addCases(name)[0]!) !== undefined
  const steady = ['memory-get', 'table-get', 'http-put', 'client-get', 'redis-get-16', 'cluster-put', 'mix-cpu']
  const others = [
    'mix-latency',
    'cluster-idle',
    'moving-data',
    'table-fill-1kb',
    'cold-get-concurrent',
    'shard-scaling',
  ]
  assert.deepEqual([...steady, ...others].filter(isRefused), others)
})

test('compare.ts names all that keeps it from running, before it builds (nightly)', async () => {
  const args = [join(root, 'native-free-bench', 'tools', 'compare.ts'), 'nowhere', 'mix-latency', 'redis-get-16']
  await assert.rejects(
    promisify(execFile)(process.execPath, args, { env: { PATH: '' } }),
    /needs Linux, taskset .* two cores.*\nCannot build nowhere.*\nCannot compare mix-latency: .*\n.* without redis-benchmark/,
  )
})
