/**
 * Sums up the samples of a node's last minute, by bucket, user, key and tag. The minute consists
 * of windows, so that old samples can be forgotten together. Times are monotonic.
 */

import type { LoadReport, LoadScope } from '../../../cluster/load-report.ts'
import { ClusterLimits, LoadLimits } from '../../../config.ts'
import { tagOrKeyOf } from '../../../model/slots.ts'
import { type LoadSample, type RecordedKey, recordedKeyId, recordedKeyOf } from '../../../server/load/load-format.ts'
import { HeavyHitters, type LoadTally } from './heavy-hitters.ts'

const windowMs = 10_000

type Window = {
  readonly startMs: number
  readonly buckets: HeavyHitters
  readonly users: HeavyHitters
  readonly keys: HeavyHitters
  readonly tags: HeavyHitters
  slowCount: number
}

const operationsOf = ({ reads, writes }: LoadTally): number => reads + writes

/**
 * Under a high load without a hot key, the top would consist of keys that happened to be sampled
 * once. So a key needs an estimate of twice its standard error, and a single sample is enough only
 * if no operation was skipped (`isExact`).
 */
const isSignificant = (tally: LoadTally, isExact: boolean): boolean =>
  isExact || (operationsOf(tally) > 1 && operationsOf(tally) ** 2 >= 4 * tally.variance)

/** Returns the tag in its braces, if the recorded start of a key or a prefix has one. */
function tagOf({ start64 }: RecordedKey): RecordedKey | undefined {
  const start = Buffer.from(start64, 'base64url')
  const tag = tagOrKeyOf(start)
  const at = tag.byteOffset - start.byteOffset
  return tag === start ? undefined : recordedKeyOf(start.subarray(at - 1, at + tag.length + 1))
}

export class RecentLoad {
  readonly #startedMs: number
  #windows: Window[] = []

  constructor(nowMs: number) {
    this.#startedMs = nowMs
  }

  /** `slowCount`: the number of slow requests since the previous call. */
  add(samples: readonly LoadSample[], slowCount: number, nowMs: number): void {
    this.#forget(nowMs)
    if (samples.length + slowCount === 0) return
    const window = this.#windowAt(nowMs)
    window.slowCount += slowCount
    for (const sample of samples) {
      const { bucketId, user, key, prefix } = sample
      window.buckets.add(`${bucketId}`, sample)
      window.users.add(user, sample)
      if (key !== undefined) window.keys.add(recordedKeyId(bucketId, key), sample)
      const start = key ?? prefix
      const tag = start && tagOf(start)
      if (tag !== undefined) window.tags.add(recordedKeyId(bucketId, tag), { ...sample, key: tag })
    }
  }

  /** Returns the rates per second. The lists have the busiest entries within `scope`. */
  report(scope: LoadScope, nowMs: number): Omit<LoadReport, 'slowRequests' | 'slowDisk' | 'starved' | 'threads'> {
    this.#forget(nowMs)
    // At least a second, so that the first request of a node does not show as a high rate.
    const periodMs = Math.max(1000, Math.round(nowMs - this.#oldestStartMs(nowMs)))
    const ratesOf = ({ reads, writes, bytes }: Pick<LoadTally, 'reads' | 'writes' | 'bytes'>) => ({
      readsPerSecond: (1000 * reads) / periodMs,
      writesPerSecond: (1000 * writes) / periodMs,
      bytesPerSecond: (1000 * bytes) / periodMs,
    })
    const busiest = (tallies: readonly LoadTally[]): LoadTally[] =>
      tallies.toSorted((a, b) => operationsOf(b) - operationsOf(a)).slice(0, 2 * LoadLimits.shownRowsMax)
    const isInScope = ({ sample }: LoadTally): boolean => scope.bucketIds?.includes(sample.bucketId) ?? true
    const buckets = this.#sum('buckets')
    const totalOf = (field: 'reads' | 'writes' | 'bytes'): number => buckets.reduce((sum, each) => sum + each[field], 0)
    const users = this.#sum('users').filter(({ sample }) => sample.user === (scope.user ?? sample.user))
    const isExact = buckets.every(({ variance }) => variance === 0)
    const keysIn = (list: 'keys' | 'tags'): LoadReport['keys'] =>
      busiest(this.#sum(list).filter((tally) => isInScope(tally) && isSignificant(tally, isExact))).map((each) => ({
        bucketId: each.sample.bucketId,
        key: each.sample.key!,
        ...ratesOf(each),
      }))
    return {
      periodMs,
      total: ratesOf({ reads: totalOf('reads'), writes: totalOf('writes'), bytes: totalOf('bytes') }),
      slowCount: this.#windows.reduce((sum, { slowCount }) => sum + slowCount, 0),
      buckets: busiest(buckets.filter(isInScope)).map((each) => ({ bucketId: each.sample.bucketId, ...ratesOf(each) })),
      users: busiest(users).map((each) => ({ user: each.sample.user, ...ratesOf(each) })),
      keys: keysIn('keys'),
      tags: keysIn('tags'),
    }
  }

  #startOf(nowMs: number): number {
    return this.#startedMs + windowMs * Math.floor((nowMs - this.#startedMs) / windowMs)
  }

  #oldestStartMs(nowMs: number): number {
    return Math.max(this.#startedMs, this.#startOf(nowMs) + windowMs - LoadLimits.loadPeriodMs)
  }

  #forget(nowMs: number): void {
    // Half a window of tolerance, because sums of fractional times are not exact.
    this.#windows = this.#windows.filter(({ startMs }) => startMs > this.#oldestStartMs(nowMs) - windowMs / 2)
  }

  #windowAt(nowMs: number): Window {
    const startMs = this.#startOf(nowMs)
    if (this.#windows.at(-1)?.startMs !== startMs) {
      this.#windows.push({
        startMs,
        buckets: new HeavyHitters(ClusterLimits.bucketsMax),
        users: new HeavyHitters(2 * ClusterLimits.usersMax),
        keys: new HeavyHitters(LoadLimits.trackedKeysMax),
        tags: new HeavyHitters(LoadLimits.trackedKeysMax),
        slowCount: 0,
      })
    }
    return this.#windows.at(-1)!
  }

  #sum(list: 'buckets' | 'users' | 'keys' | 'tags'): LoadTally[] {
    const sums = new Map<string, LoadTally>()
    for (const window of this.#windows) {
      for (const [item, { sample, reads, writes, bytes, variance }] of window[list].tallies) {
        const sum = sums.get(item) ?? { sample, reads: 0, writes: 0, bytes: 0, variance: 0 }
        sum.reads += reads
        sum.writes += writes
        sum.bytes += bytes
        sum.variance += variance
        sums.set(item, sum)
      }
    }
    return [...sums.values()]
  }
}
