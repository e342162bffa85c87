/** Deliberate bugs in transfers, and in the tables that they bring. */
import { Transfers } from '../../src/replication/repair/transfers.ts'
import { MemtableReader, ReadResult } from '../../src/storage/memory/memtable-reader.ts'
import { Ingests } from '../../src/storage/partitions/ingests.ts'
import { ShardStore } from '../../src/storage/store.ts'
import { ingest } from '../../src/storage/tables/ingest.ts'
import { TableFinder } from '../../src/storage/tables/table-finder.ts'
import { DotSet } from '../../src/versions/dot-set.ts'
import type { Bug } from './bug.ts'
import { overriding, withOptions, wrap, wrapFunction, wrapGetter } from './inject.ts'

const ingests = (name: string) => ({ file: 'test/storage/partitions/ingests.test.ts', name: `Ingests: ${name}` })
const transfers = (name: string) => ({ file: 'test/sim/cluster/transfers-sim.test.ts', name: `Transfers: ${name}` })

export const bugs: readonly Bug[] = [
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
    name: 'transfers without the repair budget',
    plant: () =>
      withOptions(Transfers, ({ budget }) => ({
        budget: overriding(budget, { throttle: () => ({ admit: (_bytes, send) => send(), charge: () => {} }) }),
      })),
    test: transfers('a new node receives tables, no faster than the repair rate'),
  },
  {
    name: 'starts transfers over after a restart',
    plant: () => withOptions(Transfers, ({ catalog }) => ({ catalog: overriding(catalog, { get: () => undefined }) })),
    test: transfers('a new node that loses power continues after its last table'),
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
    name: 'flushes during an ingest',
    plant: () => wrapGetter(Ingests, 'isWriting', () => false),
    test: ingests('the table never hides a write that arrives before its commit'),
  },
  {
    name: 'finishes a drop during an ingest',
    plant: () => wrapGetter(ShardStore, 'isFlushing', () => false),
    test: ingests('a partition that is dropped meanwhile keeps nothing'),
  },
  {
    name: 'compares a partition during an ingest',
    plant: () => wrap(Ingests, 'isChanging', () => false),
    test: ingests('a partition attests nothing until its table is stored, and its tree then has the table'),
  },
  {
    name: 'tells no member that a table arrived',
    plant() {
      let isAdvancing = false
      wrap(Ingests, 'advance', (original) => {
        const before = isAdvancing
        isAdvancing = true
        original()
        isAdvancing = before
      })
      wrap(ShardStore, 'announcePosition', (original) => (isAdvancing ? undefined : original()))
    },
    test: transfers('a disk that is restored to before its tables is noticed'),
  },
]
