/** Everything that opens a data directory refuses another format, and changes nothing. */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { crc32 } from 'node:zlib'
import { examine } from '../../src/cli/node/doctor-command.ts'
import { ConfigDefaults } from '../../src/config.ts'
import { createCheckpoint } from '../../src/data-directory/checkpoint.ts'
import { checkDirectory } from '../../src/data-directory/directory-check.ts'
import { directoryFormatVersion, NodeRecord } from '../../src/data-directory/node-record.ts'
import { open } from '../../src/index.ts'
import { Node } from '../../src/node/node.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { logFormatVersion } from '../../src/storage/log/log-group.ts'
import { portableRecordVersion } from '../../src/storage/portable-record.ts'
import { tableFormatVersion } from '../../src/storage/tables/sstable.ts'
import { rowFormatVersion, statsFormatVersion } from '../../src/storage/tables/table-manifest.ts'
import { dotSetFormatVersion } from '../../src/versions/dot-set.ts'
import { testLog } from '../support/event-log.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const root = temporaryDirectory()
const otherFormats = [directoryFormatVersion - 1, directoryFormatVersion + 1]
const memory = 96 * 2 ** 20
const onProgress = (): void => {}

const refusalOf = (format: number) => ({
  code: 'DIRECTORY_UNUSABLE',
  message: new RegExp(
    `has format ${format}, .* format ${directoryFormatVersion}\\. .*"sunwise export".*"sunwise import"`,
  ),
})

/** Returns the checksum of each file but the locks. */
function contentOf(directory: string): Record<string, number> {
  const paths = readdirSync(directory, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && !entry.name.startsWith('lock.'))
    .map((entry) => join(entry.parentPath, entry.name))
  return Object.fromEntries(paths.map((path) => [path, crc32(readFileSync(path))]))
}

async function newDataDirectory(name: string): Promise<string> {
  const directory = join(root, name)
  const store = await open({ dir: directory })
  await store.put('key', 'value')
  await store.close()
  return directory
}

async function setFormat(directory: string, format: number): Promise<void> {
  const catalog = await HostCatalog.open(join(directory, 'catalog'))
  const record = new NodeRecord(catalog)
  await record.putIdentity({ ...record.identity!, format })
  await catalog.close()
}

test('A data directory of an older or newer format is refused everywhere, and stays unchanged (slow)', async () => {
  const directory = await newDataDirectory('data')
  const config = { ...ConfigDefaults, directory, shards: 2, memoryBytes: 2 * memory }
  const start = { config, frontEnd: false, salvage: false, logger: testLog(assert.fail), onFatal: assert.fail }
  for (const format of otherFormats) {
    await setFormat(directory, format)
    const before = contentOf(directory)
    const refusal = refusalOf(format)
    await assert.rejects(Node.start(start), refusal)
    await assert.rejects(Node.start({ ...start, salvage: true }), refusal)
    await assert.rejects(Node.start({ ...start, isMember: true }), refusal)
    await assert.rejects(open({ dir: directory }), refusal)
    await assert.rejects(checkDirectory(directory, onProgress), refusal)
    const checkpoint = join(root, 'never')
    await assert.rejects(createCheckpoint(directory, checkpoint), refusal)
    assert.equal(existsSync(checkpoint), false)
    const settings = { dataDir: directory, http: { host: '127.0.0.1', port: 0 }, memory, shards: 1 }
    const verdict = (await examine(settings, () => assert.fail('The logs must not be read'))).at(-1)!
    assert.equal(verdict.state, 'bad')
    assert.match(verdict.detail, refusal.message)
    assert.deepEqual(contentOf(directory), before)
  }
})

test('The format version of the data directory is raised with the version of any of its files', () => {
  const parts = [logFormatVersion, tableFormatVersion, rowFormatVersion, statsFormatVersion]
  assert.deepEqual(
    { directory: directoryFormatVersion, parts: [...parts, portableRecordVersion, dotSetFormatVersion] },
    { directory: 17, parts: [6, 7, 1, 5, 5, 1] },
    'Raise directoryFormatVersion too, then update both here',
  )
})
