/** Fills a cluster with more records than fit into its memory. */
import { ByteWriter } from '../../src/base/bytes.ts'
import type { Store } from '../../src/client/api/store.ts'
import { rowsContentType, writeRow } from '../../src/cluster/bulk/rows.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { connect } from '../harness/build.ts'
import { closedLoop } from '../load/calls.ts'
import { type Dataset, keyBuffer, keyText } from '../load/dataset.ts'
import { waitUntil } from './processes.ts'

/** The fill passes over all partitions several times, so that tables overlap as they do in use. */
const passRecords = 50_000
const batchRecords = 1000
const batchesInFlight = 6
/** `fillPartitions` puts one record of this many, and loads the others in pages. */
const putEvery = 20
const pageRecords = 3000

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

/**
 * Writes the records of `data` into a few large partitions, one for each of `tags`. Most arrive as
 * sorted rows, which is quick. The rest is put afterwards, so that each partition also has newer
 * tables and keys in memory, as it has in use.
 */
export async function fillPartitions(
  endpoints: readonly string[],
  data: Dataset,
  bucket: string,
  tags: number,
): Promise<void> {
  const keyOf = (index: number): string => `{tag${index % tags}}${keyText(index)}`
  const isPut = (index: number): boolean => Math.floor(index / tags) % putEvery === 0
  const load = async (tag: number, indexes: readonly number[]): Promise<void> => {
    const page = new ByteWriter()
    for (const index of indexes) {
      const value = { value: data.value(index), contentType: 'application/octet-stream', expiresAtMs: undefined }
      if (index % tags === tag && !isPut(index)) writeRow(page, Buffer.from(keyOf(index)), [value])
    }
    const request = { method: 'POST', headers: { 'content-type': rowsContentType }, body: page.toBytes() }
    await waitUntil('the rows are written', async () => {
      const response = await fetch(`${endpoints[tag % endpoints.length]}/v1/rows/${bucket}?timeout=60s`, request)
      return response.ok && ((await response.json()) as { failures: unknown[] }).failures.length === 0
    })
  }
  let nextTag = 0
  await closedLoop({ calls: tags }, endpoints.length, async () => {
    const tag = nextTag++
    for (const indexes of data.batches(tags * pageRecords)) await load(tag, indexes)
  })
  await using store = connect({ endpoints, timeoutMs: 60_000 })
  for (const indexes of data.batches(putEvery * batchRecords))
    await putAll(store, bucket, data, indexes.filter(isPut), keyOf)
}

/** Writes records in one batch. Repeats the puts that fail, as they may on a busy machine. */
export async function putAll(
  store: Store,
  bucket: string,
  data: Dataset,
  indexes: readonly number[],
  keyOf = keyText,
): Promise<void> {
  let puts = indexes.map((index) => ({ op: 'put' as const, key: keyOf(index), value: data.value(index) }))
  await waitUntil('the records are written', async () => {
    const results = await store.bucket(bucket).batchSettled(puts)
    puts = puts.filter((_, index) => results[index]!.error !== undefined)
    for (const { error } of results) if (error !== undefined) throw error
    return true
  })
}
