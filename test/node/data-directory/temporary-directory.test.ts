/** Temporary stores, through `open`. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, readdirSync, symlinkSync, utimesSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { open } from '../../../src/index.ts'
import { rejectsWith } from '../../support/errors.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'
import { runProcess, TestProcess } from '../../support/test-process.ts'

/** Gives this process an empty directory for temporary files, until the test ends. */
function ownTmpdir(t: TestContext): string {
  const before = process.env['TMPDIR']
  const directory = temporaryDirectory(t)
  process.env['TMPDIR'] = directory
  t.after(() => {
    if (before === undefined) delete process.env['TMPDIR']
    else process.env['TMPDIR'] = before
  })
  return directory
}

/** Returns the command of a program that has `open`. */
function programOf(code: string, ...flags: string[]): string[] {
  const head = `import { open } from ${JSON.stringify(import.meta.resolve('../../../src/index.ts'))}`
  return [process.execPath, ...flags, '--input-type=module', '-e', `${head}\n${code}`]
}

test('Each temporary store has its own data, and removes it when it closes (slow)', async (t) => {
  const parent = ownTmpdir(t)
  const listeners = process.listenerCount('exit')
  const [first, second] = await Promise.all([open({ temporary: true }), open({ dir: ':memory:' })])
  await first.put('a', 1)
  assert.deepEqual([await first.has('a'), await second.has('a')], [true, false])
  assert.deepEqual([readdirSync(parent).length, existsSync(':memory:')], [2, false])
  await Promise.all([first.close(), second.close()])
  assert.deepEqual([readdirSync(parent), process.listenerCount('exit')], [[], listeners])
})

test('A temporary store that cannot start leaves nothing', async (t) => {
  const parent = ownTmpdir(t)
  await rejectsWith(open({ temporary: true, shards: -1 }), 'BAD_CONFIG')
  await rejectsWith(open({ temporary: true, dir: parent }), 'BAD_CONFIG', 'none', /leave out 'dir'/)
  await rejectsWith(open({ temporary: 'yes' as never }), 'BAD_CONFIG', 'none', /true or false/)
  await rejectsWith(open({ dir: undefined }), 'BAD_CONFIG', 'none', /temporary: true/)
  assert.deepEqual(readdirSync(parent), [])
  process.env['TMPDIR'] = join(parent, 'absent')
  await rejectsWith(open({ temporary: true }), 'DIRECTORY_UNUSABLE', 'none', /TMPDIR/)
})

test('open() refuses names that are not meant as directories', async () => {
  for (const [dir, advice] of [
    ['file::memory:?cache=shared', /temporary: true/],
    ['memory://', /temporary: true/],
    ['file:///var/data', /fileURLToPath/],
    ['http://127.0.0.1:7070', /connect/],
    ['redis://localhost', /connect/],
    ['~/data', /home directory/],
  ] as const) {
    await rejectsWith(open({ dir }), 'BAD_CONFIG', 'none', advice)
  }
})

test('A temporary store that is still open is removed when the process exits (nightly)', async (t) => {
  const parent = ownTmpdir(t)
  const writes = `const store = await open({ temporary: true }); await store.put('a', 1); store.put('b', 2)`
  for (const [end, code] of [
    ['', 0],
    ['process.exit(3)', 3],
  ] as const) {
    const exit = await runProcess(programOf(`${writes}\n${end}`))
    assert.deepEqual([exit.code, readdirSync(parent)], [code, []], exit.stderr)
  }
})

test('A temporary store removes the directories of killed processes, and no others (nightly)', async (t) => {
  const parent = ownTmpdir(t)
  await using running = await open({ temporary: true })
  const nameOf = (suffix: string): string => join(parent, `sunwise-temporary-${suffix}`)
  for (const path of [nameOf('starts'), nameOf('of-mine'), join(parent, 'target')]) mkdirSync(path)
  writeFileSync(join(parent, 'target', 'lock.1'), '')
  symlinkSync(join(parent, 'target'), nameOf('linked'))
  utimesSync(nameOf('of-mine'), 0, 0)
  const kept = readdirSync(parent)
  await using killed = new TestProcess(
    programOf('await open({ temporary: true }); console.log(); setInterval(() => {}, 1e3)'),
  )
  await killed.nextLine()
  await killed.kill()
  mkdirSync(nameOf('failed'))
  utimesSync(nameOf('failed'), 0, 0)
  assert.equal(readdirSync(parent).length, kept.length + 2)

  await (await open({ temporary: true })).close()
  assert.deepEqual(readdirSync(parent), kept)
  assert.equal((await running.put('a', 1)).siblings, 1)
})

test('No thread of a temporary store syncs, but a store that opens later does (nightly)', async (t) => {
  const parent = ownTmpdir(t)
  const hook = `
    import fs from 'node:fs'
    import { syncBuiltinESMExports } from 'node:module'
    import { preloadInAllThreads } from ${JSON.stringify(import.meta.resolve('../../support/all-threads.ts'))}
    preloadInAllThreads(import.meta.url)
    for (const name of ['fsync', 'fsyncSync', 'fdatasync', 'fdatasyncSync']) {
      const original = fs[name]
      fs[name] = (...values) => (fs.writeSync(1, 's'), original(...values))
    }
    syncBuiltinESMExports()`
  const code = `
    import { globSync, writeSync } from 'node:fs'
    const store = await open({ temporary: true, memoryBytes: 64 * 2 ** 20 })
    // Job threads write the tables.
    for (let key = 0; globSync(process.env.TMPDIR + '/*/tables/*.sst').length < 2; key++)
      await store.put(String(key), new Uint8Array(500_000), { durability: 'sync' })
    await store.close()
    writeSync(1, '|')
    await (await open({ dir: ${JSON.stringify(join(parent, 'data'))}, shards: 1, memoryBytes: 64 * 2 ** 20 })).close()`
  const { stdout, stderr } = await runProcess(
    programOf(code, '--import', `data:text/javascript,${encodeURIComponent(hook)}`),
  )
  assert.match(stdout, /^\|s+$/, stderr)
})
