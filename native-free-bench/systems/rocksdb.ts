/**
 * RocksDB, measured by its own tool. One run of `db_bench` is one round. Like Sunwise, it writes a
 * log, uses Bloom filters of 10 bits per key, and does not compress.
 */
import { execFile } from 'node:child_process'
import { mkdtempSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import type { Measurement, System } from '../harness/case.ts'
import { procField } from '../harness/machine.ts'
import { deviceBytes } from '../harness/page-cache.ts'
import { defaultValueBytes, keyBytes } from '../load/dataset.ts'
import type { LibraryOptions, RandomReadOptions, TableOptions } from './library-options.ts'

type DbBench = (benchmarks: string, ...flags: string[]) => Promise<string>

/** Fills a new database in each round, from one thread. */
export async function fill(options: TableOptions): Promise<System> {
  const run = dbBench(options, memoryFlags(options))
  return { run: async () => measurementOf(await run('fillrandom'), 'fillrandom'), close: () => {} }
}

/** Each of `threads` threads makes `keys` synced puts. */
export async function syncedPut(options: LibraryOptions & { readonly threads: number }): Promise<System> {
  const run = dbBench(options, ['--sync=1', `--threads=${options.threads}`])
  return { run: async () => measurementOf(await run('fillrandom'), 'fillrandom'), close: () => {} }
}

/** Reads random keys of a fully compacted database, from one thread. */
export async function tableGet(options: TableOptions & { readonly reads: number }): Promise<System> {
  const run = dbBench(options, memoryFlags(options))
  await run('fillrandom,compact')
  return {
    run: async () =>
      measurementOf(await run('readrandom', '--use_existing_db=1', `--reads=${options.reads}`), 'readrandom'),
    close: () => {},
  }
}

/** Reads keys that all have a value, with one thread for each read in flight. */
export async function randomGet(options: RandomReadOptions): Promise<System> {
  const bench = dbBench(options, memoryFlags(options))
  // The tables of a sequential fill do not overlap, so they need no compaction.
  await bench('fillseq')
  const threads = options.inFlight
  const reads = Math.ceil(options.reads / threads)
  // Linux adds the bytes of a child that has ended to its parent. They include opening the database.
  const bytesRead = (): number => procField(process.pid, 'io', 'read_bytes')
  const run = async (): Promise<Measurement> => {
    const before = bytesRead()
    const output = await bench('readrandom', '--use_existing_db=1', `--threads=${threads}`, `--reads=${reads}`)
    const metrics = { [deviceBytes]: (bytesRead() - before) / (threads * reads) }
    return { ...measurementOf(output, 'readrandom'), metrics }
  }
  return { run, close: () => {} }
}

/** Parses a line such as `fillrandom : 22.1 micros/op 45190 ops/sec 1.4 seconds ...`. */
export function measurementOf(output: string, benchmark: string): Measurement {
  const match = new RegExp(`^${benchmark} .*\\s(\\d+) ops/sec`, 'm').exec(output)
  if (match === null) throw new Error(`db_bench printed no ops/sec for ${benchmark}`)
  return { value: Number(match[1]) }
}

/**
 * Gives RocksDB the memory that Sunwise gets: half for two write buffers, half for the block cache.
 * RocksDB keeps its filters and indexes on top of that. Sunwise must fit them in.
 */
function memoryFlags({ memoryBytes }: TableOptions): string[] {
  return [`--write_buffer_size=${memoryBytes / 4}`, '--max_write_buffer_number=2', `--cache_size=${memoryBytes / 2}`]
}

function dbBench({ directory, keys, valueBytes = defaultValueBytes }: LibraryOptions, flags: string[]): DbBench {
  const path = mkdtempSync(join(directory, 'rocksdb-'))
  const common = [
    ...[`--db=${path}`, `--num=${keys}`, `--key_size=${keyBytes}`, `--value_size=${valueBytes}`],
    ...['--compression_type=none', '--bloom_bits=10', ...flags],
  ]
  return async (benchmarks, ...more) => {
    const args = [...common, `--benchmarks=${benchmarks}`, ...more]
    return (await promisify(execFile)('db_bench', args, { maxBuffer: 2 ** 26 })).stdout
  }
}
