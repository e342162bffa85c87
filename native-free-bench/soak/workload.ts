/**
 * The requests of the soak. The records are a sliding window: a new one is inserted for each old one
 * that is deleted. So the live data keeps its size, and the deletes hit tables.
 */
import type { Store } from '../../src/api/store.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'
import { partitionOfKey } from '../../src/cluster/slots.ts'
import { connect } from '../harness/build.ts'
import { closedLoop } from '../load/calls.ts'
import { Dataset, isWriteOfMix, keyBuffer, keyBytes, keyText, mixValueBytes } from '../load/dataset.ts'
import { httpRequest } from '../load/http-requests.ts'
import type { Operation } from '../load/sustained-load.ts'
import { waitUntil } from '../systems/processes.ts'

export const recordBytes = keyBytes + mixValueBytes
/** Records near the ends of the window are not used: their insert or delete may be in flight. */
const marginShare = 0.02
const recentSessions = 1000
const incrementsPerCounter = 4
/** The fill passes over all partitions several times, so that tables overlap as they do in use. */
const fillPassRecords = 50_000
const fillBatchRecords = 1000
const fillBatchesInFlight = 6

const buckets = ['default', 'strong'] as const
const bucketOf = (index: number): string => buckets[index % 2]!

export class Workload {
  readonly #data = new Dataset(1, mixValueBytes)
  readonly #random = new SeededRandom('soak')
  #records = 0
  #requests = 0
  #writes = 0
  #deleted = 0
  #inserted = 0
  #sessions = 0
  #increments = 0

  /** Writes `records` at full speed, or fewer if `durationMsMax` ends first. Returns their number. */
  async fill(endpoints: string[], records: number, durationMsMax: number): Promise<number> {
    await using store = connect({ endpoints, timeoutMs: 60_000 })
    const deadlineMs = performance.now() + durationMsMax
    while (this.#records < records && performance.now() < deadlineMs) {
      const length = Math.min(fillPassRecords, records - this.#records)
      const pass = Array.from({ length }, (_, offset) => this.#records + offset)
      // A leader replicates concurrent puts to one partition together.
      const sorted = [...Map.groupBy(pass, (index) => partitionOfKey(keyBuffer(index))).values()].flat()
      await closedLoop({ calls: Math.ceil(length / fillBatchRecords) }, fillBatchesInFlight, () =>
        this.#putAll(store, sorted.splice(0, fillBatchRecords)),
      )
      this.#records += length
    }
    return this.#records
  }

  /** Repeats the puts that an overloaded node refuses. */
  async #putAll(store: Store, records: readonly number[]): Promise<void> {
    for (const [bucket, indexes] of Map.groupBy(records, bucketOf)) {
      let puts = indexes.map((index) => ({ op: 'put' as const, key: keyText(index), value: this.#data.value(index) }))
      await waitUntil('the records are written', async () => {
        const results = await store.bucket(bucket).batch(puts)
        puts = puts.filter((_, index) => results[index]!.error !== undefined)
        for (const { error } of results) if (error !== undefined) throw error
        return true
      })
    }
  }

  readonly next = (): Operation => (isWriteOfMix(this.#requests++) ? this.#write() : this.#read())

  #read(): Operation {
    if (this.#random.below(10) > 0) return this.#operation('GET', 'record', this.#anyRecord())
    const session = Math.max(0, this.#sessions - this.#random.below(recentSessions))
    return { ...this.#operation('GET', 'session', session), mayBeAbsent: true }
  }

  #write(): Operation {
    const turn = this.#writes++ % 10
    if (turn < 4) return this.#operation('PUT', 'record', this.#anyRecord())
    if (turn === 4) return this.#operation('PUT', 'record', this.#records + this.#inserted++)
    if (turn === 5) return this.#operation('DELETE', 'record', this.#deleted++)
    if (turn < 8) return this.#operation('PUT', 'session', this.#sessions++, '?ttl=30s')
    const path = `/v1/kv/strong/counter:${Math.floor(this.#increments++ / incrementsPerCounter)}?increment=1&ttl=5s`
    return { name: 'POST counter in strong', request: httpRequest('POST', path) }
  }

  #anyRecord(): number {
    const margin = Math.ceil(marginShare * this.#records)
    return this.#deleted + margin + this.#random.below(this.#records - 2 * margin)
  }

  #operation(method: string, kind: 'record' | 'session', index: number, query = ''): Operation {
    const name = `${method} ${kind} in ${bucketOf(index)}`
    const path = `/v1/kv/${bucketOf(index)}/${kind === 'record' ? keyText(index) : `session:${index}`}${query}`
    const value = this.#data.value(index)
    const request = httpRequest(method, path, method === 'PUT' ? value : undefined)
    return method === 'GET' ? { name, request, expected: value } : { name, request }
  }
}
