/** Tests that a server with damaged tables starts and serves the rest, and that salvage drops only damaged data. */
import assert from 'node:assert/strict'
import { cpSync, lstatSync, readdirSync, readFileSync, unlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { ConfigDefaults } from '../../../src/config.ts'
import { open } from '../../../src/index.ts'
import { createCheckpoint } from '../../../src/node/data-directory/checkpoint.ts'
import { checkDirectory } from '../../../src/node/data-directory/directory-check.ts'
import { NodeRecord } from '../../../src/node/data-directory/node-record.ts'
import { Node } from '../../../src/node/node.ts'
import { HostCatalog } from '../../../src/os/catalog.ts'
import { applicationLogger, testLog } from '../../support/event-log.ts'
import { lazy } from '../../support/lazy.ts'
import { temporaryDirectory } from '../../support/temporary-directory.ts'

const MiB = 1024 * 1024
const root = temporaryDirectory()
const keys = 16_000
const options = { shards: 1, memoryBytes: 72 * MiB, durability: 'os' } as const
const contentOf = (key: number): string => `${key}/${'x'.repeat(4000 + (key % 5) * 400)}`

const intactDirectory = lazy(async () => {
  const dir = join(root, 'intact')
  await using store = await open({ ...options, dir })
  for (let first = 0; first < keys; first += 250) {
    const portion = Array.from({ length: 250 }, (_, index) => first + index)
    await Promise.all(portion.map((key) => store.put(`key ${key}`, contentOf(key))))
  }
  return dir
})

let copies = 0

async function copy(): Promise<{ readonly directory: string; readonly tables: string[] }> {
  const directory = join(root, `copy-${copies++}`)
  cpSync(await intactDirectory(), directory, {
    recursive: true,
    filter: (path) => !lstatSync(path).isSocket() && !path.endsWith('lock.mdb'),
  })
  return { directory, tables: readdirSync(join(directory, 'tables')).sort() }
}

function flip(path: string, offset: number): void {
  const bytes = readFileSync(path)
  bytes[offset] = bytes[offset]! ^ 4
  writeFileSync(path, bytes)
}

/** Reads all keys. Counts correct values, absent keys and damage errors. */
async function readAll(directory: string): Promise<{ right: number; absent: number; damaged: number; log: string[] }> {
  const log: string[] = []
  await using store = await open({ ...options, dir: directory, logger: applicationLogger(log) })
  const counts = { right: 0, absent: 0, damaged: 0, log }
  for (let key = 0; key < keys; key++) {
    try {
      const entry = await store.get(`key ${key}`)
      if (entry === undefined) counts.absent++
      else {
        assert.equal(new TextDecoder().decode(entry.value), contentOf(key))
        counts.right++
      }
    } catch (error) {
      assert.equal((error as { code: string }).code, 'TABLE_CORRUPT')
      counts.damaged++
    }
  }
  const listing = Array.fromAsync(store.list())
  if (counts.damaged === 0) await listing
  else
    await assert.rejects(listing, {
      code: 'TABLE_CORRUPT',
      message: /"sunwise verify" shows which\. .* or drop the damaged data with "sunwise start --salvage"/,
    })
  return counts
}

async function salvage(directory: string): Promise<string[]> {
  const log: string[] = []
  const node = await Node.start({
    config: { ...ConfigDefaults, ...options, directory },
    frontEnd: false,
    salvage: true,
    logger: testLog(log),
    onFatal: (error) => assert.fail(error),
  })
  await node.close()
  return log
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

test('a damaged block affects only its own keys, and salvage drops its partition (nightly)', async () => {
  const { directory, tables } = await copy()
  flip(join(directory, 'tables', tables[0]!), 100_000)
  const first = await readAll(directory)
  assert.ok(first.damaged > 0 && first.damaged < 100, `${first.damaged} keys`)
  assert.equal(first.right + first.damaged, keys)
  const actor = await actorOf(directory)
  const log = await salvage(directory)
  assert.equal(log.filter((line) => line.includes(tables[0]!)).length, 1, log.join('\n'))
  assert.notEqual(await actorOf(directory), actor)
  const second = await readAll(directory)
  assert.equal(second.damaged, 0)
  assert.ok(second.absent >= first.damaged && second.absent < 200)
  assert.equal(second.right, keys - second.absent)
  const { findings } = await checkDirectory(directory, () => {})
  // The file remains for the other partitions. No partition uses its damaged part any more.
  assert.deepEqual(findings, [])
  // The damage does not prevent a checkpoint.
  await createCheckpoint(directory, join(root, 'checkpoint'))
})

test('a missing table file is reported at startup, and salvage continues without it (nightly)', async () => {
  const { directory, tables } = await copy()
  unlinkSync(join(directory, 'tables', tables[0]!))
  const first = await readAll(directory)
  assert.ok(first.damaged > 0)
  assert.equal(first.absent, 0, 'A key that may be lost is not reported as absent')
  assert.ok(first.right > 0)
  assert.ok(first.log.some((line) => line.includes(tables[0]!)))
  const log = await salvage(directory)
  assert.ok(log.some((line) => line.includes(tables[0]!) && line.includes('records')))
  const second = await readAll(directory)
  // Older versions below the lost table become visible again.
  assert.equal(second.damaged, 0)
  assert.ok(second.right >= first.right && second.absent > 0)
  assert.deepEqual(await checkDirectory(directory, () => {}).then(({ findings }) => findings), [])
})

test('salvage sets aside a table whose start is damaged (slow)', async () => {
  const { directory, tables } = await copy()
  const path = join(directory, 'tables', tables[0]!)
  flip(path, 3)
  assert.ok((await readAll(directory)).damaged > 0)
  const log = await salvage(directory)
  assert.ok(log.some((line) => line.includes(`${tables[0]}.damaged`)))
  assert.ok(readdirSync(join(directory, 'tables')).includes(`${tables[0]}.damaged`))
  assert.equal((await readAll(directory)).damaged, 0)
})
