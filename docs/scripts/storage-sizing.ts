/** Generates the storage figures of docs/operations/sizing.md from docs/evidence/large.json. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { LargeEvidence, LargeSize } from '../../native-free-bench/soak/large-node-run.ts'
import { residentBytesMax, StorageLimits } from '../../src/config.ts'
import { originOf, tableLines } from './scale.ts'

const GiB = 2 ** 30
const clusterKeys = 1e9
const replicas = 3
/** The stamp and the vector of a record that three nodes have written. */
const clusterBytesPerRecord = 52
/** Under sustained overwrites, tables and their indexes grow up to this multiple of the live data. */
const overwriteFactor = 2
/** Machines for which the page computes the fewest nodes that hold the data. */
const exampleMachines = [
  { diskTB: 0.5, memoryGiB: 8 },
  { diskTB: 2, memoryGiB: 16 },
  { diskTB: 4, memoryGiB: 64 },
]

export function readLarge(root: string): LargeEvidence {
  return JSON.parse(readFileSync(join(root, 'docs', 'evidence', 'large.json'), 'utf8')) as LargeEvidence
}

const text = (value: number, digits = 0): string =>
  value.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits })
const gigabytes = (bytes: number): string => `${text(bytes / 1e9, 1)} GB`

/** Divides by the keys that have left memory, since only they are in tables. */
function perKey(size: LargeSize, phase: 'load' | 'read', figure: 'tableBytes' | 'indexBytes'): number {
  const { space } = size[phase]
  return space[figure] / (size.keys - space.keysInMemory)
}

/** Includes the compactions that were still due when the load ended. */
function perPut({ load, read, keys, firstKey }: LargeSize, figure: 'cpuMs' | 'writtenBytes'): number {
  return (load.puts[figure] + read.settle[figure]) / (keys - firstKey)
}

/** Returns the measurements at each size, and the space after deleting half of the keys. */
export function largeTable(evidence: LargeEvidence): string {
  const { sizes, machine, memoryBytes, keyBytes, valueBytes, halfDeleted } = evidence
  const row = (title: string, cell: (size: LargeSize) => string): string[] => [title, ...sizes.map(cell)]
  const costRow = (title: string, name: 'list' | 'emptyList' | 'unfilteredList' | 'firstList'): string[] =>
    row(`${title}: CPU ms / reads`, ({ read }) => `${text(read[name].cpuMs)} / ${text(read[name].reads)}`)
  const lines = [
    `${originOf(evidence)}, on ${machine.cores} cores, with ${evidence.shards} shards and ${text(memoryBytes / 2 ** 20)} MiB of \`--memory\`.`,
    `Keys have ${keyBytes} bytes, and values ${text(valueBytes)}. All figures: [large.json](../evidence/large.json).`,
    ...(machine.isShared
      ? ['**The machine was shared with other heavy work.** That inflates elapsed times a lot, and CPU times somewhat.']
      : []),
    '',
    ...tableLines(
      row('Keys', ({ keys }) => text(keys)),
      [
        row('CPU per put, µs', (size) => text(1000 * perPut(size, 'cpuMs'))),
        row('Bytes written per byte put', (size) => text(perPut(size, 'writtenBytes') / (keyBytes + valueBytes), 1)),
        row('Tables when the load ends, bytes per key', (size) => text(perKey(size, 'load', 'tableBytes'))),
        row('Tables at rest, bytes per key', (size) => text(perKey(size, 'read', 'tableBytes'))),
        row('Index and filter at rest, bytes per key', (size) => text(perKey(size, 'read', 'indexBytes'), 1)),
        row('Peak resident memory, MB', ({ load, read }) =>
          text(Math.max(load.residentBytes, read.residentBytes) / 1e6),
        ),
        row(
          'Start after a kill: CPU s / elapsed s',
          ({ read: { start } }) => `${text(start.cpuMs / 1000, 1)} / ${text(start.ms / 1000, 1)}`,
        ),
        row('Get: CPU µs / elapsed µs', ({ read: { get } }) => `${text(1000 * get.cpuMs)} / ${text(1000 * get.ms)}`),
        costRow('First list after the start', 'firstList'),
        costRow('List `user:ID:`, ten matches', 'list'),
        costRow('List `user:ID:`, no match', 'emptyList'),
        costRow('List `user:ID`, no match', 'unfilteredList'),
        row('Slowest batch of puts, elapsed s', ({ load }) => text(load.puts.slowestBatchMs / 1000, 1)),
        row('Puts repeated after an overload or a timeout', ({ load }) => text(load.puts.retries)),
        row('Load average of the machine', ({ loadAverage }) => text(loadAverage, 1)),
      ],
    ),
  ]
  if (halfDeleted !== undefined) {
    const { space, deletes, settle } = halfDeleted
    lines.push(
      '',
      `Deleting every second key shrank the tables from ${gigabytes(sizes.at(-1)!.read.space.tableBytes)} to ${gigabytes(space.tableBytes)}. The deletes and their`,
      `compactions took ${text((deletes.ms + settle.ms) / 1000)} s, and wrote ${gigabytes(deletes.writtenBytes + settle.writtenBytes)}. Resident memory peaked at ${text(halfDeleted.residentBytes / 1e6)} MB.`,
    )
  }
  return lines.join('\n')
}

/** A member of a cluster needs a tenth more memory than a single node. */
const memberFactor = 1.1

/** The README's example. */
const moderateKeys = 10e6

/** Returns a sentence with the memory and the disk of a node that holds `moderateKeys`. */
export function moderateNodeText({ sizes, valueBytes }: LargeEvidence): string {
  const bytesOf = (part: 'tableBytes' | 'indexBytes'): number => moderateKeys * perKey(sizes.at(-1)!, 'read', part)
  const budget = GiB * Math.ceil((overwriteFactor * bytesOf('indexBytes')) / StorageLimits.tableIndexShare / GiB)
  const disk = overwriteFactor * (bytesOf('tableBytes') + moderateKeys * clusterBytesPerRecord) + budget
  return (
    `A node with ${text(moderateKeys / 1e6)} million values of ${text(valueBytes / 1024)} KB needs at least ` +
    `${Math.ceil((memberFactor * residentBytesMax(budget)) / GiB)} GiB of memory and ${text(disk / 1e9)} GB of disk.`
  )
}

/** Returns what each node needs in clusters that hold a billion keys. */
export function billionTable({ sizes, keyBytes, valueBytes }: LargeEvidence): string {
  const largest = sizes.at(-1)!
  const tableBytes = perKey(largest, 'read', 'tableBytes')
  const indexBytes = perKey(largest, 'read', 'indexBytes')
  const memoryPerKey = (overwriteFactor * indexBytes) / StorageLimits.tableIndexShare
  const rows = [6, 12, 24].map((nodes) => {
    // The others must be able to take over the data of a node that is removed.
    const keys = (clusterKeys * replicas) / (nodes - 1)
    const liveBytes = keys * (tableBytes + clusterBytesPerRecord)
    const memoryGiB = Math.ceil((keys * memoryPerKey) / GiB)
    return [
      text(nodes),
      `${text(keys / 1e6)} million`,
      `${text(liveBytes / 1e9)} GB`,
      `${text((overwriteFactor * liveBytes + memoryGiB * GiB) / 1e9)} GB`,
      `${memoryGiB} GiB`,
      `${Math.ceil((memberFactor * residentBytesMax(memoryGiB * GiB)) / GiB)} GiB`,
    ]
  })
  const nodesFor = (keysPerNode: number): number =>
    Math.max(replicas, Math.ceil((clusterKeys * replicas) / keysPerNode)) + 1
  const machineRows = exampleMachines.map(({ diskTB, memoryGiB }) => {
    const diskPerKey = overwriteFactor * (tableBytes + clusterBytesPerRecord)
    const byDisk = nodesFor((diskTB * 1e12 - memoryGiB * GiB) / diskPerKey)
    const byMemory = nodesFor((memoryGiB * GiB) / memoryPerKey)
    return [`${diskTB} TB`, `${memoryGiB} GiB`, text(byDisk), text(byMemory), `**${Math.max(byDisk, byMemory)}**`]
  })
  return [
    `- **Disk:** a record takes ${text(tableBytes - keyBytes - valueBytes)} bytes more than its key and value, and up to ${clusterBytesPerRecord} more in a cluster.`,
    `  Plan ${overwriteFactor} times the tables at rest, plus the size of \`--memory\` for the log and the reserve.`,
    `- **Memory:** index and filter take ${text(indexBytes, 1)} bytes per key. With the same factor, 1 GiB of \`--memory\``,
    `  holds ${Math.floor(GiB / memoryPerKey / 1e6)} million keys.`,
    '',
    ...tableLines(
      ['Nodes', 'Keys per node', 'Tables at rest', 'Disk to plan', '`--memory`', 'Memory of the process'],
      rows,
    ),
    '',
    'Conversely, these are the fewest nodes of a given size that hold the data:',
    '',
    ...tableLines(['Disk', '`--memory`', 'Nodes for the disk', 'Nodes for the memory', 'Nodes'], machineRows),
  ].join('\n')
}
