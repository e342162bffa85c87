/** Deliberate bugs in transfers, and in the tables that they bring. */
import { MemtableReader, ReadResult } from '../../src/engine/storage/memory/memtable-reader.ts'
import { Ingests } from '../../src/engine/storage/partitions/ingests.ts'
import { TableWriter } from '../../src/engine/storage/tables/format/sstable-writer.ts'
import { GrowingTables } from '../../src/engine/storage/tables/growing-tables.ts'
import { ingest } from '../../src/engine/storage/tables/ingest.ts'
import { TableFinder } from '../../src/engine/storage/tables/reads/table-finder.ts'
import { DotSet } from '../../src/model/versions/dot-set.ts'
import type { Bug } from './bug.ts'
import { overriding, wrap, wrapFunction, wrapGetter } from './inject.ts'

const ingests = (name: string) => ({ file: 'test/engine/storage/partitions/ingests.test.ts', name: `Ingests: ${name}` })
const growing = (name: string) => ({
  file: 'test/engine/storage/tables/growing-tables.test.ts',
  name: `Growing tables: ${name}`,
})
const transfers = (name: string) => ({
  file: 'test/sim/cluster/topology/transfers-sim.test.ts',
  name: `Transfers: ${name}`,
})
const chunks = (name: string) => ({ file: 'test/engine/storage/tables/chunk.test.ts', name: `Chunks: ${name}` })

export const bugs: readonly Bug[] = [
  {
    name: 'closes the tables of a chunk before its job has run',
    patch: { file: 'src/engine/storage/tables/reads/chunk-reads.ts', find: 'table.reads++', replace: 'void table' },
    test: chunks('each shows the moment of its request, although its tables are replaced meanwhile'),
  },
  {
    name: 'sends keys of tables beyond those that the shard has listed in memory',
    patch: {
      file: 'src/engine/storage/tables/chunk.ts',
      find: 'index + 1 === resident.covered ? resident.end : undefined',
      replace: 'undefined',
    },
    test: chunks('together they have the newest record of each key once, whatever their limits'),
  },
  {
    name: 'stores chunks without checking them',
    plant: () =>
      wrapFunction(ingest, (original, input, world, tools, slotIn) => {
        const chunks = input.chunks.map((each) => ({
          ...each,
          checksum: tools.crc32(input.bytes, each.start, each.end),
        }))
        return original({ ...input, chunks }, world, tools, slotIn)
      }),
    test: transfers('a chunk that is damaged on its way is fetched again'),
  },
  {
    name: 'replaces held keys with transferred ones',
    plant() {
      let isIngesting = false
      wrapFunction(ingest, (original, ...args) => {
        isIngesting = true
        const output = original(...args)
        isIngesting = false
        return output
      })
      wrap(MemtableReader, 'readRecord', (original, ...args) => (isIngesting ? ReadResult.absent : original(...args)))
      wrap(TableFinder, 'mayHold', (original, ...args) => !isIngesting && original(...args))
    },
    test: transfers('a resync merges the tables with what the replica holds'),
  },
  {
    name: 'ingests versions that the replica has seen',
    plant: () => wrap(DotSet, 'covers', () => false),
    test: ingests('a version that the replica has seen and forgotten does not come back'),
  },
  {
    name: 'acknowledges a page before its journal is synced',
    plant: () =>
      wrap(TableWriter, 'finishPiece', (original, journal, offset) =>
        original(overriding(journal, { syncNow: () => {} }), offset),
      ),
    test: growing('acknowledged pages survive a power cut'),
  },
  {
    name: 'appends to a table whose last commit is in doubt',
    patch: {
      file: 'src/engine/storage/tables/growing-tables.ts',
      find: 'error !== undefined || !stats.isGrowing',
      replace: '!stats.isGrowing',
    },
    test: growing('a page whose commit is in doubt is not overwritten'),
  },
  {
    name: 'compacts a table that is still growing',
    plant: () => wrapGetter(GrowingTables, 'busyRanges', () => []),
    test: growing('pages share one table, which has filters, order and counts before its seal'),
  },
  {
    name: 'flushes during an ingest',
    plant: () => wrapGetter(Ingests, 'isWriting', () => false),
    test: ingests('the table never hides a write that arrives before its commit'),
  },
]
