/** Runs the benchmark suite as its users do, with tiny sizes. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { allCases } from '../../native-free-bench/cases/index.ts'
import { largeCluster } from '../../native-free-bench/cases/long-runs.ts'
import { isInstalled } from '../../native-free-bench/harness/run-case.ts'
import { scale, seed } from '../tier.ts'

const main = join(import.meta.dirname, '..', '..', 'native-free-bench', 'main.ts')
const bench = (args: readonly string[], env = process.env) =>
  promisify(execFile)(process.execPath, [main, ...args], { env })

/**
 * All cases take minutes. So the seed chooses every fourth, unless the scale is above 1. The large
 * cluster always runs, because it fails if a request does or a step does not end, and has no other
 * test.
 */
const cases = allCases
  .filter(isInstalled)
  .filter((each, index) => scale > 1 || (index + seed) % 4 === 0 || each === largeCluster)

test('Each benchmark case measures Sunwise and its installed baselines (nightly)', { timeout: 1_500_000 }, async () => {
  const { stdout, stderr } = await bench([...cases.map(({ name }) => name), '--smoke', '--rounds', '1']).catch(
    (error: Error) => assert.fail(error.message.replaceAll(/^\[\d+\/\d+\] .*\n/gm, '')),
  )
  for (const [index, { name, baselines }] of cases.entries()) {
    assert.ok(stderr.includes(`[${index + 1}/${cases.length}] ${name}: round 1 of 1, about `), name)
    const section = stdout.split('\n\n').find((text) => text.includes(`[${name}]`)) ?? ''
    assert.match(section, /^ {2}Sunwise +\d/m, name)
    assert.equal(section.split('x as fast').length - 1, baselines.filter(isInstalled).length, name)
  }
})

test('The benchmarks name a missing program, and run the other systems (nightly)', async () => {
  const { stdout, stderr } = await bench(['synced-put', 'redis', '--smoke', '--rounds', '1'], { PATH: '' })
  assert.match(stderr, /Skipping RocksDB: db_bench is not on the PATH/)
  assert.match(stderr, /Skipping redis-get-16, redis-set-16: redis-benchmark is not on the PATH/)
  assert.match(stdout, /RocksDB .* not installed/)
  assert.match(stdout, /lmdb .*x as fast/)
})

test('The benchmarks refuse an unknown case, and do not publish a smoke run (nightly)', async () => {
  await assert.rejects(bench(['no-such-case']), /There is no such case/)
  await assert.rejects(bench(['--smoke', '--publish']), /'--publish' cannot be used with option '--smoke'/)
})
