import assert from 'node:assert/strict'
import { cpSync, mkdirSync, readdirSync, readFileSync, rmSync, truncateSync, unlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { SunwiseError } from '../../../src/base/errors.ts'
import { deepCheck } from '../../../src/cli/node/deep-check.ts'
import { examine, type Verdict } from '../../../src/cli/node/doctor-command.ts'
import { runCommandLine } from '../../../src/cli/program.ts'
import { open } from '../../../src/index.ts'
import { createCheckpoint } from '../../../src/node/data-directory/checkpoint.ts'
import { checkDirectory, checkTables } from '../../../src/node/data-directory/directory-check.ts'
import { pinFiles } from '../../../src/node/data-directory/pinned-files.ts'
import { FakeTerminal } from '../../cli/fake-terminal.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const MiB = 1024 * 1024
const root = temporaryDirectory()
const keys = 16_000
const nothing = (): void => {}

/** A data directory with tables and a log. */
async function makeData(directory: string): Promise<void> {
  await using store = await open({ dir: directory, shards: 1, memoryBytes: 72 * MiB, durability: 'os' })
  for (let first = 0; first < keys; first += 250) {
    const values = Array.from({ length: 250 }, (_, index) => first + index)
    await Promise.all(values.map((key) => store.put(`key ${key}`, `${key}/${'x'.repeat(5000)}`)))
  }
  // Tables can be checked while a node runs.
  const { tables, records, logs, findings } = await checkDirectory(directory, nothing)
  assert.ok(tables > 0 && records > 0)
  assert.equal(logs, undefined)
  assert.deepEqual(findings, [])
}

test('checkDirectory() and doctor report damaged files, and nothing if all is intact (slow)', async () => {
  const data = join(root, 'data')
  await makeData(data)
  const progress: number[] = []
  const whole = await checkDirectory(data, ({ bytes, bytesTotal }) => progress.push(bytes / bytesTotal))
  assert.deepEqual(whole.findings, [])
  assert.equal(progress.at(-1), 1)
  const inLogs = whole.logs!.reduce((sum, { records }) => sum + records, 0)
  assert.ok(whole.records + inLogs >= keys)
  assert.ok((await deepCheck(data)).every(({ state }) => state === 'ok'))

  const [first, second, third] = readdirSync(join(data, 'tables'))
  assert.ok(third !== undefined)
  const damaged = join(root, 'damaged')
  cpSync(data, damaged, { recursive: true, filter: (path) => !/\/(lock\.|control)/.test(path) })
  const tables = join(damaged, 'tables')
  const bytes = readFileSync(join(tables, first!))
  bytes[40_000] = bytes[40_000]! ^ 1
  writeFileSync(join(tables, first!), bytes)
  truncateSync(join(tables, second!), 5000)
  unlinkSync(join(tables, third))
  const { findings } = await checkDirectory(damaged, nothing)
  assert.equal(findings.length, 3)
  for (const [name, what] of [
    [first, /block \d+ at byte \d+ is damaged/],
    [second, /its footer is damaged or missing/],
    [third, /ENOENT/],
  ] as const) {
    assert.match(findings.find((line) => line.startsWith(`tables/${name}: `)) ?? '', what)
  }
  // The summary counts all tables, so it must not call them damaged.
  const terminal = new FakeTerminal()
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  assert.equal(await runCommandLine(['verify', '--data-dir', damaged], terminal, machinery), 1)
  assert.match(terminal.errorText, /^damage found; checked \d+ tables/m)
  // The quick check reads only the ends of the files.
  const verdict = (await deepCheck(damaged)).find(({ check }) => check === 'tables')
  assert.equal(verdict?.state, 'bad')
  assert.match(verdict.detail, /2 damaged/)

  await assert.rejects(createCheckpoint(damaged, join(root, 'checkpoints', 'first')), { code: 'TABLE_CORRUPT' })
  assert.deepEqual(readdirSync(join(root, 'checkpoints')), [])
})

test('doctor reports table damage that the node has found, also after the node stopped (nightly)', async () => {
  const data = join(root, 'noted')
  await makeData(data)
  const tables = join(data, 'tables')
  for (const name of readdirSync(tables)) {
    const bytes = readFileSync(join(tables, name))
    bytes[40_000] = bytes[40_000]! ^ 1
    writeFileSync(join(tables, name), bytes)
  }
  const settings = { dataDir: data, http: { host: '127.0.0.1', port: 0 }, memory: 72 * MiB, shards: 1 }
  const verdict = async (): Promise<Verdict | undefined> =>
    (await examine(settings, deepCheck)).find(({ check }) => check === 'tables')
  assert.equal((await verdict())?.state, 'ok', 'A quick check reads only the ends of the files')
  {
    await using store = await open({ dir: data, shards: 1, memoryBytes: 72 * MiB, durability: 'os' })
    assert.match((await verdict())!.detail, /no damage is known/)
    const listed = Array.fromAsync(store.list())
    await assert.rejects(listed, (error: SunwiseError) => error.code === 'TABLE_CORRUPT')
    for (let polls = 0; (await verdict())?.state !== 'bad'; polls++) {
      assert.ok(polls < 600, 'The node records the damage')
      await sleep(50)
    }
  }
  const { state, detail } = (await verdict())!
  assert.deepEqual([state, /block \d+ at byte \d+ is damaged/.test(detail)], ['bad', true], detail)
})

test('checkTables() stops if the node no longer holds the tables (nightly)', async () => {
  const data = join(root, 'pinned')
  await makeData(data)
  const opened = await pinFiles(data)
  try {
    let requested = 0
    const source = { ...opened.source, check: async () => void requested++ }
    const { tables, findings } = await checkTables(source, nothing, undefined, 0)
    assert.deepEqual([requested, findings], [tables + 1, []])
    const cut = new SunwiseError('OVERLOADED', 'The node has let go')
    let files = 0
    const count = (progress: { files: number }): void => {
      files = progress.files
    }
    await assert.rejects(checkTables({ ...source, check: () => Promise.reject(cut) }, count, undefined, 0), cut)
    assert.equal(files, 1)
  } finally {
    await opened[Symbol.asyncDispose]()
  }
})

test('checkDirectory() reports a damaged log (slow)', async () => {
  const data = join(root, 'logged')
  {
    await using store = await open({ dir: data, shards: 1, memoryBytes: 72 * MiB })
    for (let key = 0; key < 100; key++) await store.put(`key ${key}`, 'x'.repeat(100))
  }
  const log = join(data, 'log', '1', '0', '00000.wal')
  const bytes = readFileSync(log)
  bytes[3000] = bytes[3000]! ^ 1
  writeFileSync(log, bytes)
  const { findings } = await checkDirectory(data, nothing)
  assert.equal(findings.length, 1)
  assert.match(findings[0]!, /^log of shard 0: .*00000\.wal/)
})

test('a missing log is reported by checkDirectory() and fails a checkpoint (slow)', async () => {
  const data = join(root, 'logless')
  await (await open({ dir: data, shards: 1, memoryBytes: 72 * MiB })).close()
  rmSync(join(data, 'log'), { recursive: true })
  const { findings } = await checkDirectory(data, nothing)
  assert.match(findings.join(), /^log of shard 0: Cannot find the commit log: .* restore a backup, or/)
  const verdict = (await deepCheck(data)).find(({ check }) => check === 'log of shard 0')
  assert.deepEqual([verdict?.state, verdict?.advice], ['bad', undefined])
  await assert.rejects(createCheckpoint(data, join(root, 'none')), /"log\/1\/0" in .* is missing/)
})

test('checkDirectory() explains why a path is not a data directory', async () => {
  const refuses = (path: string, message: RegExp): Promise<void> =>
    assert.rejects(checkDirectory(path, nothing), { code: 'DIRECTORY_UNUSABLE', message })
  const [file, empty] = [join(root, 'file'), join(root, 'empty')]
  writeFileSync(file, '')
  mkdirSync(empty)
  await refuses(join(root, 'nowhere'), /^Cannot read the data directory .*nowhere": it does not exist; name one/)
  await refuses(file, /it is not a directory; name one/)
  await refuses(empty, /there is no catalog in it; name one/)
})
