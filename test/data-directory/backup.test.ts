/**
 * Tests backups through the library: their content, the cost of repeated backups, and damage
 * reports.
 */
import assert from 'node:assert/strict'
import {
  cpSync,
  existsSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  symlinkSync,
  truncateSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs'
import { open as openFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { mock, test } from 'node:test'
import type { ErrorCode, SunwiseError } from '../../src/base/errors.ts'
import { runCommandLine } from '../../src/cli/program.ts'
import { restoreBackup, verifyBackup } from '../../src/data-directory/backup.ts'
import { manifestName, readManifest, restoringName } from '../../src/data-directory/backup-manifest.ts'
import { createBackup, openSource } from '../../src/data-directory/backup-source.ts'
import { ControlClient } from '../../src/data-directory/control-socket.ts'
import { NodeRecord } from '../../src/data-directory/node-record.ts'
import { type LocalStore, type OpenOptions, open } from '../../src/index.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { tableFileName } from '../../src/storage/tables/table-catalog.ts'
import { FakeTerminal } from '../cli/fake-terminal.ts'
import { rejectsWith } from '../support/errors.ts'
import { applicationLogger } from '../support/event-log.ts'
import { temporaryDirectory, temporaryPath } from '../support/temporary-directory.ts'
import { until } from '../support/wait.ts'

const MiB = 1024 * 1024
const root = temporaryDirectory()
const nothing = (): void => {}

const openStore = (dir: string, options: Partial<OpenOptions> = {}): Promise<LocalStore> =>
  open({ dir, shards: 1, memoryBytes: 72 * MiB, valueBytesMax: 16_384, durability: 'os', ...options })

const contentOf = (key: number, round: number): string => `${key}/${round}/${'x'.repeat(14_000 + (key % 7) * 300)}`

/** Writes keys `from` to `to`, and waits for all writes. */
async function fill(store: LocalStore, from: number, to: number, round: number): Promise<void> {
  for (let first = from; first < to; first += 256) {
    const keys = Array.from({ length: Math.min(256, to - first) }, (_, index) => first + index)
    await Promise.all(keys.map((key) => store.put(`key ${key}`, contentOf(key, round))))
  }
}

async function textOf(store: LocalStore, key: number): Promise<string | undefined> {
  const entry = await store.get(`key ${key}`)
  return entry === undefined ? undefined : new TextDecoder().decode(entry.value)
}

async function actorOf(directory: string): Promise<string> {
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  try {
    const { low, high } = new NodeRecord(catalog).actor!
    return `${low}/${high}`
  } finally {
    await catalog.close()
  }
}

const tablesOf = (backups: string): string[] => readdirSync(join(backups, 'tables')).sort()

/**
 * Returns a table of an unused directory of which no part was compacted into other tables, so that
 * damage anywhere in it matters.
 */
async function wholeTableOf(directory: string): Promise<string> {
  const { source, close } = await openSource(directory)
  await close()
  const { rows, stats } = source.shards[0]!
  const whole = rows.find(({ tableId, firstPartition, endPartition }) =>
    stats.some(
      (of) => of.tableId === tableId && of.firstPartition === firstPartition && of.endPartition === endPartition,
    ),
  )
  return tableFileName(whole!.tableId)
}

/** A data directory with tables and a log, and its backup. Tests must not change them. */
const present = { data: temporaryPath(), backups: temporaryPath() }
const keys = 5000

// Not in a `before` hook, whose requests would time out while other test files load.
{
  await using store = await openStore(present.data)
  await fill(store, 0, keys, 1)
  await store.putBucket('other', { ttlMs: 3_600_000 })
  await store.bucket('other').put('a', 'b')
  await store.backup(present.backups)
}

test('Store.backup() contains every write acknowledged before it, despite concurrent writes (slow)', async () => {
  const [data, backups, restored] = [temporaryPath(), temporaryPath(), temporaryPath()]
  const deleted = 200
  const rewritten = 1500
  cpSync(present.data, data, { recursive: true })
  {
    await using store = await openStore(data)
    for (let key = 0; key < deleted; key++) await store.delete(`key ${key}`)
    let rounds = 0
    let isOver = false
    const writing = (async () => {
      for (let round = 2; !isOver; round++) {
        await fill(store, deleted, rewritten, round)
        rounds = round
      }
    })()
    const seen: number[] = []
    await store.backup(backups, { onProgress: ({ bytes }) => seen.push(bytes) })
    isOver = true
    await writing
    assert.ok(rounds >= 2, 'Writes continued during the backup')
    assert.ok(seen.length > 2 && seen.every((bytes, index) => index === 0 || bytes >= seen[index - 1]!))
  }
  assert.ok(tablesOf(backups).length > 0, 'The backup contains tables')
  assert.deepEqual(await verifyBackup(backups, 1, nothing), [])
  await restoreBackup(backups, 1, restored, nothing)
  for (const shards of [2, 1]) {
    await using store = await openStore(restored, { shards, memoryBytes: 140 * MiB })
    for (let key = 0; key < keys; key++) {
      const text = await textOf(store, key)
      if (key < deleted) assert.equal(text, undefined, `key ${key} was deleted before`)
      else if (key >= rewritten) assert.equal(text, contentOf(key, 1))
      else
        assert.equal(text, contentOf(key, Number(text?.split('/')[1] ?? 0)), `key ${key} has a value that it once had`)
    }
    assert.equal(new TextDecoder().decode((await store.bucket('other').get('a'))?.value), 'b')
    await fill(store, 0, 10, 99)
    assert.equal(await textOf(store, 5), contentOf(5, 99))
    await store.delete('key 5')
    for (let key = 0; key < deleted; key++) await store.delete(`key ${key}`)
  }
  assert.notEqual(await actorOf(restored), await actorOf(data), 'The restored node writes under a new actor')
})

test('a backup of an unused data directory can be restored (slow)', async () => {
  const [backups, restored] = [temporaryPath(), temporaryPath()]
  const { number } = await createBackup({
    dataDirectory: present.data,
    directory: backups,
    keep: 1,
    onProgress: nothing,
  })
  assert.equal(number, 1)
  await restoreBackup(backups, 1, restored, nothing)
  await using store = await openStore(restored)
  for (let key = 0; key < keys; key += 7) assert.equal(await textOf(store, key), contentOf(key, 1))
  const other = (await store.buckets()).find(({ name }) => name === 'other')
  assert.equal(other?.ttlMs, 3_600_000)
})

test('a second backup copies only new tables; the oldest beyond `keep` go, and what only they named (slow)', async () => {
  const backups = temporaryPath()
  cpSync(present.data, `${present.data}-copy`, { recursive: true, filter: (path) => !/\/(lock\.|control)/.test(path) })
  await using store = await openStore(`${present.data}-copy`)
  const first = await store.backup(backups, { keep: 2 })
  const early = new Set(tablesOf(backups))
  const second = await store.backup(backups, { keep: 2 })
  assert.ok(first.bytes > 4 * MiB && early.size > 0)
  assert.equal(first.bytesCopied, first.bytes)
  // Tables compacted between the two backups are new.
  const fresh = readManifest(backups, 2).files.filter(([path]) => !early.has(path.replace('tables/', '')))
  const freshBytes = fresh.reduce((sum, [, bytes]) => sum + bytes, 0)
  assert.ok(second.bytesCopied <= freshBytes, `${second.bytesCopied} bytes copied, of ${freshBytes} that are new`)
  for (let round = 2; round < 8; round++) {
    await fill(store, 0, keys, round)
    await store.backup(backups, { keep: 2 })
  }
  assert.deepEqual(
    readdirSync(backups).filter((name) => name.endsWith('.json')),
    [manifestName(7), manifestName(8)],
  )
  assert.deepEqual(readdirSync(join(backups, 'logs')), ['000007', '000008'])
  const named = new Set([7, 8].flatMap((number) => readManifest(backups, number).files.map(([path]) => path)))
  assert.deepEqual(
    tablesOf(backups),
    [...named].flatMap((path) => (path.startsWith('tables/') ? [path.slice(7)] : [])).sort(),
  )
  assert.ok(tablesOf(backups).some((name) => !early.has(name)))
  assert.deepEqual(await verifyBackup(backups, 7, nothing), [])
  assert.deepEqual(await verifyBackup(backups, 8, nothing), [])
})

test('verify reports every damaged file, and restore refuses the backup without changes', async () => {
  const backups = temporaryPath()
  cpSync(present.backups, backups, { recursive: true })
  const { files } = readManifest(backups, 1)
  assert.ok(files.some(([path]) => path.startsWith('tables/')) && files.some(([path]) => path.startsWith('logs/')))
  for (const [index, [path, bytes]] of files.entries()) {
    const file = join(backups, path)
    const whole = readFileSync(file)
    assert.equal(whole.length, bytes)
    if (index % 3 === 0) {
      const flipped = Buffer.from(whole)
      const at = (bytes * 7919) % Math.max(1, bytes - 1)
      flipped[at] = flipped[at]! ^ (1 << (index % 8))
      writeFileSync(file, flipped)
    } else if (index % 3 === 1) truncateSync(file, bytes - 1)
    else unlinkSync(file)
    const findings = await verifyBackup(backups, 1, nothing)
    assert.equal(findings.length, 1)
    assert.ok(findings[0]!.startsWith(`${path}: `), findings[0]!)
    const target = temporaryPath()
    const { message } = await rejectsWith(restoreBackup(backups, 1, target, nothing), 'BACKUP_CORRUPT')
    assert.ok(message.includes(path))
    assert.equal(existsSync(target), false)
    writeFileSync(file, whole)
  }
  assert.deepEqual(await verifyBackup(backups, 1, nothing), [])
  // A removed table is copied again, which also repairs the earlier backups.
  const options = { dataDirectory: present.data, directory: backups, keep: 3, onProgress: nothing }
  await createBackup(options)
  unlinkSync(join(backups, 'tables', await wholeTableOf(present.data)))
  await createBackup(options)
  for (const number of [1, 2, 3]) assert.deepEqual(await verifyBackup(backups, number, nothing), [])
})

test('a manifest is refused if a bit is flipped or its end is missing', () => {
  const backups = temporaryPath()
  mkdirSync(backups)
  const whole = readFileSync(join(present.backups, manifestName(1)))
  const refuses = (content: Buffer): void => {
    writeFileSync(join(backups, manifestName(1)), content)
    assert.throws(() => readManifest(backups, 1), { code: 'BACKUP_CORRUPT' })
  }
  for (let bit = 0; bit < whole.length * 8; bit += 997) {
    const flipped = Buffer.from(whole)
    flipped[bit >> 3] = flipped[bit >> 3]! ^ (1 << (bit & 7))
    // A changed line ending may be harmless. Every other bit matters.
    if (bit >> 3 < whole.length - 1) refuses(flipped)
  }
  for (let bytes = 0; bytes < whole.length - 1; bytes += 501) refuses(whole.subarray(0, bytes))
})

test('a damaged manifest does not affect other backups, and its tables are kept', async () => {
  const [data, backups] = [temporaryPath(), temporaryPath()]
  await using store = await openStore(data)
  await store.put('a', 'b')
  for (let number = 1; number <= 4; number++) await store.backup(backups)
  truncateSync(join(backups, manifestName(2)), 100)
  const table = join(backups, 'tables', '00000000000000ff.sst')
  writeFileSync(table, 'only backup 2 names it')

  const terminal = new FakeTerminal()
  const machinery = { startServer: () => assert.fail('The command must not start a server') }
  assert.equal(await runCommandLine(['backup', 'list', backups], terminal, machinery), 1)
  assert.match(terminal.output, /^1 .*\n2 .*manifest-000002\.json.* damaged.*\n3 .*\n4 .*\n$/)

  const { number, damaged } = await store.backup(backups)
  assert.equal(number, 5)
  assert.match(damaged.join(), /^[^,]*manifest-000002\.json[^,]* damaged/)
  assert.ok(existsSync(table))
  // Once all kept backups are newer, the table is removed like any other.
  await store.backup(backups, { keep: 2 })
  assert.deepEqual(
    readdirSync(backups).filter((name) => name.endsWith('.json')),
    [manifestName(5), manifestName(6)],
  )
  assert.equal(existsSync(table), false)
  assert.deepEqual((await store.backup(backups)).damaged, [])
})

test('a backup refuses a directory with other files, and a store refuses to open a backup', async () => {
  await using store = await openStore(temporaryPath())
  await store.put('a', 'b')
  const strange = temporaryPath()
  mkdirSync(strange)
  writeFileSync(join(strange, 'letters'), 'dear')
  await rejectsWith(store.backup(strange), 'DIRECTORY_UNUSABLE')
  assert.deepEqual(readdirSync(strange), ['letters'])
  const { dataDirectory } = { dataDirectory: present.data }
  const tables = readdirSync(join(dataDirectory, 'tables'))
  await rejectsWith(store.backup(dataDirectory), 'DIRECTORY_UNUSABLE')
  assert.deepEqual(readdirSync(join(dataDirectory, 'tables')), tables)
  const { message } = await rejectsWith(store.backup(present.backups), 'BACKUP_CORRUPT')
  assert.match(message, /another node/)
  const before = tablesOf(present.backups)
  await rejectsWith(openStore(present.backups), 'DIRECTORY_UNUSABLE')
  assert.deepEqual(tablesOf(present.backups), before)
  await rejectsWith(restoreBackup(present.backups, 1, present.data, nothing), 'DIRECTORY_UNUSABLE')
  const none = temporaryPath()
  await rejectsWith(
    createBackup({ dataDirectory: none, directory: temporaryPath(), keep: 1, onProgress: nothing }),
    'DIRECTORY_UNUSABLE',
  )
})

test('a backup never removes files that do not belong to a backup', async () => {
  await using store = await openStore(temporaryPath())
  await store.put('a', 'b')
  for (const [folder, name] of [
    ['tables', 'customers.csv'],
    ['tables', 'letters.part'],
    ['tables', '0123456789abcdef'],
    ['logs', 'app.log'],
    ['', 'draft.json.part'],
  ] as const) {
    const strange = temporaryPath()
    mkdirSync(join(strange, folder), { recursive: true })
    writeFileSync(join(strange, folder, name), 'dear')
    const { message } = await rejectsWith(store.backup(strange), 'DIRECTORY_UNUSABLE')
    assert.ok(message.includes(name), message)
    assert.deepEqual(readdirSync(join(strange, folder)), [name])
  }
  const shared = temporaryPath()
  await store.backup(shared)
  mkdirSync(join(shared, 'tables', 'notes'))
  await rejectsWith(store.backup(shared), 'DIRECTORY_UNUSABLE')
  assert.ok(existsSync(join(shared, 'tables', 'notes')))
})

test('a backup and a data directory must not contain each other', async () => {
  const data = temporaryPath()
  await using store = await openStore(data)
  await store.put('a', 'b')
  const link = temporaryPath()
  symlinkSync(data, link)
  for (const inside of [
    data,
    join(data, 'backups'),
    join(data, 'tables', 'b'),
    join(link, 'x', 'y'),
    `${data}/../${basename(data)}/z`,
  ]) {
    await rejectsWith(store.backup(inside), 'DIRECTORY_UNUSABLE')
    assert.equal(existsSync(inside) && inside !== data, false, inside)
  }
  await rejectsWith(store.backup(''), 'DIRECTORY_UNUSABLE')
  const backups = temporaryPath()
  await store.backup(backups)
  const before = readdirSync(backups)
  for (const target of [backups, join(backups, 'new'), join(backups, 'tables', 'new')]) {
    await rejectsWith(restoreBackup(backups, 1, target, nothing), 'DIRECTORY_UNUSABLE')
    assert.deepEqual(readdirSync(backups), before)
  }
  const strange = temporaryPath()
  mkdirSync(strange)
  writeFileSync(join(strange, 'letters'), 'dear')
  await rejectsWith(restoreBackup(backups, 1, strange, nothing), 'DIRECTORY_UNUSABLE')
  assert.deepEqual(readdirSync(strange), ['letters'], 'the foreign directory is unchanged, without even a lock file')
  await store.backup(backups)
})

test('a target that cannot be a directory is refused with DIRECTORY_UNUSABLE', { timeout: 60_000 }, async () => {
  await using store = await openStore(temporaryPath())
  const file = temporaryPath()
  writeFileSync(file, '')
  const dangling = temporaryPath()
  symlinkSync(join(root, 'nowhere'), dangling)
  for (const target of [file, join(file, 'below'), dangling, '/proc/sunwise/below']) {
    await rejectsWith(store.backup(target), 'DIRECTORY_UNUSABLE')
    await rejectsWith(restoreBackup(present.backups, 1, target, nothing), 'DIRECTORY_UNUSABLE')
  }
})

test('an interrupted restore prevents a start, and can be repeated (slow)', async () => {
  const restored = temporaryPath()
  let isFirst = true
  await assert.rejects(
    restoreBackup(present.backups, 1, restored, ({ files }) => {
      if (files === 2 && isFirst) throw new Error('cut')
      isFirst = files < 2
    }),
  )
  assert.ok(existsSync(join(restored, restoringName)))
  const { message } = await rejectsWith(openStore(restored), 'DIRECTORY_UNUSABLE')
  assert.match(message, /run the restore again/)
  await restoreBackup(present.backups, 1, restored, nothing)
  await using store = await openStore(restored)
  for (let key = 0; key < keys; key += 11) assert.equal(await textOf(store, key), contentOf(key, 1))
})

test('a backup to a full disk fails with DISK_FULL, and earlier backups stay intact (slow)', async () => {
  const backups = temporaryPath()
  await using store = await openStore(temporaryPath())
  await fill(store, 0, keys, 1)
  await store.backup(backups)
  await fill(store, 0, keys, 2)
  const handle = await openFile(join(root, 'any'), 'w')
  const prototype = Object.getPrototypeOf(handle) as { write: (...values: unknown[]) => Promise<unknown> }
  await handle.close()
  const { write } = prototype
  for (const nth of [1, 20, 60]) {
    let calls = 0
    const full = mock.method(prototype, 'write', function (this: unknown, ...values: unknown[]) {
      if (++calls >= nth) return Promise.reject(Object.assign(new Error('no space'), { code: 'ENOSPC' }))
      return write.apply(this as never, values)
    })
    await rejectsWith(store.backup(backups), 'DISK_FULL').finally(() => full.mock.restore())
    assert.deepEqual(await verifyBackup(backups, 1, nothing), [])
    assert.equal(existsSync(join(backups, manifestName(2))), false)
  }
  await store.backup(backups)
  assert.deepEqual(await verifyBackup(backups, 2, nothing), [])
  assert.deepEqual(
    tablesOf(backups).filter((name) => name.endsWith('.part')),
    [],
  )
})

test('only one backup runs at a time, and an aborted backup releases its files (slow)', async () => {
  const data = temporaryPath()
  await using store = await openStore(data)
  await fill(store, 0, keys, 1)
  const client = await ControlClient.connect(data)
  assert.ok(client !== undefined)
  await client.pin()
  await rejectsWith(store.backup(temporaryPath()), 'OVERLOADED')
  const pinned = readdirSync(join(data, 'tables'))
  await client.check()
  await client.releaseLogs()
  for (let round = 2; round < 6; round++) await fill(store, 0, keys, round)
  const during = new Set(readdirSync(join(data, 'tables')))
  assert.ok(
    pinned.every((name) => during.has(name)),
    'Pinned tables are not deleted',
  )
  client.close()
  for (let round = 6; pinned.every((name) => existsSync(join(data, 'tables', name))); round++) {
    assert.ok(round < 60, 'The tables are deleted after the pin ends')
    await fill(store, 0, 1000, round)
  }
  const backups = temporaryPath()
  const aborting = new AbortController()
  const { outcome } = await rejectsWith(
    store.backup(backups, { signal: aborting.signal, onProgress: () => aborting.abort() }),
    'ABORTED',
  )
  assert.equal(outcome, 'none')
  assert.deepEqual(
    readdirSync(backups).filter((name) => name.endsWith('.json')),
    [],
  )
  await store.backup(backups)
  assert.deepEqual(await verifyBackup(backups, 1, nothing), [])
})

test('the control socket rejects invalid requests, and is replaced after a crash', async () => {
  const data = temporaryPath()
  {
    await using store = await openStore(data)
    await store.put('a', 'b')
    const client = await ControlClient.connect(data)
    await rejectsWith(client!.check(), 'BAD_REQUEST')
    await rejectsWith(client!.releaseLogs(), 'BAD_REQUEST')
    // Long backups send many requests, which must not cause warnings.
    const warnings: unknown[] = []
    const note = (warning: unknown): void => void warnings.push(warning)
    process.on('warning', note)
    for (let requested = 0; requested < 20; requested++) assert.deepEqual(await client!.damage(), [])
    await new Promise((resolve) => setImmediate(resolve))
    process.off('warning', note)
    assert.deepEqual(warnings, [])
    client!.close()
    const { createConnection } = await import('node:net')
    const socket = createConnection(join(data, 'control'))
    for (const request of ['what?\n', '{"op":"other"}\n', '{"op":"damage"}\n{"op":"damage"}\n']) {
      const response = await new Promise<string>((resolve) => {
        socket.once('data', (bytes) => resolve(bytes.toString()))
        socket.write(request)
      })
      assert.equal(JSON.parse(response).error?.code, 'BAD_REQUEST', request)
    }
    const closed = new Promise((resolve) => socket.on('close', resolve))
    socket.on('error', nothing)
    socket.write('x'.repeat(9000))
    await closed
  }
  assert.equal(await ControlClient.connect(data), undefined)
  // A socket file left by a dead node, on which nobody listens.
  writeFileSync(join(data, 'control'), '')
  await using store = await openStore(data)
  await store.backup(temporaryPath())
  assert.equal(new TextDecoder().decode((await store.get('a'))?.value), 'b')
})

test('Store.backup() refuses a damaged table, and leaves earlier backups intact (slow)', async () => {
  const data = temporaryPath()
  cpSync(present.data, data, { recursive: true, filter: (path) => !/\/(lock\.|control)/.test(path) })
  const backups = temporaryPath()
  const options = { dataDirectory: data, directory: backups, keep: 2, onProgress: nothing }
  const table = await wholeTableOf(data)
  const path = join(data, 'tables', table)
  // A running store compacts its tables and removes them, except damaged ones. So the table is
  // damaged and repaired while the store is closed.
  await createBackup(options)
  unlinkSync(join(backups, 'tables', table))
  const whole = readFileSync(path)
  const damaged = Buffer.from(whole)
  damaged[100_000] = damaged[100_000]! ^ 4
  writeFileSync(path, damaged)
  {
    await using store = await openStore(data)
    const { message } = await rejectsWith(store.backup(backups), 'TABLE_CORRUPT')
    assert.ok(message.includes(`${table}": block `), message)
    // A member of a cluster refuses --salvage.
    assert.match(message, /In a cluster, restart .* On a single node, .* --salvage/)
    assert.ok(!tablesOf(backups).includes(table), "A partial copy does not have a table's name")
  }
  writeFileSync(path, whole)
  await createBackup(options)
  for (const number of [1, 2]) assert.deepEqual(await verifyBackup(backups, number, nothing), [])
})

test('damage in the restored backup of a member fails only the keys of the damaged block (slow)', async () => {
  const [data, backups, restored] = [temporaryPath(), temporaryPath(), temporaryPath()]
  cpSync(present.data, data, { recursive: true, filter: (path) => !/\/(lock\.|control)/.test(path) })
  {
    await using first = await openStore(data, { peer: '127.0.0.1:0' })
    await using _second = await openStore(temporaryPath(), { join: [first.peerAddress!] })
    const sharesAll = async (): Promise<boolean> =>
      (await first.members()).filter(({ partitions }) => partitions === 1024).length === 2
    await until('Both members hold every partition', sharesAll)
    await first.backup(backups)
  }
  await restoreBackup(backups, 1, restored, nothing)
  for (const table of readdirSync(join(restored, 'tables'))) {
    const bytes = readFileSync(join(restored, 'tables', table))
    bytes[100_000] = bytes[100_000]! ^ 4
    writeFileSync(join(restored, 'tables', table), bytes)
  }
  const log: string[] = []
  await using store = await openStore(restored, { logger: applicationLogger(log) })
  const failures = async (): Promise<Set<ErrorCode>> => {
    const codes = new Set<ErrorCode>()
    for (let key = 0; key < keys; key++)
      await store.get(`key ${key}`, { timeoutMs: 1000 }).catch(({ code }: SunwiseError) => codes.add(code))
    return codes
  }
  await failures()
  await until('A check confirms the damage', () => log.some((line) => line.includes('is damaged')))
  assert.deepEqual([...(await failures())], ['TABLE_CORRUPT'])
})

test('a backup fails if a table is missing or truncated, and reports the table (slow)', async () => {
  const data = temporaryPath()
  cpSync(present.data, data, { recursive: true, filter: (path) => !/\/(lock\.|control)/.test(path) })
  const table = await wholeTableOf(data)
  renameSync(join(data, 'tables', table), join(data, 'gone'))
  const backups = temporaryPath()
  const options = { dataDirectory: data, directory: backups, keep: 1, onProgress: nothing }
  const { message } = await rejectsWith(createBackup(options), 'TABLE_CORRUPT')
  assert.ok(message.includes(`${table}": it is missing`), message)
  writeFileSync(join(data, 'tables', table), readFileSync(join(data, 'gone')).subarray(0, 70_000))
  const short = await rejectsWith(createBackup(options), 'TABLE_CORRUPT')
  assert.match(short.message, /it ends after 70000 of \d+ bytes/)
  renameSync(join(data, 'gone'), join(data, 'tables', table))
  await createBackup(options)
})
