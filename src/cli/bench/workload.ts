/**
 * Defines the benchmarks of `sunwise bench`, with the names from db_bench and YCSB. Each one says
 * how records are chosen and how often each operation occurs. bench-run.ts runs them.
 *
 * The YCSB core workloads (Cooper et al., SoCC 2010) match those in its `workloads/` folder, except
 * that a record has one field.
 */

/**
 * An operation of a workload. `scan` lists up to 100 keys. `modify` reads and then writes the same
 * key.
 */
export type OperationKind = 'read' | 'update' | 'insert' | 'scan' | 'modify' | 'missing'

export type Workload = {
  readonly name: string
  readonly help: string
  /** How records are chosen. `sequence` takes each record once, in order. */
  readonly records: 'sequence' | 'uniform' | 'scrambled' | 'latest'
  /** Shares of the operations. They add up to 1. */
  readonly mix: Readonly<Partial<Record<OperationKind, number>>>
  /** Starts with an empty store, unless `--data-dir` is given. */
  readonly isFresh: boolean
  /** The store must have records. */
  readonly needsRecords: boolean
  /** Number of operations as a share of `--num`. */
  readonly share: number
  /** Syncs each write before it is acknowledged, whatever `--durability` says. */
  readonly isSynced: boolean
  /** Runs an extra writer beside the readers, whose operations are not counted. */
  readonly hasWriter: boolean
}

const filling = { records: 'uniform', mix: { update: 1 }, isFresh: true, needsRecords: false, share: 1 } as const
const reading = { records: 'uniform', mix: { read: 1 }, isFresh: false, needsRecords: true, share: 1 } as const
const plain = { isSynced: false, hasWriter: false } as const
const ycsb = { ...reading, ...plain, records: 'scrambled' } as const

/** All benchmarks, in the order of the help text. */
export const workloads: readonly Workload[] = [
  { ...filling, ...plain, name: 'fillseq', help: 'writes every key once, in order', records: 'sequence' },
  { ...filling, ...plain, name: 'fillrandom', help: 'writes random keys' },
  {
    ...filling,
    ...plain,
    name: 'fillsync',
    help: 'writes num/1000 random keys, each synced',
    share: 0.001,
    isSynced: true,
  },
  {
    ...filling,
    ...plain,
    name: 'overwrite',
    help: 'overwrites random keys',
    isFresh: false,
    needsRecords: true,
  },
  { ...reading, ...plain, name: 'readrandom', help: 'reads random keys' },
  { ...reading, ...plain, name: 'readmissing', help: 'reads missing keys', mix: { missing: 1 } },
  { ...reading, ...plain, name: 'readwhilewriting', help: 'reads random keys while one writer runs', hasWriter: true },
  { ...ycsb, name: 'ycsb-a', help: '50 % reads, 50 % updates, zipfian', mix: { read: 0.5, update: 0.5 } },
  { ...ycsb, name: 'ycsb-b', help: '95 % reads, 5 % updates, zipfian', mix: { read: 0.95, update: 0.05 } },
  { ...ycsb, name: 'ycsb-c', help: 'reads, zipfian' },
  {
    ...ycsb,
    name: 'ycsb-d',
    help: '95 % reads of the latest, 5 % inserts',
    mix: { read: 0.95, insert: 0.05 },
    records: 'latest',
  },
  {
    ...ycsb,
    name: 'ycsb-e',
    help: '95 % scans of up to 100 keys, 5 % inserts',
    mix: { scan: 0.95, insert: 0.05 },
    share: 0.001,
  },
  { ...ycsb, name: 'ycsb-f', help: '50 % reads, 50 % read-modify-writes, zipfian', mix: { read: 0.5, modify: 0.5 } },
]

/** Returns the operation for a random number from 0 to 1. */
export function kindAt(mix: Workload['mix'], drawn: number): OperationKind {
  let rest = drawn
  let last: OperationKind = 'read'
  for (const [kind, share] of Object.entries(mix) as [OperationKind, number][]) {
    last = kind
    rest -= share
    if (rest < 0) return kind
  }
  return last
}
