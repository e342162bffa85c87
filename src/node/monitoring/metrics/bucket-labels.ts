/**
 * Decides which buckets have their own series in the metrics. A bucket gets a label once it has had
 * requests. While `LoadLimits.bucketLabelsMax` labels are taken, further buckets count under
 * `otherBuckets`. But a bucket takes the label of the quietest one if it is clearly busier, because
 * otherwise a backup would give all labels to idle buckets.
 *
 * Each series sums up what was counted while it applied. If `otherBuckets` were the plain total of
 * its buckets, it would fall when one of them left, and Prometheus would take that for a restart.
 */
import { LoadLimits } from '../../../config.ts'
import { BucketColumn, bucketRowLength, results } from '../../../server/load/bucket-counters.ts'

/** No bucket can have this name. */
const otherBuckets = '(other)'

/** `values` is a row of server/load/bucket-counters.ts. */
export type BucketSeries = { readonly label: string; readonly values: Float64Array }

const requestsIn = (row: Float64Array): number =>
  results.reduce((sum, _, result) => sum + row[BucketColumn.requests + result]!, 0)

/** The weight that earlier requests keep at each update. */
const decay = 0.75
/** The margin keeps buckets with a similar load from taking a label from each other in turn. */
const isClearlyBusier = (activity: number, other: number): boolean => activity > 2 * other + 2

export class BucketLabels {
  readonly #labelled = new Map<number, BucketSeries>()
  /** The recent requests of each bucket, with less weight for older ones. */
  #activity: ReadonlyMap<number, number> = new Map()
  #others: BucketSeries | undefined
  #previous: ReadonlyMap<number, Float64Array> = new Map()

  /** Returns all series. `totals` are the rows by bucket id, and `names` the buckets that exist. */
  update(totals: ReadonlyMap<number, Float64Array>, names: ReadonlyMap<number, string>): BucketSeries[] {
    const labelled = this.#labelled
    for (const id of labelled.keys()) if (!names.has(id)) labelled.delete(id)
    const changes = [...totals]
      .filter(([id]) => names.has(id))
      .map(([id, row]) => ({ id, added: row.map((value, at) => value - (this.#previous.get(id)?.[at] ?? 0)) }))
    this.#activity = new Map(
      changes.map(({ id, added }) => [id, decay * (this.#activity.get(id) ?? 0) + requestsIn(added)]),
    )
    this.#assign(
      changes.flatMap(({ id, added }) => (!labelled.has(id) && requestsIn(added) > 0 ? id : [])),
      names,
    )
    for (const { id, added } of changes) {
      if (!labelled.has(id) && added.every((value) => value === 0)) continue
      if (!labelled.has(id)) this.#others ??= { label: otherBuckets, values: new Float64Array(bucketRowLength) }
      const { values } = labelled.get(id) ?? this.#others!
      for (let at = 0; at < bucketRowLength; at++) values[at]! += added[at]!
    }
    this.#previous = totals
    return [...labelled.values(), ...(this.#others === undefined ? [] : [this.#others])]
  }

  #assign(candidates: readonly number[], names: ReadonlyMap<number, string>): void {
    const labelled = this.#labelled
    const activityOf = (id: number): number => this.#activity.get(id) ?? 0
    const busiestFirst = (a: number, b: number): number => activityOf(b) - activityOf(a)
    const holders = [...labelled.keys()].sort(busiestFirst)
    for (const id of candidates.toSorted(busiestFirst)) {
      if (labelled.size >= LoadLimits.bucketLabelsMax) {
        const quietest = holders.pop()
        if (quietest === undefined || !isClearlyBusier(activityOf(id), activityOf(quietest))) return
        labelled.delete(quietest)
      }
      labelled.set(id, { label: names.get(id)!, values: new Float64Array(bucketRowLength) })
    }
  }
}
