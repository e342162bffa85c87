/** Fills a cluster with more records than fit into its memory. */
import type { Store } from '../../src/client/api/store.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { connect } from '../harness/build.ts'
import { closedLoop } from '../load/calls.ts'
import { type Dataset, keyBuffer, keyText } from '../load/dataset.ts'
import { waitUntil } from './processes.ts'

/** The fill passes over all partitions several times, so that tables overlap as they do in use. */
const passRecords = 50_000
const batchRecords = 1000
const batchesInFlight = 6

type BucketOf = (index: number) => string

/**
 * Writes the records of `data` at full speed, in the order of their numbers. Stops early if
 * `signal` aborts. Returns the number of records that it wrote.
 */
export async function fill(
  endpoints: readonly string[],
  data: Dataset,
  bucketOf: BucketOf = () => 'default',
  signal?: AbortSignal,
): Promise<number> {
  await using store = connect({ endpoints, timeoutMs: 60_000 })
  let written = 0
  for (const pass of data.batches(passRecords)) {
    if (signal?.aborted) break
    // A leader replicates concurrent puts to one partition together.
    const sorted = [...Map.groupBy(pass, (index) => partitionOfKey(keyBuffer(index))).values()].flat()
    await closedLoop({ calls: Math.ceil(pass.length / batchRecords) }, batchesInFlight, async () => {
      for (const [bucket, indexes] of Map.groupBy(sorted.splice(0, batchRecords), bucketOf)) {
        await putAll(store, bucket, data, indexes)
      }
    })
    written += pass.length
  }
  return written
}

/** Writes records in one batch. Repeats the puts that fail, as they may on a busy machine. */
export async function putAll(store: Store, bucket: string, data: Dataset, indexes: readonly number[]): Promise<void> {
  let puts = indexes.map((index) => ({ op: 'put' as const, key: keyText(index), value: data.value(index) }))
  await waitUntil('the records are written', async () => {
    const results = await store.bucket(bucket).batch(puts)
    puts = puts.filter((_, index) => results[index]!.error !== undefined)
    for (const { error } of results) if (error !== undefined) throw error
    return true
  })
}
