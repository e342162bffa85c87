/**
 * Scans a strong bucket so that each transaction appears with all its keys or with none. For the
 * partitions of a page:
 *
 * 1. Short lists find those in which a majority has no record, not even a tombstone. They show no
 *    part of any transaction, so they are left out, and need no leader.
 * 2. The leaders of the others open undo logs (undo-logs.ts). Every earlier transaction is then on
 *    a majority of the replicas.
 * 3. An ordinary scan (buckets/router/scan.ts) reads what a majority has. It may show parts of
 *    later transactions.
 * 4. The logs say what those transactions replaced, and the page shows that instead. A log responds
 *    only in the term in which it was opened, so no other leader ran a transaction meanwhile.
 *
 * If a page ends within a partition, its cursor has the token of that log. If the log is lost, the
 * scan fails with LIST_INTERRUPTED, and the client reads that partition again from its start.
 *
 * Without a majority there is no leader, for example while the home site is lost. With
 * `localFallback`, the page then is an ordinary scan of this site's replicas.
 *
 * Like a list, a scan may show a write of one key whose outcome is unknown, and which later loses.
 */
import { AssertionError } from '../../base/assert.ts'
import { ByteWriter, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { rowsPageBytes, writeRow } from '../../cluster/bulk/rows.ts'
import { firstScanWindow, type ScanCursor } from '../../cluster/bulk/scan-cursor.ts'
import { positionIn } from '../../cluster/cursor.ts'
import { BucketLimits } from '../../config.ts'
import { compareKeys } from '../../engine/shard/key-range.ts'
import { isReservedKey } from '../../engine/shard/reserved-keys.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import type { Callback, ResolvedBucket } from '../../model/requests.ts'
import { partitionOfKey } from '../../model/slots.ts'
import type { KeyState } from '../../model/versions/strong/request-codec.ts'
import { decodeUndoPage, UndoKind, type UndoRequest } from '../../model/versions/strong/undo-codec.ts'
import { nextCursor, PageScan, type ScanPage, type ScanParts, type ScanRequest } from '../router/scan.ts'
import { staleFormat } from './responses.ts'

export type WholeTransactionScanParts = ScanParts & {
  /** Asks the leader of a partition. There is neither an error nor a response if it has no such log. */
  readonly undo: (partition: number, request: UndoRequest, deadlineMs: number, done: Callback<Uint8Array>) => void
}

type OpenLog = { readonly partition: number; readonly token: Uint8Array }

/** The partitions before `usedFrom` have no records. */
type Probed = { readonly usedFrom: number; readonly isDegraded: boolean }

/** Builds one page. */
export class WholeTransactionScan {
  readonly #parts: WholeTransactionScanParts
  readonly #bucket: ResolvedBucket
  readonly #request: ScanRequest
  readonly #done: Callback<ScanPage>
  readonly #deadlineMs: number
  /** The partitions of the cursor, without those that were found to have no records. */
  #partitions: readonly number[]
  /** The logs of the first of these partitions. */
  readonly #logs: OpenLog[] = []

  constructor(
    parts: WholeTransactionScanParts,
    bucket: ResolvedBucket,
    request: ScanRequest,
    done: Callback<ScanPage>,
  ) {
    this.#parts = parts
    this.#bucket = bucket
    // Below `all`, a majority of the replicas that may lead has every transaction from before the logs.
    this.#request = { ...request, r: request.r === 'all' ? 'all' : 'quorum' }
    this.#done = done
    this.#deadlineMs = parts.clock.monotonicMs() + request.timeoutMs
    this.#partitions = request.cursor.partitions
  }

  run(): void {
    const { cursor, localFallback } = this.#request
    const { partitions, after } = cursor
    if (after !== undefined && !localFallback) return this.#openLogs()
    // One list skips many unused partitions. But only its first one can fall back to the local copy.
    this.#probe(partitions[0]!, partitions.at(localFallback ? 0 : -1)! + 1, localFallback, (error, probed) => {
      if (probed === undefined) return this.#fail(error)
      if (probed.isDegraded) return this.#scanLocalCopy()
      if (after === undefined) this.#partitions = partitions.filter((partition) => partition >= probed.usedFrom)
      this.#openLogs()
    })
  }

  /** Returns a share of the remaining time, because further steps follow. */
  #msFor(share: number): number {
    return Math.max(1, Math.floor(share * (this.#deadlineMs - this.#parts.clock.monotonicMs())))
  }

  #probe(partition: number, endPartition: number, localFallback: boolean, done: Callback<Probed>): void {
    const { prefix, r } = this.#request
    const range = { prefix, start: { partition, after: undefined }, endPartition, limit: 1 }
    const options = { ...range, r, localFallback, values: false, withDeleted: true, timeoutMs: this.#msFor(0.5) }
    this.#parts.list(this.#bucket, options, (error, page) => {
      if (page === undefined) return done(error, undefined)
      const { keys, cursor, skippedKeys = 0, receipt } = page
      let reached = endPartition
      if (keys[0]) reached = partitionOfKey(keys[0].key)
      else if (cursor) reached = positionIn(cursor).partition
      // A sole replica only counts its tombstones.
      done(undefined, { usedFrom: skippedKeys > 0 ? partition : reached, isDegraded: receipt?.degraded === true })
    })
  }

  /** Its cursor has no token. So if the majority returns within a partition, the client reads that again. */
  #scanLocalCopy(): void {
    const rules = { format: staleFormat, scope: 'site', isInternalKey: isReservedKey } as const
    new PageScan(this.#parts, rules, this.#bucket, { ...this.#request, timeoutMs: this.#msFor(1) }, (error, page) =>
      this.#done(error, page && { ...page, isDegraded: true }),
    ).run()
  }

  #openLogs(): void {
    // Each partition may need an election, so the window does not grow.
    const window = this.#partitions.slice(0, Math.min(this.#request.cursor.window, firstScanWindow))
    this.#forAll(window, this.#openLog, (results) => {
      this.#partitions = this.#partitions.filter((_, at) => results[at] !== 'unused')
      const used = results.filter((result) => result !== 'unused')
      // The page ends before the first partition without a log. It fails only if it made no progress.
      for (const [at, result] of used.entries()) {
        if (result === undefined || result instanceof SunwiseError) continue
        if (at === this.#logs.length) this.#logs.push(result)
        else this.#close([result])
      }
      if (this.#logs.length > 0) this.#scan()
      else if (this.#partitions[0] === this.#request.cursor.partitions[0]) this.#fail(used[0])
      else this.#done(undefined, { rows: noBytes, next: this.#cursorAt(0), listed: 0, isDegraded: false })
    })
  }

  readonly #openLog = (partition: number, done: Callback<OpenLog | 'unused'>): void => {
    const { random, clock, undo } = this.#parts
    const { partitions, after, token = noBytes } = this.#request.cursor
    // A page that continues within a partition must keep its log. A new one would lack the
    // transactions since the previous page.
    if (after !== undefined && partition === partitions[0]) return done(undefined, { partition, token })
    const localFallback = false
    this.#probe(partition, partition + 1, localFallback, (error, probed) => {
      if (probed === undefined) return done(error, undefined)
      if (probed.usedFrom > partition) return done(undefined, 'unused')
      const open = { kind: UndoKind.open, token: new Uint8Array(Uint32Array.of(random.u32(), random.u32()).buffer) }
      undo(partition, open, clock.monotonicMs() + this.#msFor(0.6), (failure, opened) =>
        done(failure, opened && { partition, token: opened }),
      )
    })
  }

  #scan(): void {
    const { r, cursor: start } = this.#request
    const cursor = { partitions: this.#partitions, after: start.after, window: this.#logs.length }
    const request = { ...this.#request, cursor, localFallback: false, timeoutMs: this.#msFor(0.75) }
    const rules = {
      format: staleFormat,
      scope: r === 'all' ? 'everySite' : 'strong',
      isInternalKey: isReservedKey,
    } as const
    new PageScan(this.#parts, rules, this.#bucket, request, (error, page) =>
      page === undefined ? this.#fail(error) : this.#readLogs(page),
    ).run()
  }

  /** Reads the logs as far as the page has reached. */
  #readLogs(page: ScanPage): void {
    const { prefix, cursor } = this.#request
    const ended = this.#partitions.length - page.next.partitions.length
    const reads = this.#logs.slice(0, ended + (page.next.after ? 1 : 0)).map((log, at) => ({
      ...log,
      kind: UndoKind.read,
      prefix,
      after: at === 0 ? cursor.after : undefined,
      upTo: at === ended ? page.next.after : undefined,
    }))
    this.#forAll(
      reads,
      (read, done: Callback<Uint8Array>) => this.#parts.undo(read.partition, read, this.#deadlineMs, done),
      (results) => this.#respond(page, reads, results),
    )
  }

  #respond(page: ScanPage, reads: readonly UndoRequest[], results: (Uint8Array | SunwiseError | undefined)[]): void {
    const replaced: (readonly KeyState[])[] = []
    let after: Uint8Array | undefined
    let bytes = 0
    for (const [at, result] of results.entries()) {
      const undone = result instanceof Uint8Array ? decodeUndoPage(result) : undefined
      if (undone === undefined && at === 0) return this.#fail(result)
      if (undone === undefined) break
      replaced.push(undone.states)
      bytes += (result as Uint8Array).length
      // `isCut`: the log has more keys than fit into one response. The page must end at the last of
      // them, because later keys may show parts of transactions.
      after = undone.isCut ? undone.states.at(-1)!.key : reads[at]!.upTo
      if (after !== undefined || bytes >= rowsPageBytes) break
    }
    this.#close(this.#logs.slice(replaced.length))
    const isUnchanged = replaced.length === reads.length && replaced.every(({ length }) => length === 0)
    const rows = isUnchanged ? page.rows : this.#undo(page.rows, replaced, after)
    this.#done(undefined, { ...page, rows, next: this.#cursorAt(replaced.length - (after ? 1 : 0), after) })
  }

  /** Merges the old states of each partition into its rows. The last partition ends with the key `upTo`. */
  #undo(rows: Uint8Array, replaced: readonly (readonly KeyState[])[], upTo: Uint8Array | undefined): Uint8Array {
    const { clock, responses } = this.#parts
    const merged = new ByteWriter(rows.length)
    const row = new EntryReader(rows)
    let hasRow = row.next()
    const copyRows = (partition: number, last: Uint8Array | undefined, ofLast: 'copy' | 'skip'): void => {
      for (; hasRow && partitionOfKey(row.key) === partition; hasRow = row.next()) {
        const order = last === undefined ? -1 : compareKeys(row.key, last)
        if (order > 0) return
        if (order < 0 || ofLast === 'copy') merged.raw(rows, row.start, row.end - row.start)
      }
    }
    for (const [at, states] of replaced.entries()) {
      const partition = this.#partitions[at]!
      for (const { key, content } of states) {
        copyRows(partition, key, 'skip')
        if (content === undefined || isReservedKey(key)) continue
        const { value, contentType, expiresAtMs } = content
        if (expiresAtMs === 0 || expiresAtMs > clock.epochMs())
          writeRow(merged, key, [responses.responseValueOf(value, contentType, expiresAtMs, undefined, {})])
      }
      copyRows(partition, at === replaced.length - 1 ? upTo : undefined, 'copy')
    }
    return merged.written
  }

  #cursorAt(index: number, after?: Uint8Array): ScanCursor {
    const { cursor } = this.#request
    const partitions = this.#partitions.slice(index)
    const token = after && this.#logs[index]!.token
    return nextCursor(cursor, cursor.partitions.length - partitions.length, { partitions, after, token })
  }

  /** Starts a call for each item, and passes all their outcomes to `next`. */
  #forAll<Item, Result>(
    items: readonly Item[],
    start: (item: Item, done: Callback<Result>) => void,
    next: (results: (Result | SunwiseError | undefined)[]) => void,
  ): void {
    const results: (Result | SunwiseError | undefined)[] = items.map(() => undefined)
    // The extra 1 is for the last `settle`, which continues even if there are no items.
    let left = items.length + 1
    const settle = (): void => {
      try {
        if (--left === 0) next(results)
      } catch (cause) {
        // The page shares no state with other requests, so an exception need fail only this one.
        if (cause instanceof AssertionError) throw cause
        this.#done(new SunwiseError('INTERNAL', 'The scan failed unexpectedly', { outcome: 'none', cause }), undefined)
      }
    }
    for (const [at, item] of items.entries()) {
      start(item, (error, result) => {
        results[at] = error ?? result
        settle()
      })
    }
    settle()
  }

  /** A log that stays open is dropped when it is idle. */
  #close(logs: readonly OpenLog[]): void {
    for (const { partition, token } of logs)
      this.#parts.undo(partition, { kind: UndoKind.close, token }, this.#deadlineMs, () => {})
  }

  /** Fails the page. If `cause` is not a SunwiseError, the undo log of its first partition was lost. */
  #fail(cause: unknown): void {
    const partition = this.#partitions[0]!
    // Keep the log that the cursor names open, because the client may request this page again.
    this.#close(this.#logs.slice(this.#request.cursor.after === undefined ? 0 : 1))
    const { code, message, extra } = cause instanceof SunwiseError ? cause : interrupted(partition)
    this.#done(new SunwiseError(code, message, { outcome: 'none', extra: { partition, ...extra } }), undefined)
  }
}

function interrupted(partition: number): SunwiseError {
  const message =
    `Cannot read whole transactions in partition ${partition}: its leader changed, the scan paused, or ` +
    `transactions replaced more than ${BucketLimits.undoBytesMax / 2 ** 20} MiB meanwhile. Read the partition again`
  return new SunwiseError('LIST_INTERRUPTED', message)
}
