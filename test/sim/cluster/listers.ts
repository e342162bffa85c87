/**
 * Clients that repeatedly list the keys of a bucket in pages, each page from another node. The
 * results go into the history. With the options `scans` or `counts`, they scan or count instead.
 */

import assert from 'node:assert/strict'
import type { SunwiseError } from '../../../src/base/errors.ts'
import type { SeededRandom } from '../../../src/base/seeded-random.ts'
import type { ScanPage } from '../../../src/buckets/router/scan.ts'
import type { ScanCursor } from '../../../src/cluster/bulk/scan-cursor.ts'
import type { TopologyBucket } from '../../../src/model/bucket-shape.ts'
import type { ListPage } from '../../../src/model/requests.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { scanRequestOf, textsOfRows } from '../../support/rows.ts'
import { acksAt } from './checkers/acks.ts'
import { HistoryViolation, type Observation, roundingMs } from './checkers/history.ts'
import type { ClusterSim } from './cluster-sim.ts'
import { graceMs } from './workload.ts'

type Shown = Map<string, Observation['shown']>
type PageReceipt = {
  readonly site: string | undefined
  readonly isDegraded: boolean
  readonly count?: number | undefined
}
type ListRequest = {
  readonly bucket: Pick<TopologyBucket, 'id'>
  readonly prefix: string
  readonly values: boolean
  readonly limitMax: number
  readonly counts?: boolean | undefined
}

const pauseMsMax = 250
/** Maximum number of pages per list. With many keys, lists of tiny pages would take most of a run. */
const pagesMax = 32
/** Maximum pause between two lists of a client once all faults are healed and only moves remain. */
const quietPauseMsMax = 10_000
const triesMax = 10
const usualTimeoutMs = 1000
/** A list degrades only once the other replicas have been silent for a while. */
const degradingTimeoutMs = 3000
const encoder = new TextEncoder()
const decoder = new TextDecoder()

export class Listers {
  readonly #sim: ClusterSim
  /** Number of lists that are not finished. */
  underWay = 0
  /** Number of completed lists. */
  ended = 0
  /** Number of rows that scans have read from one replica. */
  scannedRows = 0

  constructor(sim: ClusterSim) {
    this.#sim = sim
  }

  begin(count: number): void {
    for (let index = 0; index < count; index++) this.#listAgain(this.#sim.random.fork(`lister ${index}`))
  }

  /** Lists again and again, until all faults are healed and no data moves. */
  #listAgain(random: SeededRandom): void {
    const { isHealed, isAtRest, topology, events, history, workload } = this.#sim
    if (isHealed && isAtRest) return
    const { buckets } = topology
    const bucket = buckets.length === 1 || random.chance(2, 3) ? buckets[0]! : random.pick(buckets)
    const prefix = random.pick(['', '', '{tag1}', '{tag2}key1', '{tag'])
    const { scans, counts } = this.#sim.options
    const request = {
      bucket,
      prefix,
      values: random.chance(3, 4) && !counts,
      limitMax: random.pick([1, 3, 10, 100]),
      counts,
    }
    const beganMs = events.nowMs
    this.underWay++
    const r = scans ?? bucket.r
    const readAll = scans === undefined ? this.#listAll : this.#scanAll
    readAll.call(this, random, request, (shown, receipts) => {
      this.underWay--
      if (shown !== undefined) {
        this.ended++
        const space = workload.spaceOf(bucket)
        // A list whose pages come from several sites must show only what every site has.
        const sites = new Set(receipts.map(({ site }) => site))
        const site = r === 'all' ? undefined : sites.size === 1 ? receipts[0]!.site : 'several'
        const acks = receipts.some(({ isDegraded }) => isDegraded) ? 1 : acksAt(r, space)
        const observation = { space, beganMs, endedMs: events.nowMs, acks, site, isRead: false }
        const keys = this.#sim.keysOf(bucket).filter((key) => key.startsWith(prefix))
        const count = receipts.reduce((sum, { count = 0 }) => sum + count, 0)
        if (counts) history.counts.push({ ...observation, keys: keys.map((key) => space.prefix + key), count })
        else
          for (const key of keys)
            history.observations.push({ ...observation, key: space.prefix + key, shown: shown.get(key) ?? [] })
      }
      const pauseMs = this.#sim.isHealed ? quietPauseMsMax : pauseMsMax
      events.after(random.fraction() * pauseMs, () => this.#listAgain(random))
    })
  }

  /** Lists all keys with a prefix, each page from another node. Passes undefined if too many pages failed. */
  #listAll(
    random: SeededRandom,
    { bucket, prefix, values, limitMax, counts }: ListRequest,
    done: (shown: Shown | undefined, receipts: readonly PageReceipt[]) => void,
  ): void {
    const { events, sites } = this.#sim
    const shown: Shown = new Map()
    const receipts: PageReceipt[] = []
    let triesLeft = triesMax
    const timeoutMs = this.#sim.options.degrades ? degradingTimeoutMs : usualTimeoutMs
    const page = (cursor: Uint8Array | undefined): void => {
      const at = this.#sim.anyServing()
      const site = at && sites.countedAt(at)
      let hasResponse = false
      const responded = (error: SunwiseError | undefined, response: ListPage | undefined): void => {
        if (hasResponse) return
        hasResponse = true
        this.#sim.note('l', prefix, error?.code ?? '', response?.keys.length ?? 0)
        if (response === undefined) {
          if (error !== undefined) assert.equal(error.outcome, 'none')
          if (at !== undefined && bucket.id === this.#sim.bucket.id)
            this.#sim.recordFailure(at, 'list', error?.code ?? 'no response')
          if (triesLeft-- === 0) return done(undefined, [])
          events.after(random.fraction() * 500, () => page(cursor))
          return
        }
        for (const { key, response: read } of response.keys) {
          const text = decoder.decode(key)
          if (shown.has(text)) throw new HistoryViolation(`list: ${text} twice`)
          if (!text.startsWith(prefix)) throw new HistoryViolation(`list: ${text} with prefix ${prefix}`)
          shown.set(text, read === undefined ? 'present' : this.#sim.valuesOf(read))
        }
        receipts.push({
          site: sites.countedAt(at!, site),
          isDegraded: response.receipt?.degraded === true,
          count: response.count,
        })
        if (response.cursor === undefined) done(shown, receipts)
        else page(response.cursor)
      }
      events.after(timeoutMs + graceMs, () => responded(undefined, undefined))
      const least = Math.ceil(this.#sim.keys.length / pagesMax)
      const limit = random.between(least, Math.max(least, limitMax))
      const options = { prefix: encoder.encode(prefix), limit, values, counts, cursor, timeoutMs }
      at?.act((node) => {
        const present = node.bucket(bucket.id)
        if (present !== undefined) node.router.list(present, options, responded)
      })
    }
    page(undefined)
  }

  /** Like `#listAll`, for the partitions that clients use. */
  #scanAll(
    random: SeededRandom,
    { bucket, prefix, limitMax }: ListRequest,
    done: (shown: Shown | undefined, receipts: readonly PageReceipt[]) => void,
  ): void {
    const { events, sites, keys, options } = this.#sim
    const shown: Shown = new Map()
    const receipts: PageReceipt[] = []
    let triesLeft = triesMax
    const page = (cursor: ScanCursor): void => {
      if (cursor.partitions.length === 0) return done(shown, receipts)
      const at = this.#sim.anyServing()
      const site = at && sites.countedAt(at)
      let hasResponse = false
      const responded = (_error?: SunwiseError, response?: ScanPage): void => {
        if (hasResponse) return
        hasResponse = true
        if (response === undefined)
          return triesLeft-- === 0
            ? done(undefined, [])
            : void events.after(random.fraction() * 500, () => page(cursor))
        const rows = textsOfRows(response.rows)
        for (const [key, values] of rows) {
          if (shown.has(key) || !key.startsWith(prefix)) throw new HistoryViolation(`scan: ${key} is not expected`)
          shown.set(key, values.split(',').map(Number))
        }
        this.scannedRows += rows.length - response.listed
        receipts.push({ site: sites.countedAt(at!, site), isDegraded: false })
        page(response.next)
      }
      events.after(usualTimeoutMs + graceMs, () => responded())
      const limit = Math.ceil(keys.length / pagesMax) + random.below(limitMax)
      const request = scanRequestOf(prefix, { cursor, limit, r: options.scans!, timeoutMs: usualTimeoutMs })
      at?.act((node) => {
        const present = node.bucket(bucket.id)
        if (present !== undefined) node.router.scan(present, request, responded)
      })
    }
    const used = new Set(keys.map((key) => partitionOfKey(encoder.encode(key))))
    const { cursor } = scanRequestOf(prefix)
    page({ ...cursor, partitions: cursor.partitions.filter((partition) => used.has(partition)) })
  }

  /** Checks that a list shows what all replicas have, once all faults are healed. */
  checkFinal(final: readonly Observation[]): void {
    const { random, bucket } = this.#sim
    let listed: Shown | undefined
    this.#listAll(random.fork('final list'), { bucket, prefix: '', values: true, limitMax: 7 }, (shown) => {
      listed = shown
    })
    assert.ok(
      this.#sim.passUntil(() => listed !== undefined, 60_000),
      'A list of all keys ends',
    )
    for (const { space, key, shown } of final) {
      if (space.prefix !== '') continue
      assert.deepEqual(
        this.#lasting(listed!.get(key)),
        this.#lasting(shown),
        `A list shows ${key} as its replicas have it`,
      )
    }
  }

  /** Returns the values that cannot have expired yet. Others expire on one clock before another. */
  #lasting(shown: Observation['shown'] = []): readonly number[] {
    const { writes } = this.#sim.history
    const { clocks, events } = this.#sim
    const latestMs = clocks.leaps.reduce((ms, { byMs }) => ms + byMs, events.nowMs + clocks.apartMs + roundingMs)
    const isLasting = (id: number): boolean => {
      const write = writes[id - 1]
      return write?.ttlMs === undefined || write.beganMs + write.ttlMs > latestMs
    }
    return shown === 'present' ? [] : shown.filter(isLasting).sort((a, b) => a - b)
  }
}
