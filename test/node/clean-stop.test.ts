/**
 * A clean stop records the end of the log. If the log ends earlier at the next start, that is
 * damage, not a torn tail.
 */
import assert from 'node:assert/strict'
import { cpSync, lstatSync, readdirSync, readFileSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { open } from '../../src/index.ts'
import { checkLogs } from '../../src/node/data-directory/log-check.ts'
import { startServer } from '../../src/node/server.ts'
import { testLog } from '../support/event-log.ts'
import { lazy } from '../support/lazy.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const root = temporaryDirectory()
const options = { shards: 1, memoryBytes: 160 * 1024 * 1024 }
const serverOptions = {
  ...options,
  http: { host: '127.0.0.1', port: 0 },
  durability: 'sync',
  syncIntervalMs: 100,
  valueBytesMax: 1024 * 1024,
  insecure: false,
  salvage: true,
  onFatal: (error: Error) => assert.fail(error),
} as const
const keys = Array.from({ length: 50 }, (_, index) => `key ${index}`)
const recordsMagic = Buffer.from('SWG1')

const stoppedDirectory = lazy(async () => {
  const dir = join(root, 'stopped')
  const store = await open({ ...options, dir })
  for (const key of keys) await store.put(key, key)
  await store.close()
  return dir
})

/** Excludes the socket of the lock and the lock file of the catalog. */
const isData = (path: string): boolean => !lstatSync(path).isSocket() && !path.endsWith('lock.mdb')

let copies = 0

async function copyOf(): Promise<string> {
  const copy = join(root, `copy-${copies++}`)
  cpSync(await stoppedDirectory(), copy, { recursive: true })
  return copy
}

/** Returns the file of the newest segment. Groups store the sequence of their segment at byte 8. */
function logOf(directory: string): string {
  const log = join(directory, 'log', '1', '0')
  const files = readdirSync(log).map((name) => ({ path: join(log, name), bytes: readFileSync(join(log, name)) }))
  const written = files.filter(({ bytes }) => bytes.subarray(0, 4).equals(recordsMagic))
  written.sort((a, b) => a.bytes.readUInt32LE(8) - b.bytes.readUInt32LE(8))
  return written.at(-1)!.path
}

const damages: readonly (readonly [string, number, (path: string) => void])[] = [
  ['is gone', 0, (path) => rmSync(path)],
  ['is empty', 0, (path) => truncateSync(path, 0)],
  [
    'lacks its last group',
    keys.length - 1,
    (path) => {
      const bytes = readFileSync(path)
      bytes.fill(0, bytes.lastIndexOf(recordsMagic))
      writeFileSync(path, bytes)
    },
  ],
]

for (const [what, left, damage] of damages) {
  test(`A log whose newest segment ${what} is refused after a clean stop; salvage keeps the rest (slow)`, async () => {
    const dir = await copyOf()
    damage(logOf(dir))
    const [finding] = await checkLogs(dir)
    assert.equal(finding!.error?.code, 'LOG_CORRUPT')
    await assert.rejects(open({ ...options, dir }), { code: 'LOG_CORRUPT' })
    await assert.rejects(
      open({ ...options, dir, shards: 2 }),
      { code: 'LOG_CORRUPT' },
      'Resharding also reports the damaged log',
    )
    const said: string[] = []
    const salvaging = await startServer({ ...serverOptions, directory: dir, logger: testLog(said) })
    await salvaging.close()
    assert.ok(
      said.some((line) => /[Ss]alvage skipped damage/.test(line)),
      said.join(),
    )
    await using store = await open({ ...options, dir })
    const kept = keys.filter((key) => store.getSync(key) !== undefined).length
    assert.equal(kept, left)
  })
}

test('An intact log opens after repeated clean stops, and with another number of shards (nightly)', async () => {
  const dir = await copyOf()
  for (let start = 0; start < 3; start++) {
    const store = await open({ ...options, dir })
    for (const key of keys) assert.equal(Buffer.from(store.getSync(key)!).toString(), key)
    await store.put(`start ${start}`, 'x')
    await store.close()
  }
  await using store = await open({ ...options, dir, shards: 2 })
  for (const key of [...keys, 'start 0', 'start 2']) assert.ok(store.getSync(key) !== undefined)
})

test('A copy of a running node opens although the end of its log is missing (slow)', async () => {
  const dir = await copyOf()
  const store = await open({ ...options, dir })
  const running = join(root, 'running')
  await store.put('late', 'x')
  cpSync(dir, running, { recursive: true, filter: isData })
  await store.close()
  const path = logOf(running)
  const bytes = readFileSync(path)
  bytes.fill(0, bytes.lastIndexOf(recordsMagic))
  writeFileSync(path, bytes)
  await using again = await open({ ...options, dir: running })
  for (const key of keys) assert.ok(again.getSync(key) !== undefined)
})
