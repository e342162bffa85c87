import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { readdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { workerOptions } from '../../src/os/worker-options.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

test('workerOptions() drops preloads and inspectors, and keeps what loading and profiling need', () => {
  const execArgv = '-r a.cjs --inspect-brk --import=b.mjs --cpu-prof --cpu-prof-dir out --loader c -e 1'.split(' ')
  const NODE_OPTIONS = '--require "/my app/.pnp.cjs" --inspect=9229 --require=./metrics.cjs --preserve-symlinks'
  const options = workerOptions({ execArgv, env: { NODE_OPTIONS, TZ: 'UTC' } })
  assert.deepEqual(options.execArgv, [
    '--require=/my app/.pnp.cjs',
    '--preserve-symlinks',
    '--cpu-prof',
    '--cpu-prof-dir=out',
  ])
  assert.deepEqual(Object.keys(options.env), ['TZ', 'NODE_COMPILE_CACHE'])
})

test("The application's preloads run in no thread of a store (nightly)", async (t) => {
  const cwd = temporaryDirectory(t)
  for (const name of ['a', 'b', 'c', 'd']) {
    writeFileSync(join(cwd, `${name}.cjs`), `require('node:fs').writeSync(1, '${name}')`)
  }
  const program = `
    import { open } from ${JSON.stringify(import.meta.resolve('../../src/index.ts'))}
    await using store = await open({ dir: 'data', shards: 1, memoryBytes: 96 * 2 ** 20, durability: 'os' })
    for (let key = 0; key < 70; key++) await store.put('key ' + key, new Uint8Array(1e6), { timeoutMs: 60_000 })`
  writeFileSync(join(cwd, 'program.mjs'), program)
  const env = { ...process.env, NODE_OPTIONS: '--require ./a.cjs --import ./c.cjs' }
  const words = ['-r', './b.cjs', '--import=./d.cjs', 'program.mjs']
  const { stdout } = await promisify(execFile)(process.execPath, words, { cwd, env, timeout: 120_000 })
  assert.equal(stdout, 'abcd')
  assert.notDeepEqual(readdirSync(join(cwd, 'data', 'tables')), [], 'A job thread has run')
})
