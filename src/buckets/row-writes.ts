/**
 * Writes a page of rows (cluster/bulk/rows.ts) for a restore, on the thread that serves the client.
 * Each row replaces all values of its key, and is synced on a majority at least. So a row whose
 * values have all expired deletes its key, like a row without values. Otherwise an older value
 * would stay.
 *
 * The page is not trusted, so all of it is checked before the first write. Then a load
 * (cluster/bulk/bulk-loads.ts) stores what it can as tables, and the remaining rows are put. A row
 * can be written any number of times, so the client repeats those that have failed.
 */
import { keyText } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import { compareRows, rowsPageBytes, rowsWrittenMax, visitRows } from '../cluster/bulk/rows.ts'
import { checkWrite } from '../cluster/checks.ts'
import { storeTimeOffsetMsOf } from '../cluster/time/store-clock.ts'
import type { Clock, Done } from '../env.ts'
import type {
  DataRequests,
  ParsedRow,
  ResolvedBucket,
  RowValue,
  WriteRequestOptions,
  WriteResponse,
} from '../model/requests.ts'
import { partitionOfKey } from '../model/slots.ts'
import { isCollectionType } from '../model/versions/collection-format.ts'
import { forKind } from './kind.ts'
import { checkInternalKey } from './router.ts'

/** `index` is the row's position in its page. `values` has only those that have not expired. */
export type CheckedRow = ParsedRow & { readonly index: number; readonly bytes: number; readonly isDeletion: boolean }

export type RowWriteOptions = Pick<WriteRequestOptions, 'user' | 'signal'> & {
  readonly router: Pick<DataRequests, 'mutate' | 'bulkLoad'>
  readonly clock: Clock
  readonly bucket: ResolvedBucket
  readonly timeoutMs: number
  /** Fewer bytes are not worth a table. */
  readonly loadBytesMin: number
}

export type WrittenRows = {
  /** The numbers of rows that were stored in tables, that were put, that were deletions, and that had expired. */
  loaded: number
  put: number
  deleted: number
  expired: number
  /** Whether the restore slows down other clients. */
  isCongested: boolean
  /** The indices of all other rows, by the code of their error. Its outcome is `none` only if all have that. */
  readonly failures: Map<string, { readonly error: SunwiseError; readonly rows: number[] }>
}

/** No further put of a page starts while this much is in flight. */
const putWindow = { rows: 256, bytes: 1024 * 1024 }

const isAvailable = (bucket: ResolvedBucket) => forKind(bucket, { available: true, merging: false, strong: false })

/** Returns the rows of a page, as views. @throws SunwiseError that names the first faulty row */
export function checkRows(bucket: ResolvedBucket, page: Uint8Array, clock: Clock): CheckedRow[] {
  const wallMs = clock.epochMs() - storeTimeOffsetMsOf(clock)
  const isLive = ({ expiresAtMs = Infinity }: RowValue): boolean => expiresAtMs > wallMs
  const rows: CheckedRow[] = []
  visitRows(page, ({ key, start, end }, values) => {
    const index = rows.length
    const row = {
      index,
      partition: partitionOfKey(key),
      key,
      values,
      bytes: end - start,
      isDeletion: values.length === 0,
    }
    const problem = problemOfRow(bucket, row, rows.at(-1))
    if (problem !== undefined)
      throw new SunwiseError(problem.code, `Row ${index} is refused. ${problem.message}`, { extra: { index } })
    if (!values.every(isLive)) row.values = values.filter(isLive)
    rows.push(row)
  })
  return rows
}

function problemOfRow(
  bucket: ResolvedBucket,
  row: CheckedRow,
  previous: CheckedRow | undefined,
): SunwiseError | undefined {
  if (row.index === rowsWrittenMax)
    return new SunwiseError('REQUEST_TOO_LARGE', `A page may have at most ${rowsWrittenMax} rows`)
  const order = previous === undefined ? -1 : compareRows(previous, row)
  if (order === 0) return new SunwiseError('UNPROCESSABLE', 'It repeats the previous key; send each key once')
  if (order > 0) return new SunwiseError('UNPROCESSABLE', 'It is out of order; sort by partition, and then by key')
  if (row.values.length > 1 && !isAvailable(bucket))
    return new SunwiseError('UNPROCESSABLE', 'A strong or merging bucket has no siblings; send one value')
  let problem = checkInternalKey(bucket, row.key)
  for (const each of row.values) problem ??= checkWrite(bucket, row.key, each.value, each)
  return problem
}

/** The memory of the rows must stay unchanged until `done`. */
export function writeRows(
  rows: readonly CheckedRow[],
  options: RowWriteOptions,
  done: (written: WrittenRows) => void,
): void {
  new PageWrite(options, done).run(rows)
}

class PageWrite {
  readonly #options: RowWriteOptions
  readonly #done: (written: WrittenRows) => void
  readonly #deadlineMs: number
  readonly #written: WrittenRows = {
    loaded: 0,
    put: 0,
    deleted: 0,
    expired: 0,
    isCongested: false,
    failures: new Map(),
  }
  /** The rows to put. Those before `#next` have started. */
  readonly #puts: CheckedRow[] = []
  #next = 0
  readonly #inFlight = { rows: 0, bytes: 0 }
  /** Prevents recursion when a put ends synchronously. */
  #isStarting = false
  /** Why no further put starts. */
  #stop: SunwiseError | undefined

  constructor(options: RowWriteOptions, done: (written: WrittenRows) => void) {
    this.#options = options
    this.#done = done
    this.#deadlineMs = options.clock.monotonicMs() + options.timeoutMs
  }

  get #leftMs(): number {
    return Math.max(1, Math.floor(this.#deadlineMs - this.#options.clock.monotonicMs()))
  }

  run(rows: readonly CheckedRow[]): void {
    const { router, bucket, timeoutMs, loadBytesMin } = this.#options
    const mayLoad = isAvailable(bucket)
    const loadable: CheckedRow[] = []
    let bytes = 0
    for (const row of rows) {
      // A hash or a set of Redis is stored in another form than its row has.
      const isPlain = row.values.length === 1 && !isCollectionType(row.values[0]!.contentType)
      if (mayLoad && isPlain && bytes + row.bytes <= rowsPageBytes) {
        loadable.push(row)
        bytes += row.bytes
      } else this.#puts.push(row)
    }
    if (bytes < loadBytesMin) return this.#putRest(loadable)
    router.bulkLoad(bucket, loadable, timeoutMs / 2, (_error, outcome) => {
      if (outcome === undefined) return this.#putRest(loadable)
      const { heldKeys, isCongested } = outcome
      const held = heldKeys.size === 0 ? [] : loadable.filter(({ key }) => heldKeys.has(keyText(key)))
      this.#written.loaded = loadable.length - held.length
      this.#written.isCongested = isCongested
      this.#putRest(held)
    })
  }

  #putRest(notLoaded: readonly CheckedRow[]): void {
    for (const row of notLoaded) this.#puts.push(row)
    this.#startPuts()
  }

  #startPuts(): void {
    if (this.#isStarting) return
    this.#isStarting = true
    const { timeoutMs, signal } = this.#options
    const inFlight = this.#inFlight
    // A put that began just before the deadline would probably fail, and waste its work.
    if (this.#leftMs < timeoutMs / 4 || signal?.aborted === true)
      this.#stop ??= new SunwiseError('TIMEOUT', 'The time ended before the row was put; send it again', {
        outcome: 'none',
      })
    while (this.#next < this.#puts.length && inFlight.rows < putWindow.rows && inFlight.bytes < putWindow.bytes) {
      const row = this.#puts[this.#next++]!
      if (this.#stop === undefined) this.#startPut(row)
      else this.#fail(row, this.#stop)
    }
    this.#isStarting = false
    if (inFlight.rows === 0) this.#done(this.#written)
  }

  #startPut(row: CheckedRow): void {
    this.#inFlight.rows++
    this.#inFlight.bytes += row.bytes
    this.#put(row, (error) => {
      this.#inFlight.rows--
      this.#inFlight.bytes -= row.bytes
      if (error !== undefined) this.#fail(row, error)
      else if (row.values.length > 0) this.#written.put++
      else if (row.isDeletion) this.#written.deleted++
      else this.#written.expired++
      this.#startPuts()
    })
  }

  /**
   * A first put without a context replaces all that the key has, also the siblings of an earlier
   * attempt. Siblings are then put with its context: they replace it, but not each other. The
   * winner goes last, because the latest write of a node wins.
   */
  #put({ key, values }: CheckedRow, done: Done): void {
    const { router, bucket, user, signal } = this.#options
    if (values.length === 0) {
      const options = { w: 'quorum', durability: 'sync', timeoutMs: this.#leftMs, user, signal } as const
      return router.mutate(bucket, { op: 'delete', key, options }, (error) => done(error))
    }
    const put = (at: number, context: Uint8Array | undefined, next: (response: WriteResponse) => void): void => {
      const { value, contentType, expiresAtMs } = values[at]!
      // The bucket's time to live does not apply.
      const ttlMs = expiresAtMs === undefined ? Infinity : undefined
      const timeoutMs = this.#leftMs
      const options = {
        w: 'quorum',
        durability: 'sync',
        contentType,
        expiresAtMs,
        ttlMs,
        context,
        timeoutMs,
        user,
        signal,
      } as const
      router.mutate(bucket, { op: 'put', key, value, options }, (error, response) =>
        error === undefined ? next(response!) : done(error),
      )
    }
    const putSibling = (at: number, context: Uint8Array | undefined): void =>
      put(at, context, ({ siblings }) => {
        if (at > 0) putSibling(at - 1, context)
        else done(siblings > values.length ? hasFurtherValues() : undefined)
      })
    const noContext = undefined
    put(0, noContext, (first) => (values.length === 1 ? done(undefined) : putSibling(values.length - 1, first.context)))
  }

  #fail({ index }: CheckedRow, error: SunwiseError): void {
    const { failures } = this.#written
    const earlier = failures.get(error.code)
    const rows = earlier?.rows ?? []
    rows.push(index)
    if (earlier === undefined || (earlier.error.outcome === 'none' && error.outcome !== 'none'))
      failures.set(error.code, { error, rows })
  }
}

/** A replica had values that the first put did not see. The next attempt sees them. */
const hasFurtherValues = (): SunwiseError =>
  new SunwiseError('NOT_READY', 'Cannot replace the values of the key: it has further ones. Stop other writers')
