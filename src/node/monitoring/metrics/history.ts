/** The last minutes of a node's load, for the charts of the console. Only requests for keys count. */

import { ErrorTable, errorNumberOf } from '../../../base/errors.ts'
import type { StatusSample } from '../../../cluster/status.ts'
import { type ClientTotals, operationNames } from '../../../server/client-counters.ts'
import { type CountedResult, durationBoundsMs, results } from '../../../server/load/bucket-counters.ts'

const keyOperations = operationNames.filter((name) => name !== 'other')
const serverErrorCodes = [...errorNumberOf.keys()].filter((code) => ErrorTable[code].status >= 500)
export const sampleIntervalMs = 2_000
/** Ten minutes. */
const samplesMax = 300

/** Counts since the start of the node. Each operation within a batch counts. */
type Counts = { reads: number; writes: number; errors: number; readonly durations: Float64Array }

export class History {
  readonly #samples: StatusSample[] = []
  #counts = countsOf([])
  #countedAtMs: number
  /** The failures up to each of the last two samples, oldest first. */
  #failures = [failuresOf([]), failuresOf([])] as const

  /** `nowMs` is monotonic, here and in the methods. */
  constructor(nowMs: number) {
    this.#countedAtMs = nowMs
  }

  isDue(nowMs: number): boolean {
    return nowMs - this.#countedAtMs >= sampleIntervalMs
  }

  /** Adds a sample of the time since the previous one. */
  add(
    nowMs: number,
    clients: readonly ClientTotals[],
    now: Pick<StatusSample, 'atMs' | 'diskBytes' | 'memoryBytes'>,
  ): void {
    const before = this.#counts
    const counts = countsOf(clients)
    const seconds = (nowMs - this.#countedAtMs) / 1000
    const rateOf = (name: 'reads' | 'writes' | 'errors'): number => rounded((counts[name] - before[name]) / seconds)
    // After the clock was set back, older samples would lie in the future.
    while ((this.#samples.at(-1)?.atMs ?? -1) >= now.atMs) this.#samples.pop()
    this.#samples.push({
      ...now,
      readsPerSecond: rateOf('reads'),
      writesPerSecond: rateOf('writes'),
      errorsPerSecond: rateOf('errors'),
      p99Ms: rounded(p99Of(counts.durations.map((count, bucket) => count - before.durations[bucket]!))),
    })
    if (this.#samples.length > samplesMax) this.#samples.shift()
    this.#counts = counts
    this.#failures = [this.#failures[1], failuresOf(clients)]
    this.#countedAtMs = nowMs
  }

  /**
   * Returns the most frequent error code if the node failed requests in the last two to four
   * seconds, or else undefined. The code is empty if only operations within batches failed.
   */
  recentFailure(clients: readonly ClientTotals[]): string | undefined {
    const [before, now] = [this.#failures[0], failuresOf(clients)]
    if (now.count === before.count) return undefined
    const added = now.byCode.map((count, index) => count - before.byCode[index]!)
    return serverErrorCodes[added.indexOf(Math.max(1, ...added))] ?? ''
  }

  /** Returns the samples after a time, oldest first. */
  since(sinceMs: number): StatusSample[] {
    return this.#samples.filter(({ atMs }) => atMs > sinceMs)
  }
}

const rounded = (value: number): number => Math.round(value * 1000) / 1000

function failuresOf(clients: readonly ClientTotals[]): { readonly count: number; readonly byCode: readonly number[] } {
  let count = 0
  for (const totals of clients)
    for (const name of keyOperations)
      count += totals.requests(name, 'server_error') + totals.inBatches(name, 'server_error')
  return {
    count,
    byCode: serverErrorCodes.map((code) => clients.reduce((sum, totals) => sum + totals.errors(code), 0)),
  }
}

function countsOf(clients: readonly ClientTotals[]): Counts {
  const counts = { reads: 0, writes: 0, errors: 0, durations: new Float64Array(durationBoundsMs.length + 1) }
  for (const totals of clients) {
    for (const operation of keyOperations) {
      const countOf = (result: CountedResult): number =>
        totals.requests(operation, result) + totals.inBatches(operation, result)
      const all = results.reduce((sum, result) => sum + countOf(result), 0)
      if (operation === 'get' || operation === 'list') counts.reads += all
      else if (operation !== 'batch') counts.writes += all
      counts.errors += countOf('server_error')
      for (const [bucket, count] of totals.durations(operation).counts.entries()) counts.durations[bucket]! += count
    }
  }
  return counts
}

/** Interpolates within a bucket, as Prometheus does. Returns 0 if there are no durations. */
function p99Of(counts: Float64Array): number {
  let rank = 0.99 * counts.reduce((sum, count) => sum + count, 0)
  if (rank === 0) return 0
  for (const [bucket, upperMs] of durationBoundsMs.entries()) {
    const lowerMs = durationBoundsMs[bucket - 1] ?? 0
    if (rank <= counts[bucket]!) return lowerMs + ((upperMs - lowerMs) * rank) / counts[bucket]!
    rank -= counts[bucket]!
  }
  return durationBoundsMs.at(-1)!
}
