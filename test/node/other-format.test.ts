/** Everything that opens a data directory refuses an unsupported cluster version, and changes nothing. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { examine } from '../../src/cli/node/doctor-command.ts'
import { supportedVersions, versionsText } from '../../src/cluster/cluster-version.ts'
import { ConfigDefaults } from '../../src/config.ts'
import { logFormatVersion } from '../../src/engine/storage/log/log-group.ts'
import { portableRecordVersion } from '../../src/engine/storage/portable-record.ts'
import { tableFormatVersion } from '../../src/engine/storage/tables/format/sstable.ts'
import { rowFormatVersion } from '../../src/engine/storage/tables/table-manifest.ts'
import { statsFormatVersion } from '../../src/engine/storage/tables/table-stats.ts'
import { open } from '../../src/index.ts'
import { dotSetFormatVersion } from '../../src/model/versions/dot-set.ts'
import { createCheckpoint } from '../../src/node/data-directory/checkpoint.ts'
import { checkDirectory } from '../../src/node/data-directory/directory-check.ts'
import { Node } from '../../src/node/node.ts'
import { HostCatalog } from '../../src/os/catalog.ts'
import { contentOf, putVersion } from '../support/directory-version.ts'
import { testLog } from '../support/event-log.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'

const root = temporaryDirectory()
const { oldest, newest } = supportedVersions
/** Each state of a directory, with the version that its refusal names. */
const unsupported = [
  [{ active: oldest - 1, prepared: oldest }, oldest - 1],
  [{ active: newest, prepared: newest + 1 }, newest + 1],
  [{ active: newest + 1, prepared: newest + 1 }, newest + 1],
] as const
const memory = 96 * 2 ** 20
const onProgress = (): void => {}

const refusalOf = (version: number) => ({
  code: 'DIRECTORY_UNUSABLE',
  message: new RegExp(`has cluster version ${version}, and this build supports ${versionsText(supportedVersions)}\\.`),
})

async function newDataDirectory(name: string): Promise<string> {
  const directory = join(root, name)
  const store = await open({ dir: directory })
  await store.put('key', 'value')
  await store.close()
  return directory
}

test('A data directory of an older or newer cluster version is refused everywhere, and stays unchanged (slow)', async () => {
  const directory = await newDataDirectory('data')
  const config = { ...ConfigDefaults, directory, shards: 2, memoryBytes: 2 * memory }
  const start = { config, frontEnd: false, salvage: false, logger: testLog(assert.fail), onFatal: assert.fail }
  for (const [version, named] of unsupported) {
    const catalog = await HostCatalog.open(join(directory, 'catalog'))
    await putVersion(catalog, version)
    await catalog.close()
    const before = contentOf(directory)
    const refusal = refusalOf(named)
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

test('The newest cluster version is raised with the version of any file', () => {
  const parts = [logFormatVersion, tableFormatVersion, rowFormatVersion, statsFormatVersion]
  assert.deepEqual(
    { newest, parts: [...parts, portableRecordVersion, dotSetFormatVersion] },
    { newest: 3, parts: [7, 9, 1, 6, 6, 1] },
    'See "Change a format" in CONTRIBUTING.md, then update both here',
  )
})
