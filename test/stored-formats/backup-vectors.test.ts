/** Reads the golden vector of each format of backups and inventories, and writes it again. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { zstdDecompressSync } from 'node:zlib'
import { BackupBytes, headerShapes } from '../../src/cli/backup/backup-format.ts'
import { BackupReader } from '../../src/cli/backup/backup-reader.ts'
import { inventoryVersion } from '../../src/cli/data/inventory-format.ts'
import { InventoryReader } from '../../src/cli/data/inventory-reader.ts'
import { HashedRowReader } from '../../src/cluster/bulk/hashed-rows.ts'
import { visitRows } from '../../src/cluster/bulk/rows.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { partsOf } from '../cli/backup/backup-parts.ts'
import { temporaryDirectory } from '../support/temporary-directory.ts'
import {
  type Backup,
  backupOf,
  backupPathOf,
  cartRows,
  fullVersions,
  hashedPages,
  inventoryPathOf,
  type Row,
  type Section,
  writeBackup,
  writeInventory,
} from './backup-vectors.ts'

async function contentOf(reader: BackupReader): Promise<Backup> {
  const sections: Section[] = []
  for (let settings = await reader.nextBucket(); settings !== undefined; settings = await reader.nextBucket()) {
    const rows: Row[] = []
    for await (const page of reader.rows()) visitRows(page, ({ key }, values) => rows.push({ key, values }))
    sections.push({ settings, rows, isDiscarded: reader.isDiscarded })
  }
  const { buckets, users, tokens } = await reader.end()
  return { header: reader.header, sections, trailer: { buckets, users, tokens } }
}

/** Returns the preamble and the frames, without what depends on the choices of zstd. */
function decompressed(stream: Buffer): unknown[] {
  const [preamble, ...frames] = partsOf(stream).slice(0, -1)
  const payloadOf = (frame: Buffer): Buffer => frame.subarray(BackupBytes.frameHead, -BackupBytes.checksum)
  return [preamble, ...frames.map((frame) => [frame[0], zstdDecompressSync(payloadOf(frame)).toString('latin1')])]
}

test('Each format of backups has a golden vector', () => {
  const versions = fullVersions.flatMap((version) => [version, version + 1])
  assert.deepEqual(versions, [...headerShapes.keys()])
})

for (const full of fullVersions) {
  test(`The backups of formats ${full} and ${full + 1} are read whole, and written again`, async () => {
    const vectors = [full, full + 1].map((version) => readFileSync(backupPathOf(version)))
    for (const [index, vector] of vectors.entries()) {
      const expected = backupOf(full + index)
      assert.equal(vector.readUInt32LE(8), full + index)
      using reader = await BackupReader.open(Readable.from([vector]), 'of the test')
      assert.deepEqual(await contentOf(reader), expected)
      assert.deepEqual(decompressed(await writeBackup(expected)), decompressed(vector))
    }
    using both = await BackupReader.open(Readable.from(vectors), 'of the test')
    assert.deepEqual([await contentOf(both), await contentOf(both.increment!)], [backupOf(full), backupOf(full + 1)])
  })
}

for (let version = 1; version <= inventoryVersion; version++) {
  test(`The inventory of format ${version} is read whole`, () => {
    using reader = new InventoryReader(inventoryPathOf(version), { mayLackStore: true })
    assert.equal(readFileSync(reader.file).readUInt32LE(8), version)
    assert.deepEqual(reader.trailer, {
      storeId: version === 1 ? '' : '0011223344556677',
      backup: 'ab',
      prefix64: 'ew',
      buckets: [
        { name: 'carts', kind: 'available siblings', table: 84, hasDefaultExpiry: true },
        { name: 'locks', kind: null, table: 6228 },
      ],
    })
    const partition = partitionOfKey(cartRows[0]!.key)
    const next = reader.bucket('carts')!(partition, undefined)
    for (const page of hashedPages) {
      const [found, expected] = [next()!, new HashedRowReader(page)]
      expected.next()
      assert.deepEqual([found.key, found.hasHashOf(expected)], [expected.key, true])
    }
    assert.deepEqual([next(), reader.bucket('locks')!(partition, undefined)()], [undefined, undefined])
  })
}

test('The inventory of the newest format is written again', async (t) => {
  const file = join(temporaryDirectory(t), 'inventory')
  await writeInventory(file)
  assert.deepEqual(readFileSync(file), readFileSync(inventoryPathOf(inventoryVersion)))
})
