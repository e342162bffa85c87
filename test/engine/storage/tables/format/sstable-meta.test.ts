import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MetaWord } from '../../../../../src/engine/storage/tables/format/sstable.ts'
import {
  contradiction,
  readTableFoot,
  readTableMeta,
} from '../../../../../src/engine/storage/tables/format/sstable-meta.ts'
import { nativeCrc32 as crc32 } from '../../../../../src/os/native-codecs.ts'
import { tableId, valueSet, writeTable } from '../table-fixture.ts'

test('contradiction() names the part of a meta that leads outside of it', () => {
  const table = writeTable([
    { partition: 0, bucketId: 1, key: Buffer.from('key'), set: valueSet(Buffer.from('value')) },
  ])
  const file = table.disk.openNow(table.path)
  const meta = readTableMeta(file, tableId, crc32)
  const { metaOffset } = readTableFoot(file, tableId, crc32)
  file.close()
  assert.equal(contradiction(meta, 0, metaOffset), undefined)
  const directory = meta[MetaWord.directory]!
  const index = meta[MetaWord.index]!
  const cases = [
    [MetaWord.actorTable, 'actorTable'],
    [MetaWord.firstPartition, 'partitions'],
    [MetaWord.filterProbes, 'filter'],
    [MetaWord.keySample, 'sample'],
    [MetaWord.leastKeyBytes, 'key range'],
    [directory, 'directory'],
    [directory + 2, 'prefix'],
    [index, 'index'],
    [index + 3, 'separator'],
  ] as const
  for (const [word, part] of cases) assert.equal(contradiction(meta.with(word, 2 ** 30), 0, metaOffset), part)
})
