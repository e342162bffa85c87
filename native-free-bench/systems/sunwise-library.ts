/** Sunwise as a library with one shard or with its defaults, used through its public interface. */
import { mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import type { AvailableBucket, BatchOperation } from '../../src/client/api/store.ts'
import type { LocalStore, SyncReads } from '../../src/index.ts'
import { open } from '../harness/build.ts'
import type { Measurement, System } from '../harness/case.ts'
import { bytesWritten } from '../harness/machine.ts'
import {
  closedLoop,
  measureReads,
  nanosPerCall,
  operationsPerSecond,
  readsPerSecond,
  repeatSync,
  type Throughput,
} from '../load/calls.ts'
import { Dataset, keyBuffer, keyBytes, keyText } from '../load/dataset.ts'
import { keysOf, ycsbRounds } from '../load/ycsb.ts'
import type {
  ConcurrentOptions,
  LibraryOptions,
  LibraryYcsbOptions,
  PutOptions,
  RandomReadOptions,
  TableOptions,
} from './library-options.ts'

type InBucket = { readonly bucket?: string }
type KeyOf = (index: number) => Buffer | string
type Opened = {
  readonly store: LocalStore
  readonly bucket: AvailableBucket & SyncReads
  readonly data: Dataset
  readonly dir: string
}

/** Compaction counts as finished when the process writes less than `idleBytes` in `idleMs`. */
const idleMs = 1500
const idleBytes = 256 * 1024
const compactionTimeoutMs = 120_000
/** N random puts to N keys write this share of the keys. */
const shareWritten = 1 - 1 / Math.E

/** `getSync` takes a string and returns a new buffer. */
export async function get(options: LibraryOptions): Promise<System> {
  const { store, data } = await openLoaded(options)
  const nextKey = data.textKeys()
  const read = (): void => data.checkLength(store.getSync(nextKey())?.length)
  return { ...nanosPerCall(options.roundMs, read), close: () => store.close() }
}

export async function put(options: PutOptions & InBucket): Promise<System> {
  const { store, bucket, data } = await openLoaded(options)
  const write = (call: number): Promise<unknown> => bucket.put(keyBuffer(data.nextIndex()), data.value(call))
  return { ...operationsPerSecond(options, write), close: () => store.close() }
}

/** Reads strings as the guides do, with the default settings. */
export async function getText(options: LibraryOptions): Promise<System> {
  const { store, data } = await openWithDefaults(options)
  const nextKey = data.textKeys()
  const readSome = async (count: number): Promise<void> => {
    for (let read = 0; read < count; read++) data.checkLength((await store.get(nextKey()))?.text().length)
  }
  return { ...readsPerSecond(options.roundMs, readSome), close: () => store.close() }
}

/** Writes strings with the default settings, which sync each write. */
export async function putText(options: ConcurrentOptions): Promise<System> {
  const { store, data } = await openWithDefaults(options)
  const [nextKey, value] = [data.textKeys(), data.text(0)]
  return { ...operationsPerSecond(options, () => store.put(nextKey(), value)), close: () => store.close() }
}

export async function ycsb(options: LibraryYcsbOptions): Promise<System> {
  const { store, data } = await openLoaded(options, keysOf(options))
  const rounds = ycsbRounds(
    {
      put: (key, value) => store.put(key, value),
      list: (prefix) => store.list({ prefix }),
    },
    data,
    options,
  )
  return { ...rounds, close: () => store.close() }
}

/** Fills a new store in each round. The clock stops at the last acknowledgement. */
export function fill(options: TableOptions & { readonly inFlight: number }): System {
  const run = async (): Promise<Measurement> => {
    const opened = await openEmpty(options)
    try {
      const before = bytesWritten()
      const { perSecond } = await fillRandom(opened, options.inFlight)
      const amplification = (bytesWritten() - before) / (options.keys * (keyBytes + opened.data.valueBytes))
      return { value: perSecond, metrics: { 'write amplification': amplification } }
    } finally {
      await opened.store.close()
      rmSync(opened.dir, { recursive: true })
    }
  }
  return { run, close: () => {} }
}

/** Reads from tables whose files are in the page cache. */
export async function tableGet(options: TableOptions): Promise<System> {
  const opened = await openCompacted(options)
  const nextKey = opened.data.binaryKeys()
  const value = new Uint8Array(opened.data.valueBytes)
  const readLength = (): number => opened.store.getInto(nextKey(), value)
  const read = (durationMs: number): Throughput => readRandom(opened, readLength, durationMs)
  return {
    run: () => ({ value: read(options.roundMs).perSecond }),
    work: (durationMs) => read(durationMs).calls,
    close: () => opened.store.close(),
  }
}

/** Reads keys that all have a value, with `get`. */
export async function randomGet(options: RandomReadOptions): Promise<System> {
  const { store, data } = await openLoaded(options)
  await untilCompacted()
  const read = async (): Promise<void> => data.checkLength((await store.get(keyBuffer(data.nextIndex())))?.value.length)
  return { run: () => measureReads(options.reads, options.inFlight, read), close: () => store.close() }
}

async function openWithDefaults({ directory, keys }: LibraryOptions): Promise<Pick<Opened, 'store' | 'data'>> {
  const store = await open({ dir: mkdtempSync(join(directory, 'sunwise-')) })
  const data = new Dataset(keys)
  await closedLoop({ calls: keys }, 1000, (index) => store.put(keyText(index), data.text(index)))
  return { store, data }
}

type OpenOptions = LibraryOptions & InBucket & { readonly memoryBytes?: number; readonly isSynced?: boolean }

async function openEmpty(options: OpenOptions): Promise<Opened> {
  const { directory, keys, valueBytes, memoryBytes = 2 ** 30, isSynced } = options
  const dir = mkdtempSync(join(directory, 'sunwise-'))
  const store = await open({ dir, shards: 1, memoryBytes, durability: isSynced ? 'sync' : 'os' })
  return { store, bucket: store.bucket(options.bucket ?? 'default'), data: new Dataset(keys, valueBytes), dir }
}

async function openLoaded(options: OpenOptions, keyOf: KeyOf = keyBuffer): Promise<Opened> {
  const opened = await openEmpty(options)
  for (const indexes of opened.data.batches(1000)) await putAll(opened.bucket, opened.data, indexes, keyOf)
  return opened
}

async function putAll(bucket: AvailableBucket, data: Dataset, indexes: readonly number[], keyOf: KeyOf): Promise<void> {
  const puts = indexes.map((index): BatchOperation => ({ op: 'put', key: keyOf(index), value: data.value(index) }))
  await bucket.batch(puts)
}

/** Does what `db_bench fillrandom` does: N puts to random keys out of N. */
function fillRandom({ store, data }: Opened, inFlight: number): Promise<Throughput> {
  const random = new SeededRandom('fill')
  const write = (call: number): Promise<unknown> => store.put(keyBuffer(random.below(data.count)), data.value(call))
  return closedLoop({ calls: data.count }, inFlight, write)
}

async function openCompacted(options: TableOptions): Promise<Opened> {
  const opened = await openEmpty(options)
  await fillRandom(opened, 64)
  await untilCompacted()
  return opened
}

async function untilCompacted(): Promise<void> {
  const deadlineMs = performance.now() + compactionTimeoutMs
  while (performance.now() < deadlineMs) {
    const before = bytesWritten()
    await delay(idleMs)
    if (bytesWritten() - before < idleBytes) return
  }
  throw new Error(`Compaction did not finish within ${compactionTimeoutMs / 1000} s`)
}

/** Reads random keys, and checks how many have a value. */
function readRandom({ data }: Opened, readLength: () => number, durationMs: number): Throughput {
  let found = 0
  const throughput = repeatSync(durationMs, () => {
    const length = readLength()
    if (length === -1) return
    data.checkLength(length)
    found++
  })
  const share = found / throughput.calls
  if (Math.abs(share - shareWritten) > 0.08) {
    throw new Error(`Sunwise found ${Math.round(100 * share)} % of the keys, but the fill wrote 63 %`)
  }
  return throughput
}
