/** Tests checkpoints: their content, their targets, interruptions, and damage. */
import assert from 'node:assert/strict'
import {
  cpSync,
  existsSync,
  fstatSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs'
import { type FileHandle, open as openFile } from 'node:fs/promises'
import { basename, join } from 'node:path'
import { mock, test } from 'node:test'
import type { ErrorCode, SunwiseError } from '../../../src/base/errors.ts'
import { tableFileName } from '../../../src/engine/storage/tables/table-catalog.ts'
import { type LocalStore, type OpenOptions, open } from '../../../src/index.ts'
import { createCheckpoint } from '../../../src/node/data-directory/checkpoint.ts'
import { ControlClient } from '../../../src/node/data-directory/control-socket.ts'
import { checkDirectory } from '../../../src/node/data-directory/directory-check.ts'
import { NodeRecord } from '../../../src/node/data-directory/node-record.ts'
import { pinFiles } from '../../../src/node/data-directory/pinned-files.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { succeed } from '../../cli/run-command.ts'
import { rejectsWith } from '../../support/errors.ts'
import { applicationLogger } from '../../support/event-log.ts'
import { lazy } from '../../support/lazy.ts'
import { temporaryDirectory, temporaryPath } from '../../support/temporary-directory.ts'
import { patient, until } from '../../support/wait.ts'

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

async function idsOf(directory: string): Promise<{ actor: string; clusterId: string }> {
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  try {
    const { actor, identity } = new NodeRecord(catalog)
    return { actor: `${actor!.low}/${actor!.high}`, clusterId: identity!.clusterId }
  } finally {
    await catalog.close()
  }
}

const findingsOf = async (directory: string) => (await checkDirectory(directory, nothing)).findings

async function fileHandlePrototype(): Promise<FileHandle> {
  await using handle = await openFile(join(root, 'any'), 'w')
  return Object.getPrototypeOf(handle)
}

/**
 * Returns a table of an unused directory of which no part was compacted into other tables, so that
 * damage anywhere in it matters.
 */
async function wholeTableOf(directory: string): Promise<string> {
  const { source, [Symbol.asyncDispose]: close } = await pinFiles(directory)
  await close()
  const { rows, stats } = source.shards[0]!
  const whole = rows.find(({ tableId, firstPartition, endPartition }) =>
    stats.some(
      (of) => of.tableId === tableId && of.firstPartition === firstPartition && of.endPartition === endPartition,
    ),
  )
  return tableFileName(whole!.tableId)
}

const keys = 5000

/** A data directory with tables and a log, and its checkpoint. Tests must not change them. */
const sharedDirectories = lazy(async () => {
  const paths = { data: temporaryPath(), checkpoint: temporaryPath() }
  await using store = await openStore(paths.data)
  await fill(store, 0, keys, 1)
  await store.putBucket('other', { ttlMs: 3_600_000 })
  await store.bucket('other').put('a', 'b')
  await store.checkpoint(paths.checkpoint)
  return paths
})

test('Store.checkpoint() contains every write acknowledged before it, despite concurrent writes (slow)', async () => {
  const [data, restored] = [temporaryPath(), temporaryPath()]
  const deleted = 200
  const rewritten = 1500
  cpSync((await sharedDirectories()).data, data, { recursive: true })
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
    await store.checkpoint(restored, { onProgress: ({ bytes }) => seen.push(bytes) })
    isOver = true
    await writing
    assert.ok(rounds >= 2, 'Writes continued during the checkpoint')
    assert.ok(seen.length > 2 && seen.every((bytes, index) => index === 0 || bytes >= seen[index - 1]!))
  }
  assert.ok(readdirSync(join(restored, 'tables')).length > 0, 'The checkpoint contains tables')
  assert.deepEqual(await findingsOf(restored), [])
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
  const [copy, original] = [await idsOf(restored), await idsOf(data)]
  assert.notEqual(copy.actor, original.actor, 'The copy writes under a new actor')
  assert.notEqual(copy.clusterId, original.clusterId)
})

test('sunwise checkpoint copies a stopped store (slow)', async () => {
  const restored = temporaryPath()
  const { errors } = await succeed(`checkpoint ${restored} --data-dir ${(await sharedDirectories()).data}`)
  assert.match(errors, /checkpoint ".*": \d+ files/)
  await using store = await openStore(restored)
  for (let key = 0; key < keys; key += 7) assert.equal(await textOf(store, key), contentOf(key, 1))
  const other = (await store.buckets()).find(({ name }) => name === 'other')
  assert.equal(other?.ttlMs, 3_600_000)
})

test('verify reports damage at the end of the log of a checkpoint, and a store refuses it (slow)', async () => {
  const target = temporaryPath()
  {
    await using store = await openStore(temporaryPath())
    await store.put('a', 'the last write')
    await store.checkpoint(target)
  }
  assert.deepEqual(await findingsOf(target), [])
  const log = join(target, 'log/1/0')
  const path = readdirSync(log)
    .map((name) => join(log, name))
    .find((each) => readFileSync(each).includes('the last write'))!
  const whole = readFileSync(path)
  const at = whole.indexOf('the last write')
  for (const damaged of [whole.with(at, 0), whole.subarray(0, at)]) {
    writeFileSync(path, damaged)
    assert.match((await findingsOf(target)).join(), /^log of shard 0: .* is damaged/)
  }
  await rejectsWith(openStore(target), 'LOG_CORRUPT')
})

test('a later context of the original does not replace a write to its checkpoint (slow)', async () => {
  const target = temporaryPath()
  await using original = await openStore(temporaryPath())
  await original.put('a', 'shared')
  const { context } = (await original.get('a'))!
  await original.checkpoint(target)
  await original.put('a', 'original', { context })
  await using copy = await openStore(target)
  assert.equal((await copy.put('a', 'copy', { context })).siblings, 1)
  const later = (await original.get('a'))!
  assert.equal((await copy.put('a', 'concurrent', { context: later.context })).siblings, 2)
})

test('a member of a cluster refuses a checkpoint, running or stopped (slow)', async () => {
  const [data, target] = [temporaryPath(), temporaryPath()]
  const refusal = { code: 'DIRECTORY_UNUSABLE', message: /member of a cluster; use "sunwise backup create"/ }
  {
    await using member = await openStore(data, { peer: '127.0.0.1:0' })
    await assert.rejects(member.checkpoint(target), refusal)
  }
  await assert.rejects(createCheckpoint(data, target), refusal)
  assert.equal(existsSync(target), false)
})

test('a checkpoint leaves an existing directory unchanged, even one that appears during the copy (slow)', async () => {
  await using store = await openStore(temporaryPath())
  const target = temporaryPath()
  const occupy = (): void => {
    mkdirSync(target, { recursive: true })
    writeFileSync(join(target, 'letters'), 'dear')
  }
  await rejectsWith(store.checkpoint(target, { onProgress: occupy }), 'DISK_FAILED')
  await rejectsWith(store.checkpoint(target), 'DIRECTORY_UNUSABLE')
  assert.deepEqual(readdirSync(target), ['letters'])
  await rejectsWith(createCheckpoint(temporaryPath(), temporaryPath()), 'DIRECTORY_UNUSABLE')
})

test('a checkpoint must not be inside the data directory (slow)', async () => {
  const data = temporaryPath()
  await using store = await openStore(data)
  await store.put('a', 'b')
  const link = temporaryPath()
  symlinkSync(data, link)
  for (const inside of [
    data,
    join(data, 'target'),
    join(data, 'tables', 'b'),
    join(link, 'x', 'y'),
    `${data}/../${basename(data)}/z`,
  ]) {
    await rejectsWith(store.checkpoint(inside), 'DIRECTORY_UNUSABLE')
    assert.equal(existsSync(inside) && inside !== data, false, inside)
  }
  await rejectsWith(store.checkpoint(''), 'DIRECTORY_UNUSABLE')
  await rejectsWith(store.checkpoint(undefined as never), 'BAD_CONFIG')
})

test('a target that cannot be a directory is refused with DIRECTORY_UNUSABLE (slow)', { timeout: 60_000 }, async () => {
  await using store = await openStore(temporaryPath())
  const file = temporaryPath()
  writeFileSync(file, '')
  const dangling = temporaryPath()
  symlinkSync(join(root, 'nowhere'), dangling)
  for (const target of [file, join(file, 'below'), dangling, '/proc/sunwise/below']) {
    await rejectsWith(store.checkpoint(target), 'DIRECTORY_UNUSABLE')
  }
})

test('a checkpoint gets its name only after all its files are synced, and no store opens it before (slow)', async (t) => {
  await using store = await openStore(temporaryPath())
  await store.put('a', 'b')
  const [parent, killed] = [temporaryPath(), temporaryPath()]
  const target = join(parent, 'checkpoint')
  const [before, after] = [new Set<number>(), new Set<number>()]
  t.mock.method(await fileHandlePrototype(), 'sync', async function (this: FileHandle) {
    ;(existsSync(target) ? after : before).add(fstatSync(this.fd).ino)
  })
  const onProgress = (): void => cpSync(join(parent, readdirSync(parent)[0]!), killed, { recursive: true })
  await store.checkpoint(target, { onProgress })
  for (const name of ['.', ...readdirSync(target, { recursive: true, encoding: 'utf8' })]) {
    // LMDB syncs its own files.
    if (!name.startsWith('catalog/')) assert.ok(before.has(statSync(join(target, name)).ino), name)
  }
  for (const path of [parent, join(parent, '..')]) assert.ok(after.has(statSync(path).ino), path)
  assert.equal(statSync(target).mode & 0o777, 0o700)
  await rejectsWith(openStore(killed), 'CATALOG_CORRUPT')
})

test('a checkpoint to a full disk fails with DISK_FULL, and leaves nothing (nightly)', async () => {
  const parent = temporaryPath()
  const target = join(parent, 'checkpoint')
  await using store = await openStore(temporaryPath())
  await fill(store, 0, keys, 1)
  const prototype = await fileHandlePrototype()
  const { write } = prototype
  for (const nth of [1, 20, 60]) {
    let calls = 0
    const full = mock.method(prototype, 'write', function (this: FileHandle, ...values: unknown[]) {
      if (++calls >= nth) return Promise.reject(Object.assign(new Error('no space'), { code: 'ENOSPC' }))
      return Reflect.apply(write, this, values)
    })
    await rejectsWith(store.checkpoint(target), 'DISK_FULL').finally(() => full.mock.restore())
    assert.deepEqual(readdirSync(parent), [])
  }
  await store.checkpoint(target)
  assert.deepEqual(await findingsOf(target), [])
})

test('only one checkpoint runs at a time, and an aborted checkpoint releases its files (nightly)', async () => {
  const data = temporaryPath()
  await using store = await openStore(data)
  await fill(store, 0, keys, 1)
  const client = await ControlClient.connect(data)
  assert.ok(client !== undefined)
  await client.pin()
  await rejectsWith(store.checkpoint(temporaryPath()), 'OVERLOADED')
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
  const target = temporaryPath()
  const aborting = new AbortController()
  const { outcome } = await rejectsWith(
    store.checkpoint(target, { signal: aborting.signal, onProgress: () => aborting.abort() }),
    'ABORTED',
  )
  assert.equal(outcome, 'none')
  assert.equal(existsSync(target), false)
  await store.checkpoint(target)
  assert.deepEqual(await findingsOf(target), [])
})

test('the control socket rejects invalid requests, and is replaced after a crash (slow)', async () => {
  const data = temporaryPath()
  {
    await using store = await openStore(data)
    await store.put('a', 'b')
    const client = await ControlClient.connect(data)
    await rejectsWith(client!.check(), 'BAD_REQUEST')
    await rejectsWith(client!.releaseLogs(), 'BAD_REQUEST')
    // Long checkpoints send many requests, which must not cause warnings.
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
  await store.checkpoint(temporaryPath())
  assert.equal(new TextDecoder().decode((await store.get('a'))?.value), 'b')
})

test('Store.checkpoint() refuses a damaged table (slow)', async () => {
  const [data, target] = [temporaryPath(), temporaryPath()]
  cpSync((await sharedDirectories()).data, data, { recursive: true })
  const table = await wholeTableOf(data)
  const path = join(data, 'tables', table)
  const whole = readFileSync(path)
  writeFileSync(path, whole.with(100_000, whole[100_000]! ^ 4))
  await using store = await openStore(data)
  const { message } = await rejectsWith(store.checkpoint(target), 'TABLE_CORRUPT')
  assert.ok(message.includes(`${table}": block `), message)
  assert.equal(existsSync(target), false)
})

test('damage in a table of a checkpoint is reported, and fails only the keys of its block (slow)', async () => {
  const restored = temporaryPath()
  cpSync((await sharedDirectories()).checkpoint, restored, { recursive: true })
  for (const table of readdirSync(join(restored, 'tables'))) {
    const bytes = readFileSync(join(restored, 'tables', table))
    bytes[100_000] = bytes[100_000]! ^ 4
    writeFileSync(join(restored, 'tables', table), bytes)
  }
  assert.match((await findingsOf(restored)).join(), /^tables\/.*block/)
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

test('a checkpoint fails if a table is missing or truncated, and reports the table (slow)', async () => {
  const data = temporaryPath()
  cpSync((await sharedDirectories()).data, data, {
    recursive: true,
    filter: (path) => !/\/(lock\.|control)/.test(path),
  })
  const table = await wholeTableOf(data)
  renameSync(join(data, 'tables', table), join(data, 'gone'))
  const target = temporaryPath()
  const { message } = await rejectsWith(createCheckpoint(data, target), 'TABLE_CORRUPT')
  assert.ok(message.includes(`${table}": it is missing`), message)
  writeFileSync(join(data, 'tables', table), readFileSync(join(data, 'gone')).subarray(0, 70_000))
  const short = await rejectsWith(createCheckpoint(data, target), 'TABLE_CORRUPT')
  assert.match(short.message, /it ends after 70000 of \d+ bytes/)
  renameSync(join(data, 'gone'), join(data, 'tables', table))
  await createCheckpoint(data, target)
})

/** Starts a store, and returns the ETag of a write to a strong key. */
async function nextToken(dir: string, options: Partial<OpenOptions> = {}): Promise<string> {
  await using store = await openStore(dir, options)
  return (await store.bucket('strong').put('lock', dir, patient)).etag!
}

const assertGrowing = (tokens: readonly string[]): void => assert.deepEqual(tokens, [...new Set(tokens)].sort())

test('Fencing tokens on a checkpoint exceed those that its store and its earlier copies have issued since (slow)', async () => {
  const [source, checkpoint] = [temporaryPath(), temporaryPath()]
  const startOnCopy = (options?: Partial<OpenOptions>): Promise<string> => {
    const copy = temporaryPath()
    cpSync(checkpoint, copy, { recursive: true })
    return nextToken(copy, options)
  }
  const tokens = [await nextToken(source)]
  await createCheckpoint(source, checkpoint)
  // Each start moves the ETags ahead of the clock.
  tokens.push(await nextToken(source), await nextToken(source))
  tokens.push(await startOnCopy(), await startOnCopy({ peer: '127.0.0.1:0' }), await nextToken(checkpoint))
  // The checkpoint is now a used directory, and its copies lack its later starts.
  tokens.push(await startOnCopy(), await startOnCopy())
  assertGrowing(tokens)
})

test('A start on a checkpoint that fails halfway still raises the fencing tokens, and no later ETag matches (slow)', async () => {
  const [source, checkpoint] = [temporaryPath(), temporaryPath()]
  const saved = await nextToken(source)
  await createCheckpoint(source, checkpoint)
  const later = [await nextToken(source), await nextToken(source)]
  // The start notices the missing log after it has stored its new actor.
  renameSync(join(checkpoint, 'log/1/0'), join(checkpoint, 'away'))
  await rejectsWith(openStore(checkpoint), 'LOG_CORRUPT')
  renameSync(join(checkpoint, 'away'), join(checkpoint, 'log/1/0'))
  await using store = await openStore(checkpoint)
  const strong = store.bucket('strong')
  for (const ifMatch of later) await rejectsWith(strong.put('lock', 'stale', { ifMatch }), 'PRECONDITION_FAILED')
  assertGrowing([...later, (await strong.put('lock', 'new', { ifMatch: saved })).etag!])
})
