/** Generates the example deployments and the storage figures of docs/operations/sizing.md from docs/evidence/. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { CaseResult } from '../../native-free-bench/harness/run-case.ts'
import { machinesFor } from '../../native-free-bench/report/sizing.ts'
import type { LargeEvidence, LargeSize } from '../../native-free-bench/soak/large-node-run.ts'
import { ConfigDefaults, StorageLimits } from '../../src/config.ts'
import { leastLimitBytes } from '../../src/node/memory-limit.ts'
import { sizesOf } from '../../src/node/node-config.ts'
import { residentBytesMax } from '../../src/threads/memory-plan.ts'
import { originOf, tableLines } from './scale.ts'

const GiB = 2 ** 30
const clusterKeys = 1e9
const replicas = 3
/** The stamp and the vector of a record that three nodes have written. */
const clusterBytesPerRecord = 52
/** Under sustained overwrites, tables and their indexes grow up to this multiple of the live data. */
const overwriteFactor = 2
/** The example deployments of docs/operations/sizing.md. */
const examples = [
  { name: 'Small', perSecond: 1100, keys: 100e3, readsFrom: 'memory' },
  { name: 'Busy', perSecond: 10_000, keys: 1e6, readsFrom: 'memory' },
  { name: 'Large', perSecond: 10_000, keys: 100e6, readsFrom: 'disk' },
] as const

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
    row(`${title}, CPU ms`, ({ read }) => text(read[name].cpuMs))
  const referenceRows = (['load', 'read'] as const)
    .filter((phase) => sizes.every((size) => size[phase].reference !== undefined))
    .map((phase) =>
      row(
        `[Reference work](../contributing/long-runs.md#a-slow-machine-or-a-slow-store) during the ${phase === 'load' ? 'puts' : 'reads'}, ms`,
        (size) => text(size[phase].reference!.runMs, 1),
      ),
    )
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
        row('Peak resident memory, MB', ({ load, read }) =>
          text(Math.max(load.residentBytes, read.residentBytes) / 1e6),
        ),
        row('Start after a kill, CPU s', ({ read }) => text(read.start.cpuMs / 1000, 1)),
        row('Get, CPU µs', ({ read }) => text(1000 * read.get.cpuMs)),
        costRow('First list after the start', 'firstList'),
        costRow('List `user:ID:`, ten matches', 'list'),
        costRow('List `user:ID:`, no match', 'emptyList'),
        costRow('List `user:ID`, no match', 'unfilteredList'),
        ...referenceRows,
      ],
    ),
  ]
  if (halfDeleted !== undefined) {
    const { space, deletes, settle, ownHeapBytes } = halfDeleted
    const ownHeap = ownHeapBytes === undefined ? '' : ` The test's own heap took ${text(ownHeapBytes / 1e6)} MB of it.`
    lines.push(
      '',
      `Deleting every second key shrank the tables from ${gigabytes(sizes.at(-1)!.read.space.tableBytes)} to ${gigabytes(space.tableBytes)}. The deletes and their`,
      `compactions took ${text((deletes.ms + settle.ms) / 1000)} s, and wrote ${gigabytes(deletes.writtenBytes + settle.writtenBytes)}. Resident memory, with the test's own, peaked at`,
      `${text(halfDeleted.residentBytes / 1e6)} MB, against a plan of ${text(residentBytesMax(memoryBytes) / 1e6)} MB.${ownHeap}`,
    )
  }
  return lines.join('\n')
}

/** Shows the memory that a node on two cores chooses under some limits. */
export function containerTable(): string {
  const MiB = 2 ** 20
  const limitsMiB = [512, 1024, 2048, 8192]
  const row = (name: string, memoryBytes: 'max' | undefined, use: { isMember: boolean; isEmbedded?: boolean }) => {
    const leastMiB = Math.ceil(leastLimitBytes({ ...ConfigDefaults, shards: 1 }, use) / MiB)
    const cellOf = (limitMiB: number): string => {
      if (limitMiB < leastMiB) return 'refused'
      const sizes = sizesOf({ ...ConfigDefaults, memoryBytes }, { ...use, cores: 2, limitBytes: limitMiB * MiB })
      return text(sizes.memoryBytes / MiB)
    }
    return [name, ...limitsMiB.map(cellOf), text(leastMiB)]
  }
  return tableLines(
    ['Limit, MiB', ...limitsMiB.map((limitMiB) => text(limitMiB)), 'Least limit'],
    [
      row('Single server', undefined, { isMember: false }),
      row('Embedded store', undefined, { isMember: false, isEmbedded: true }),
      row('Member', undefined, { isMember: true }),
      row('Member with `--memory max`', 'max', { isMember: true }),
    ],
  ).join('\n')
}

/** Returns the tables, the least `--memory` and the disk of each node. */
function storageFor(
  allKeys: number,
  nodes: number,
  readsFrom: 'memory' | 'disk',
  { sizes, memoryBytes }: LargeEvidence,
) {
  const largest = sizes.at(-1)!
  // The others must be able to take over the data of a node that is removed.
  const keys = (allKeys * replicas) / Math.max(replicas, nodes - 1)
  const liveBytes = keys * (perKey(largest, 'read', 'tableBytes') + clusterBytesPerRecord)
  const memoryPerKey =
    readsFrom === 'memory'
      ? memoryBytes / Math.min(...sizes.map(({ load }) => load.space.keysInMemory))
      : (overwriteFactor * perKey(largest, 'read', 'indexBytes')) / StorageLimits.tableIndexShare
  const memoryGiB = Math.ceil((keys * memoryPerKey) / GiB)
  const plannedGiB = residentBytesMax(memoryGiB * GiB, { isMember: true }) / GiB
  return {
    ...{ keys, liveBytes, memoryPerKey, memoryGiB },
    limitGiB: Math.ceil(plannedGiB),
    diskGB: Math.ceil((overwriteFactor * liveBytes + memoryGiB * GiB) / 1e9),
  }
}

function deploymentsOf(results: readonly CaseResult[], evidence: LargeEvidence) {
  return examples.map((example) => {
    const machines = machinesFor(example, results)
    return { ...example, ...machines, storage: storageFor(example.keys, machines.nodes, example.readsFrom, evidence) }
  })
}

export function deploymentTable(results: readonly CaseResult[], evidence: LargeEvidence): string {
  const all = deploymentsOf(results, evidence)
  const row = (title: string, cell: (each: (typeof all)[number]) => string): string[] => [title, ...all.map(cell)]
  return tableLines(
    row('Deployment', ({ name }) => name),
    [
      row('Requests per second', ({ perSecond }) => text(perSecond)),
      row('Keys', ({ keys }) => text(keys)),
      row('Reads come from', ({ readsFrom }) => readsFrom),
      row('Busy cores of all nodes', ({ busyCores }) => text(busyCores, 1)),
      row('**Nodes**', ({ nodes }) => text(nodes)),
      row('**Cores per node**', ({ coresPerNode }) => text(coresPerNode)),
      row('**Memory per node, GiB**', ({ storage }) => text(storage.limitGiB)),
      row('Of this, `--memory`', ({ storage }) => text(storage.memoryGiB)),
      row('**Disk per node, GB**', ({ storage }) => text(storage.diskGB)),
    ],
  ).join('\n')
}

/** Returns what each node needs in clusters that hold a billion keys. */
export function billionTable(evidence: LargeEvidence): string {
  const { sizes, keyBytes, valueBytes } = evidence
  const largest = sizes.at(-1)!
  const tableBytes = perKey(largest, 'read', 'tableBytes')
  const indexBytes = perKey(largest, 'read', 'indexBytes')
  const { memoryPerKey } = storageFor(clusterKeys, replicas, 'disk', evidence)
  const rows = [6, 12, 24].map((nodes) => {
    const { keys, liveBytes, diskGB, memoryGiB, limitGiB } = storageFor(clusterKeys, nodes, 'disk', evidence)
    return [
      text(nodes),
      `${text(keys / 1e6)} million`,
      `${text(liveBytes / 1e9)} GB`,
      `${text(diskGB)} GB`,
      `${memoryGiB} GiB`,
      `${limitGiB} GiB`,
    ]
  })
  return [
    `- **Disk:** a record takes ${text(tableBytes - keyBytes - valueBytes)} bytes more than its key and value, and up to ${clusterBytesPerRecord} more in a cluster.`,
    `- **Memory:** index and filter take ${text(indexBytes, 1)} bytes per key. Allowing for overwrites, 1 GiB of \`--memory\``,
    `  holds ${Math.floor(GiB / memoryPerKey / 1e6)} million keys.`,
    '',
    ...tableLines(['Nodes', 'Keys per node', 'Tables at rest', 'Disk to plan', '`--memory`', 'Memory limit'], rows),
  ].join('\n')
}
