/** Compares the memory of real tables with the formula of docs/operations/sizing.md. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { indexBytesPerKey, indexBytesPerNode } from '../../../../docs/scripts/index-sizing.ts'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { Limits } from '../../../../src/config.ts'
import { runsMax } from '../../../../src/engine/storage/tables/compaction/compaction-parameters.ts'
import type { TableFormat } from '../../../../src/engine/storage/tables/format/sstable.ts'
import { TableWriter } from '../../../../src/engine/storage/tables/format/sstable-writer.ts'
import { indexBytesOf } from '../../../../src/engine/storage/tables/table-memory.ts'
import { SimDisk } from '../../../sim/sim-disk.ts'
import { actors, recordOf, tableId, valueSet } from './table-fixture.ts'

/** `index` counts the keys of a partition. */
type Shape = { readonly keyOf: (index: number) => string; readonly valueBytes: readonly number[] }

const random = new SeededRandom('index plan')
const digits = (length: number): string => Array.from({ length }, () => random.below(36).toString(36)).join('')
const directories = Array.from({ length: 20 }, () => `${digits(8)}/${digits(60)}/${digits(60)}/${digits(60)}/`)
let pairPrefix = ''

const keyKinds = {
  short: () => `user:${digits(11)}`,
  'one directory': () => directories[0] + digits(8),
  'many directories': () => random.pick(directories) + digits(8),
  'unique prefixes': () => `${digits(4)}:${digits(4)}:${digits(4)}:${digits(4)}`,
  // Every other separator is a whole key, and shares nothing.
  pairs: (index: number) => {
    if (index % 2 === 0) pairPrefix = digits(12).padEnd(Limits.keyBytesMax - 1, '.')
    return pairPrefix + (index % 2)
  },
} satisfies Record<string, Shape['keyOf']>

/** Writes a table of 32 MiB or 6,000 keys. Returns its memory and the plan, in bytes. */
function measure({ keyOf, valueBytes }: Shape, partitions: number, format: TableFormat) {
  const meanValueBytes = valueBytes.reduce((sum, bytes) => sum + bytes) / valueBytes.length
  const keys = Math.min(6000, Math.ceil(2 ** 25 / meanValueBytes))
  const disk = new SimDisk()
  const file = Object.assign(disk.createNow('table'), { writeNow() {} })
  const options = { file, tableId, format, crc32: () => 0, bitsPerKey: 16, actors, leafIndex: { disk } }
  const writer = new TableWriter({ ...options, throttle() {} })
  const sets = valueBytes.map((bytes) => valueSet(new Uint8Array(bytes)))
  const sums = { keyBytes: 0, delimiters: 0 }
  for (let partition = 0; partition < partitions; partition++) {
    const length = Math.floor((keys * (partition + 1)) / partitions) - writer.records
    for (const [index, key] of Array.from({ length }, (_, at) => keyOf(at))
      .sort()
      .entries()) {
      const { u8, i32 } = recordOf({ partition, bucketId: 1, key: Buffer.from(key), set: sets[index % sets.length]! })
      writer.add(partition, u8, i32, 0)
      sums.keyBytes += key.length
      sums.delimiters += key.split(/[:/]/).length - 1
    }
  }
  const shape = { keyBytes: sums.keyBytes / keys, valueBytes: meanValueBytes, delimiters: sums.delimiters / keys }
  // A partition is in at most `runsMax` tables.
  const ofPartitions = (indexBytesPerNode * partitions) / (runsMax * Limits.partitions)
  return { keys, bytes: indexBytesOf(writer.finish()), planned: keys * indexBytesPerKey(shape) + ofPartitions }
}

for (const [kind, keyOf] of Object.entries(keyKinds)) {
  test(`The plan for the memory of tables holds with keys of the kind "${kind}" (slow)`, (t) => {
    for (const valueBytes of [[10], [1000], [2800], [5000], [10, 8200], [1e6]]) {
      const figures = []
      // A compaction writes few partitions into a table, and a flush all.
      for (const [partitions, format] of [
        [2, 9],
        [Limits.partitions, 9],
        [Limits.partitions, 8],
      ] as const) {
        const { keys, bytes, planned } = measure({ keyOf, valueBytes }, partitions, format)
        figures.push(`${(bytes / keys).toFixed(1)} of ${(planned / keys).toFixed(1)}`)
        assert.ok(bytes <= planned, `values of ${valueBytes} bytes: ${figures.join(', ')}`)
      }
      t.diagnostic(`values of ${valueBytes} bytes: ${figures.join(', ')} bytes per key`)
    }
  })
}

test('Long keys in a few directories take little more memory than short ones (slow)', () => {
  for (const partitions of [2, Limits.partitions]) {
    const bytesOf = (keyOf: Shape['keyOf']): number => measure({ keyOf, valueBytes: [5000] }, partitions, 9).bytes
    for (const kind of ['one directory', 'many directories'] as const) {
      const ratio = bytesOf(keyKinds[kind]) / bytesOf(keyKinds.short)
      assert.ok(ratio < 2, `${kind}, ${partitions} partitions: ${ratio} times as much`)
    }
  }
})
