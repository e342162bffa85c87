/**
 * Lists a strong bucket so that each transaction appears with all its keys or with none. Backups
 * and exports use it. A page covers a **window** of consecutive partitions:
 *
 * 1. Their leaders open undo logs (buckets/strong/undo-logs.ts). Every earlier transaction is then
 *    on a majority of the replicas.
 * 2. An ordinary list reads a majority. It may show parts of later transactions.
 * 3. The logs say what those transactions replaced, and the page shows that instead. A log responds
 *    only in the term in which it was opened, so no other leader ran a transaction meanwhile.
 *
 * If a page ends within a partition, its cursor has the token of that log. If the log is lost, the
 * list fails with LIST_INTERRUPTED, and a cursor at the start of the partition.
 *
 * Without a majority there is no leader, for example while the home site is lost. With
 * `localFallback`, the page then is an ordinary list of this site's replicas. Both kinds of pages
 * share their cursors.
 *
 *   key of the cursor (cursor.ts)   u8 window | within a partition: bytes token, bytes key
 */

import { AssertionError } from '../../base/assert.ts'
import { ByteReader, ByteWriter, copyOf, keyText, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey, partitionOfSlot, slotOfTag } from '../../cluster/slots.ts'
import { wallMsOf } from '../../cluster/time/store-clock.ts'
import { BucketLimits, Limits } from '../../config.ts'
import type { Clock, Random } from '../../env.ts'
import { badCursor } from '../../replication/checks.ts'
import type { QuorumList } from '../../replication/coordinator/quorum-list.ts'
import { CursorCodec, type CursorPosition, type CursorScope } from '../../replication/cursor.ts'
import type { FoundPage } from '../../replication/found.ts'
import type {
  Callback,
  ListPage,
  ListRequestOptions,
  ListResponseKey,
  Receipt,
  ResolvedBucket,
} from '../../replication/requests.ts'
import type { ResponseBuilder } from '../../replication/router/response-builder.ts'
import { compareKeys } from '../../shard/key-range.ts'
import { withoutIndex } from '../../versions/collection-format.ts'
import { etagText } from '../../versions/strong/key-metadata.ts'
import type { KeyState } from '../../versions/strong/request-codec.ts'
import { decodeUndoPage, UndoKind, type UndoRequest } from '../../versions/strong/undo-codec.ts'
import { strongPage } from './responses.ts'

/** The response of an undo log. It has no value if there is no such log. */
export type Undone = { readonly value: Uint8Array | undefined; readonly receipt: Receipt }

/** The outcome of a request to an undo log. Undefined if the log was not asked. */
type UndoResult = Undone | SunwiseError | undefined

export type WholeTransactionListOptions = {
  readonly clock: Clock
  readonly random: Random
  readonly lists: Pick<QuorumList, 'hasMajority' | 'list'>
  /** Implemented by request.ts. */
  readonly strong: {
    undo(
      bucket: ResolvedBucket,
      partition: number,
      request: UndoRequest,
      deadlineMs: number,
      done: Callback<Undone>,
    ): void
  }
  readonly responses: ResponseBuilder
}

/** Where a page begins. Within a partition, `token` identifies the partition's open undo log. */
type Start = CursorPosition & { readonly window: number; readonly token?: Uint8Array | undefined }

/** What a partition adds to a page. With `after`, the list continues within the partition. */
type Part = {
  readonly keys: readonly ListResponseKey[]
  readonly bytes: number
  readonly after: Uint8Array | undefined
}

/**
 * Number of partitions in the first page. Each partition needs two steps of its leader, which are
 * wasted if the page ends before that partition.
 */
const firstWindow = 16
const windowMax = 64

/** Builds one page of the list. */
export class WholeTransactionList {
  readonly #options: WholeTransactionListOptions
  readonly #bucket: ResolvedBucket
  readonly #request: ListRequestOptions
  readonly #done: Callback<ListPage>
  readonly #scope: CursorScope
  readonly #cursors: CursorCodec
  readonly #deadlineMs: number
  readonly #endPartition: number
  #start: Start
  /** The tokens of the open logs, from the first partition on. */
  #tokens: (Uint8Array | undefined)[] = []

  constructor(
    options: WholeTransactionListOptions,
    bucket: ResolvedBucket,
    request: ListRequestOptions,
    done: Callback<ListPage>,
  ) {
    this.#options = options
    this.#bucket = bucket
    this.#request = request
    this.#done = done
    const prefix = copyOf(request.prefix ?? new Uint8Array(0))
    this.#scope = { bucketId: bucket.id, prefix, values: request.values, wholeTransactions: true }
    this.#cursors = new CursorCodec(options.responses.mac)
    this.#deadlineMs = options.clock.monotonicMs() + (request.timeoutMs ?? Limits.timeoutMsDefault)
    // If the prefix has a whole tag, a part in braces, all its keys are in one partition.
    const slot = slotOfTag(prefix, 0, prefix.length)
    this.#start = { partition: slot < 0 ? 0 : partitionOfSlot(slot), after: undefined, window: firstWindow }
    this.#endPartition = slot < 0 ? Limits.partitions : this.#start.partition + 1
  }

  run(): void {
    const { cursor } = this.#request
    const start = cursor === undefined ? this.#start : this.#startOf(cursor)
    if (start === undefined) return this.#done(badCursor(), undefined)
    this.#start = start
    const { random, lists } = this.#options
    if (this.#request.localFallback === true && !lists.hasMajority(start.partition, 'strong'))
      return this.#listLocalCopy()
    const nonce = new Uint8Array(Uint32Array.of(random.u32(), random.u32()).buffer)
    const open = { kind: UndoKind.open, token: nonce }
    const count = Math.min(start.window, this.#endPartition - start.partition)
    // A page that continues within a partition must keep that partition's log. A new one would lack
    // the transactions since the previous page.
    const requests = Array.from({ length: count }, (_, at) => (at === 0 && start.token ? undefined : open))
    this.#ask(requests, (results) => {
      this.#tokens = results.map((result) => (result instanceof SunwiseError ? undefined : result?.value))
      this.#tokens[0] ??= start.token
      // The page ends before the first partition without a log. It fails only if that leaves none.
      const failed = this.#tokens.indexOf(undefined)
      if (failed === 0) this.#fail(results[0])
      else this.#list(start.partition + (failed < 0 ? count : failed))
    })
  }

  /** Returns the callback for an ordinary list. It fails the request, or passes the page to `next`. */
  #onListed(next: (page: ListPage, found: FoundPage) => void): Callback<FoundPage> {
    return (error, found) =>
      this.#continue(() =>
        found === undefined ? this.#fail(error) : next(strongPage(this.#options.responses, this.#bucket, found), found),
      )
  }

  #listLocalCopy(): void {
    const { prefix, limit, values, timeoutMs } = this.#request
    const listed = this.#onListed((page, found) => {
      // A cursor within a partition needs a token, and no undo log has the empty one. So if the
      // majority returns, the next page fails with LIST_INTERRUPTED, and the client lists the
      // partition again with whole transactions.
      const next = { ...found.end, token: noBytes, window: firstWindow }
      const cursor = next.partition < this.#endPartition ? this.#cursorOf(next) : undefined
      this.#done(undefined, { ...page, cursor, receipt: page.receipt && { ...page.receipt, degraded: true } })
    })
    const options = { prefix, limit, values, timeoutMs, r: 'quorum', start: this.#start } as const
    this.#options.lists.list(this.#bucket, options, listed, { scope: 'site', endPartition: this.#endPartition })
  }

  #list(endPartition: number): void {
    const { lists, clock } = this.#options
    const { prefix } = this.#scope
    const { limit, values, r } = this.#request
    const { partition: first, after } = this.#start
    // Give the ordinary list only part of the remaining time, because the undo logs must be read
    // afterwards.
    const timeoutMs = Math.max(1, Math.floor((this.#deadlineMs - clock.monotonicMs()) * 0.75))
    const start = { partition: first, after }
    const options = { prefix, limit, values, timeoutMs, r: r === 'all' ? r : ('quorum' as const), start }
    const listed = this.#onListed((page, { end }) => {
      // Read the logs of the partitions that the list has reached. If it has ended within one, read
      // that log only up to the same key.
      const reads = this.#tokens.slice(0, end.partition - first + (end.after ? 1 : 0)).map((token, at) => ({
        kind: UndoKind.read,
        token: token!,
        prefix,
        after: at === 0 ? after : undefined,
        upTo: first + at === end.partition ? end.after && copyOf(end.after) : undefined,
      }))
      this.#ask(reads, (results) => this.#respond(page, reads, results))
    })
    // Even a lower `r` reads a majority of the replicas that may lead. Fewer could lack some keys
    // of a transaction from before the logs were opened.
    lists.list(this.#bucket, options, listed, { scope: r === 'all' ? 'everySite' : 'strong', endPartition })
  }

  #respond(page: ListPage, reads: readonly UndoRequest[], results: readonly UndoResult[]): void {
    const listed = Map.groupBy(page.keys, ({ key }) => partitionOfKey(key))
    const { partition: first, window } = this.#start
    const parts: Part[] = []
    let bytes = 0
    for (const [at, result] of results.entries()) {
      const part = this.#partOf(listed.get(first + at) ?? [], reads[at]!.upTo, result)
      if (part === undefined && at === 0) return this.#fail(result)
      if (part === undefined) break
      parts.push(part)
      bytes += part.bytes
      if (part.after !== undefined || bytes >= Limits.listResponseBytesMax) break
    }
    const after = parts.at(-1)?.after
    const ended = parts.length - (after === undefined ? 0 : 1)
    const token = after && this.#tokens[ended]
    this.#close(parts.length)
    // If the page has filled up early, the next one opens only about as many logs as this one has
    // used. Otherwise it opens twice as many.
    const next = { partition: first + ended, after, token, window: ended < window ? ended + 1 : 2 * window }
    const cursor = next.partition < this.#endPartition ? this.#cursorOf(next) : undefined
    this.#done(undefined, { ...page, keys: parts.flatMap(({ keys }) => keys), cursor })
  }

  /**
   * Undoes the transactions in the listed keys of a partition. Returns undefined if the partition's
   * undo log could not be read.
   */
  #partOf(listed: readonly ListResponseKey[], upTo: Uint8Array | undefined, result: UndoResult): Part | undefined {
    if (result instanceof SunwiseError || result?.value === undefined) return undefined
    const undone = decodeUndoPage(result.value)
    if (undone === undefined) return undefined
    const { states, isCut } = undone
    // `isCut`: the log has more keys than fit into one response. The page must end at the last of
    // them, because later keys may show parts of transactions.
    const after = isCut ? states.at(-1)!.key : upTo
    const changed = new Set(states.map(({ key }) => keyText(key)))
    const keys = listed.filter(({ key }) => !changed.has(keyText(key)) && !(isCut && compareKeys(key, after!) > 0))
    for (const state of states) keys.push(...this.#listedOf(state, result.receipt))
    return { keys: keys.sort((a, b) => compareKeys(a.key, b.key)), bytes: result.value.length, after }
  }

  #listedOf({ key, content, metadata }: KeyState, receipt: Receipt): readonly ListResponseKey[] {
    const expiresAtMs = content?.expiresAtMs || undefined
    if (content === undefined || (expiresAtMs ?? Infinity) <= this.#options.clock.epochMs()) return []
    if (!this.#request.values) return [{ key, response: undefined }]
    const { clock } = this.#options
    const values = [
      {
        ...content,
        value: withoutIndex(content.contentType, content.value),
        expiresAtMs: wallMsOf(clock, expiresAtMs),
        modifiedAtMs: wallMsOf(clock, metadata.modifiedAtMs),
      },
    ]
    const response = {
      values,
      etag: etagText(metadata.etag),
      context: undefined,
      receipt: { ...receipt, linearizable: false },
    }
    return [{ key, response }]
  }

  /** Sends a request to the log of each partition, from the first on. */
  #ask(requests: readonly (UndoRequest | undefined)[], done: (results: readonly UndoResult[]) => void): void {
    const results: UndoResult[] = requests.map(() => undefined)
    // The extra 1 keeps a synchronous response from ending the wait before all requests are sent.
    let left = 1
    const settle = (): void => {
      if (--left === 0) this.#continue(() => done(results))
    }
    for (const [at, request] of requests.entries()) {
      if (request === undefined) continue
      left++
      this.#options.strong.undo(
        this.#bucket,
        this.#start.partition + at,
        request,
        this.#deadlineMs,
        (error, undone) => {
          results[at] = error ?? undone
          settle()
        },
      )
    }
    settle()
  }

  /**
   * Runs the next part of the page. An unexpected exception fails only this request, which is safe
   * because the page shares no state with other requests.
   */
  #continue(part: () => void): void {
    try {
      part()
    } catch (cause) {
      if (cause instanceof AssertionError) throw cause
      this.#done(new SunwiseError('INTERNAL', 'The list failed unexpectedly', { outcome: 'none', cause }), undefined)
    }
  }

  /** Closes the logs from an index on. A log that stays open is dropped when it is idle. */
  #close(from: number): void {
    const requests = this.#tokens.map((token, at) =>
      token && at >= from ? { kind: UndoKind.close, token } : undefined,
    )
    this.#ask(requests, () => {})
  }

  /**
   * Fails the page because of its first partition. If `cause` is not a SunwiseError, that
   * partition's undo log was lost.
   */
  #fail(cause: unknown): void {
    const { partition, token } = this.#start
    // Keep the undo log that the cursor names open, because the client may request this page again.
    this.#close(token === undefined ? 0 : 1)
    if (cause instanceof SunwiseError)
      return this.#done(
        new SunwiseError(cause.code, cause.message, { outcome: 'none', extra: { ...cause.extra, partition } }),
        undefined,
      )
    const bytes = this.#cursorOf({ partition, after: undefined, window: 1 })
    // Encode the cursor as base64url, the form in which a client sends it back.
    const cursor = btoa(keyText(bytes)).replaceAll('+', '-').replaceAll('/', '_').replaceAll('=', '')
    const message =
      `Cannot list whole transactions in partition ${partition}: its leader changed, the list paused, or ` +
      `transactions replaced more than ${BucketLimits.undoBytesMax / 2 ** 20} MiB meanwhile. List the partition again`
    this.#done(new SunwiseError('LIST_INTERRUPTED', message, { extra: { partition, cursor } }), undefined)
  }

  #cursorOf({ partition, after, token, window }: Start): Uint8Array {
    const writer = new ByteWriter(64)
    writer.u8(Math.min(window, windowMax))
    if (after !== undefined) for (const bytes of [token!, after]) writer.bytes(bytes)
    return this.#cursors.encode(this.#scope, { partition, after: writer.written })
  }

  #startOf(cursor: Uint8Array): Start | undefined {
    const position = this.#cursors.decode(this.#scope, cursor)
    if (position?.after === undefined) return undefined
    const reader = new ByteReader(position.after)
    const start = { partition: position.partition, window: reader.u8(), after: undefined }
    return reader.remaining === 0 ? start : { ...start, token: reader.view(), after: reader.view() }
  }
}
