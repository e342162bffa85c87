/**
 * Generates the formula of docs/operations/sizing.md for the indexes and filters of tables. It is an
 * upper bound, which test/engine/storage/tables/index-plan.test.ts compares with real tables:
 *
 * - The filter takes up to 2 bytes each for a key, its mark, its first byte and its delimited prefixes.
 * - A block takes 16 bytes in the index, and its separator is at most a key. It ends only after four
 *   records, or if the next one would make it exceed 8 KiB. So the bound holds for any mix of sizes.
 * - A table of 32 MiB takes up to 13 KB for its sample of keys, and its least and greatest key.
 */
import { StorageLimits } from '../../src/config.ts'
import { delimitersMax } from '../../src/engine/storage/tables/format/range-filter.ts'
import { tableLines } from './scale.ts'

/** The mean sizes of keys and values in bytes, and the mean number of `:` and `/` in a key. */
export type DataShape = { readonly keyBytes: number; readonly valueBytes: number; readonly delimiters: number }

const filterBytes = { base: 6, perDelimiter: 2 } as const
const blockEntryBytes = 16
const blocksPerKeyMin = 0.3
const dataBytesPerBlock = 4000
const dataBytesPerSampleByte = 2500
/** Under sustained overwrites, tables and their indexes grow up to this multiple of the live data. */
const overwriteFactor = 2
/** For the parts of a table that grow with its number of partitions, instead of its keys. */
export const indexBytesPerNode = 2e6

const examples: readonly DataShape[] = [
  { keyBytes: 16, valueBytes: 100, delimiters: 1 },
  { keyBytes: 16, valueBytes: 1000, delimiters: 2 },
  { keyBytes: 16, valueBytes: 5000, delimiters: 1 },
  { keyBytes: 200, valueBytes: 100, delimiters: 3 },
  { keyBytes: 200, valueBytes: 5000, delimiters: 3 },
  { keyBytes: 200, valueBytes: 1e6, delimiters: 3 },
]

/** Returns the most memory that tables take for each key. */
export function indexBytesPerKey({ keyBytes, valueBytes, delimiters }: DataShape): number {
  const dataBytes = keyBytes + valueBytes
  return (
    filterBytes.base +
    filterBytes.perDelimiter * Math.min(delimiters, delimitersMax) +
    (blockEntryBytes + keyBytes) * Math.min(1, blocksPerKeyMin + dataBytes / dataBytesPerBlock) +
    dataBytes / dataBytesPerSampleByte
  )
}

export function indexPlanText(): string {
  const text = (value: number): string => value.toLocaleString('en', { maximumSignificantDigits: 2 })
  const keysPerGiB = (2 ** 30 * StorageLimits.tableIndexShare - indexBytesPerNode) / overwriteFactor
  const rows = examples.map((shape) => [
    ...[shape.keyBytes, shape.valueBytes, shape.delimiters].map((value) => value.toLocaleString('en')),
    String(Math.ceil(indexBytesPerKey(shape))),
    `${text(keysPerGiB / indexBytesPerKey(shape) / 1e6)} million`,
  ])
  const filter = `${filterBytes.base} + ${filterBytes.perDelimiter} × min(D, ${delimitersMax})`
  const index = `(${blockEntryBytes} + K) × min(1, ${blocksPerKeyMin} + (K + V) / ${dataBytesPerBlock})`
  return [
    '```text',
    `bytes per key = ${filter} + ${index} + (K + V) / ${dataBytesPerSampleByte}`,
    `--memory      = (${overwriteFactor} × keys on the node × bytes per key + ${indexBytesPerNode / 1e6} MB) / ${StorageLimits.tableIndexShare}`,
    '```',
    '',
    ...tableLines(['K', 'V', 'D', 'Bytes per key', 'Keys per GiB of `--memory`'], rows),
  ].join('\n')
}
