/**
 * Turns client requests to a strong bucket into request frames, and response frames into responses
 * for the client. Writes, transactions and command sequences become `apply` frames. A single node
 * sends these to its shard, and a cluster member to their leader (leader-requests.ts).
 */

import { noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { pooledCopyOf } from '../../base/memory/byte-pool.ts'
import type { QuorumList } from '../../cluster/coordinator/quorum-list.ts'
import type { FoundPage } from '../../cluster/found.ts'
import { levelCodeOf } from '../../cluster/quorum.ts'
import { type Confirmation, ReceiptUse } from '../../cluster/receipts.ts'
import { waitedTooLong } from '../../cluster/request-errors.ts'
import { BucketLimits, ClusterLimits, Limits } from '../../config.ts'
import { FrameKind } from '../../engine/frames/frame.ts'
import { RequestFlag } from '../../engine/frames/request-frame.ts'
import { ResponseFrame } from '../../engine/frames/response-frame.ts'
import { intentKeyOf } from '../../engine/shard/reserved-keys.ts'
import { sharedMsOf } from '../../env.ts'
import type {
  Callback,
  CommandSequenceRequest,
  ListPage,
  ListRequestOptions,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactOperationResult,
  TransactRequestOptions,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../model/requests.ts'
import { partitionOfKey } from '../../model/slots.ts'
import { bareMutation, type Condition, type Mutation, MutationKinds } from '../../model/versions/mutation.ts'
import {
  isSuccessAt,
  requestBytes,
  type StepRequest,
  type StrongOperationResult,
  writeRequest,
} from '../../model/versions/strong/request-codec.ts'
import { encodeUndoRequest, type UndoRequest } from '../../model/versions/strong/undo-codec.ts'
import type { BucketRequests } from '../kind.ts'
import { ClientRequest, ClientRequestPool, type RouterParts } from '../router/client-request.ts'
import { KeyReads, type ReadOrder } from '../router/key-reads.ts'
import { noWriteOptions, type Writable } from '../router/mutations.ts'
import type { ScanPage, ScanParts, ScanRequest } from '../router/scan.ts'
import { checkCommandSequence, checkMajority, checkReserved, checkStrongWrite, checkTransaction } from './checks.ts'
import { strongCombiner } from './combiner.ts'
import { writerOf } from './idempotency.ts'
import { readSnapshot } from './local-snapshot.ts'
import { linearizableFormat, staleFormat, strongPage, strongReadResponse, strongWriteResponse } from './responses.ts'
import { resultsIn, type SentRequest } from './results.ts'
import { LinearizableGets, StrongGet } from './strong-get.ts'
import { WholeTransactionScan } from './whole-transaction-scan.ts'

/** Builds a response. The values of `results` are valid only during the call. */
type Build<Response> = (results: readonly StrongOperationResult[], confirmation: Confirmation) => Response

/** A transaction whose values exceed its allowance waits for this many times as much memory. */
const allowanceGrowth = 16

const none: readonly number[] = []
const onlyFirst: readonly number[] = [0]
/** Reused for each single write, until the write is encoded as a request frame. */
const singleOperation = { key: noBytes as Uint8Array, mutation: bareMutation('put') as Writable<Mutation> }
const single: Writable<StepRequest> = { writer: undefined, operations: [singleOperation] }

class StrongRequest extends ClientRequest<unknown> implements SentRequest {
  /** Undefined: the caller needs no response. */
  build: Build<unknown> | undefined = undefined
  /** Whether the request is a single write, whose errors must not name an operation. */
  isSingle = false
  isRepeat = false
  conditions: (Condition | undefined)[] | undefined = undefined
  /**
   * The Redis commands only read, remove data or change an expiry. The request then lacks the flag
   * `mayGrow`, so that it is not refused together with writes when replicas are full.
   */
  neverGrows = false
  #partition = 0
  #isWrite = false
  #count = 0
  /** The operations whose results must have a value. */
  #withValue = none
  /** For each operation that puts a value with an expiry: that time on the monotonic clock. */
  #expiries = none
  #hasWriter = false
  readonly #openWrites: Uint32Array

  constructor(parts: RouterParts, openWrites: Uint32Array) {
    super(parts)
    this.#openWrites = openWrites
  }

  send(bucket: ResolvedBucket, request: StepRequest, options: TransactRequestOptions, done: Callback<never>): void {
    const { clock } = this.parts
    const { operations } = request
    const frame = this.frame.create(FrameKind.apply, bucket.id, operations[0]!.key, requestBytes(request))
    writeRequest(frame.u8, frame.bodyStart, request)
    let expiries: number[] | undefined
    this.#withValue = none
    this.conditions = undefined
    for (let index = 0; index < operations.length; index++) {
      const { kind, expiresAtMs, condition } = operations[index]!.mutation
      if (condition !== undefined) {
        this.conditions ??= []
        this.conditions[index] = condition
      }
      const { isRead, returnsValue, mayGrow } = MutationKinds[kind]
      if (isRead === true) continue
      frame.flags |= RequestFlag.changes | (mayGrow === true && !this.neverGrows ? RequestFlag.mayGrow : 0)
      if (returnsValue === true) this.#withValue = index === 0 ? onlyFirst : [...this.#withValue, index]
      if (expiresAtMs === 0 || kind !== 'put') continue
      expiries ??= new Array<number>(operations.length)
      expiries[index] = expiresAtMs - clock.epochMs() + sharedMsOf(clock)
    }
    this.#expiries = expiries ?? none
    this.#partition = frame.partition
    this.#isWrite = frame.has(RequestFlag.changes)
    if (this.#isWrite) this.#openWrites[this.#partition]!++
    this.#hasWriter = request.writer !== undefined
    this.#count = operations.length
    this.isRepeat = options.identity?.isRepeat === true
    this.run(bucket, options, done as Callback<unknown>)
  }

  get #takesQueue(): boolean {
    const { frame, parts } = this
    if (!this.isSingle) return false
    if (parts.member !== undefined) return strongCombiner.takes(frame)
    // A write without a writer adds nothing to the reply cache, and is cheapest on the shard's fast path.
    return this.#hasWriter || parts.writeQueues.has(frame)
  }

  protected override begin(): void {
    if (this.#takesQueue) this.parts.writeQueues.submit(this.frame, this, strongCombiner)
    else super.begin()
    // The service has copied the frame. Release its buffer now, so that the next request reuses it
    // while it is still in the processor's cache.
    this.frame.release()
  }

  protected override clear(): void {
    this.build = undefined
    this.isSingle = this.neverGrows = false
  }

  onResult(result: ResponseFrame | SunwiseError): void {
    if (this.#isWrite) this.#openWrites[this.#partition]!--
    if (!(result instanceof ResponseFrame)) return this.deliver(result, undefined)
    const { responses, sharedReplicaMap } = this.parts
    const setsExpiry = this.#expiries !== none
    // A success need not be decoded if the caller ignores it.
    if (this.build === undefined && !setsExpiry && isSuccessAt(result.u8, result.bodyStart))
      return this.deliverNothing()
    const results = resultsIn(result, this)
    if (results instanceof SunwiseError) this.deliver(results, undefined)
    else if (!this.#fits(results)) this.deliver(reusedId(), undefined)
    else if (setsExpiry && this.#expiredEarly(results)) this.deliver(timeJumped(), undefined)
    else
      this.deliver(
        undefined,
        this.build?.(results, responses.confirmationOf(result, sharedReplicaMap.at(this.#partition))),
      )
  }

  /**
   * Whether the results fit the operations. If a client has reused a write id, the reply cache
   * returns the response to a different request.
   */
  #fits(results: readonly StrongOperationResult[]): boolean {
    if (results.length !== this.#count) return false
    for (const index of this.#withValue) if (results[index]!.returned === undefined) return false
    return true
  }

  /**
   * Whether the shard stored a value as already expired, although by this node's monotonic clock it
   * has time left. That happens if the time has jumped forward, or if a retry gets the cached
   * response to a slow first attempt. The client must not be told that such a put has succeeded.
   */
  #expiredEarly(results: readonly StrongOperationResult[]): boolean {
    return results.some(({ expiresAtMs, modifiedAtMs = 0 }, index) => {
      if (expiresAtMs === 0 || expiresAtMs > modifiedAtMs) return false
      // The clocks of this node and the leader may each be off by the maximum offset, in opposite
      // directions. A value with less time left than that may expire at once without any fault.
      return (this.#expiries[index] ?? 0) > sharedMsOf(this.parts.clock) + 2 * ClusterLimits.clockOffsetMsMax
    })
  }
}

export class StrongRequests implements BucketRequests {
  readonly #parts: RouterParts
  readonly #requests: ClientRequestPool<StrongRequest>
  readonly #gets: KeyReads
  readonly #staleGets: KeyReads
  /** The number of this thread's writes without a response, by partition. */
  readonly #openWrites = new Uint32Array(Limits.partitions)

  constructor(parts: RouterParts) {
    this.#parts = parts
    this.#requests = new ClientRequestPool(() => new StrongRequest(parts, this.#openWrites))
    this.#gets = new LinearizableGets(parts)
    this.#staleGets = new KeyReads(parts, staleFormat, StrongGet)
  }

  get(
    bucket: ResolvedBucket,
    key: Uint8Array,
    options: ReadOptions,
    done: Callback<ReadResponse>,
    order: ReadOrder,
  ): void {
    const problem = checkReserved(key) ?? checkMajority(bucket, options.r, 'r')
    if (problem !== undefined) done(problem, undefined)
    else if (levelCodeOf(options.r ?? bucket.r) === 1) this.#staleGets.get(bucket, key, options, done, order)
    else this.#gets.get(bucket, key, options, done, order)
  }

  scan(bucket: ResolvedBucket, request: ScanRequest, done: Callback<ScanPage>, parts: ScanParts): void {
    new WholeTransactionScan({ ...parts, undo: this.#undo.bind(this, bucket) }, bucket, request, done).run()
  }

  list(bucket: ResolvedBucket, options: ListRequestOptions, done: Callback<ListPage>, lists: QuorumList): void {
    const { responses } = this.#parts
    const rules = { hasReservedKeys: true }
    const { r = bucket.r } = options
    const format = options.verifies === true && levelCodeOf(r) !== 1 ? linearizableFormat : staleFormat
    const listed: Callback<FoundPage> = (error, page) =>
      done(error, page && strongPage(responses, bucket, page, format))
    if (options.localFallback === true && !lists.hasMajority(options.start?.partition ?? 0, 'strong')) {
      const degraded: Callback<FoundPage> = (error, page) =>
        listed(error, page && { ...page, receipt: page.receipt && { ...page.receipt, degraded: true } })
      return lists.list(bucket, { ...options, r: 'quorum' }, degraded, { ...rules, scope: 'site' })
    }
    // A majority must be one of the replicas that may lead. The level never degrades, because the
    // list could then miss acknowledged writes.
    if (r === 'all' || levelCodeOf(r) === 1) lists.list(bucket, options, listed, rules)
    else
      lists.list(bucket, { ...options, r: typeof r === 'number' ? r : 'quorum' }, listed, { ...rules, scope: 'strong' })
  }

  #take<Response>(build: Build<Response> | undefined): StrongRequest {
    const request = this.#requests.take()
    request.build = build
    return request
  }

  readonly #written: Build<WriteResponse> = (results, confirmation) =>
    strongWriteResponse(this.#parts.responses, results[0]!, confirmation)

  queueOf(op: WriteOperation['op'], { idempotencyKey }: WriteRequestOptions): string | undefined {
    if (idempotencyKey !== undefined) return undefined
    return MutationKinds[op].mayGrow === true ? 'mayGrow' : 'neverGrows'
  }

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { options = noWriteOptions } = write
    const problem = checkStrongWrite(bucket, write.op, write.key, options)
    if (problem !== undefined) return done(problem, undefined)
    const { mutations } = this.#parts
    const { operations } = single
    singleOperation.key = write.key
    mutations.of(bucket, write, singleOperation.mutation)
    const hasWriter = (options.identity ?? options.idempotencyKey) !== undefined
    single.writer = hasWriter ? writerOf(this.#parts, options, operations, [write]) : undefined
    const request = this.#take(options.needsResponse === false ? undefined : this.#written)
    request.isSingle = true
    request.send(bucket, single, options, done)
    singleOperation.mutation.operand = noBytes
  }

  transact(
    bucket: ResolvedBucket,
    requested: readonly TransactOperation[],
    options: TransactRequestOptions,
    done: Callback<TransactionResponse>,
  ): void {
    const problem = checkTransaction(bucket, requested, options)
    if (problem !== undefined) return done(problem, undefined)
    const partition = partitionOfKey(requested[0]!.key)
    // Only the shard can order the transaction after earlier writes that are still open.
    if (this.#openWrites[partition] === 0) {
      const response = readSnapshot(this.#parts, bucket, partition, requested, options)
      if (response !== undefined) return done(undefined, response)
    }
    const { readBytesMax, timeoutMs = Limits.timeoutMsDefault, user } = options
    // The holder of a slot lock must not wait for memory, because the reads that hold that memory
    // may wait for its lock.
    if (readBytesMax === undefined || options.slotLock !== undefined)
      return this.#transact(bucket, requested, options, readBytesMax, done)
    const { clock, readMemory } = this.#parts
    const deadlineMs = clock.monotonicMs() + timeoutMs
    const expire = (): void => done(waitedTooLong('memory'), undefined)
    const attempt = (bytes: number, leftMs: number, release?: () => void): void => {
      const isLast = bytes >= Math.min(readBytesMax, BucketLimits.transactionResponseBytesMax)
      // From that size on, the leader's own limit applies, which exempts the first value.
      const allowance = bytes < BucketLimits.transactionResponseBytesMax ? bytes : undefined
      this.#transact(bucket, requested, { ...options, timeoutMs: leftMs }, allowance, (error, response) => {
        release?.()
        if (isLast || error?.code !== 'RESPONSE_LIMIT') return done(error, response)
        const nextBytes = Math.min(allowanceGrowth * bytes, readBytesMax, BucketLimits.transactionResponseBytesMax)
        const repeat = (releaseNext: () => void) => attempt(nextBytes, deadlineMs - clock.monotonicMs(), releaseNext)
        readMemory.wait(`${bucket.id} ${user}`, nextBytes, deadlineMs, repeat, expire)
      })
    }
    attempt(BucketLimits.uncountedReadBytesMax, timeoutMs)
  }

  #transact(
    bucket: ResolvedBucket,
    requested: readonly TransactOperation[],
    options: TransactRequestOptions,
    allowance: number | undefined,
    done: Callback<TransactionResponse>,
  ): void {
    const { clock, mutations, responses } = this.#parts
    const kinds = requested.map(({ op }) => op)
    // With one time for all, a record and its index entries expire together.
    const nowMs = clock.epochMs()
    const operations = requested.map((each) => ({
      key: each.key,
      mutation: 'watches' in each ? bareMutation('watch') : mutations.of(bucket, each, undefined, nowMs),
    }))
    const writer = writerOf(this.#parts, options, operations, requested)
    this.#take<TransactionResponse>((results, confirmation) => {
      const resultOf = (op: TransactOperation['op'], index: number): TransactOperationResult => {
        if (op === 'check') return { op }
        if (op === 'get') return { op, response: strongReadResponse(responses, results[index]!, confirmation, options) }
        return { op, response: strongWriteResponse(responses, results[index]!, confirmation) }
      }
      return { results: kinds.map(resultOf), receipt: confirmation.receiptFor(ReceiptUse.linearizable, undefined) }
    }).send(bucket, { writer, slotLock: options.slotLock, allowance, operations }, options, done)
  }

  runCommandSequence(
    bucket: ResolvedBucket,
    commandSequence: CommandSequenceRequest,
    done: Callback<Uint8Array>,
  ): void {
    const problem = checkCommandSequence(bucket, commandSequence)
    if (problem !== undefined) return done(problem, undefined)
    const { key, checks, value, neverGrows, options } = commandSequence
    const { mutations } = this.#parts
    const operations = checks.map((check) => ({ key: check.key, mutation: mutations.of(bucket, check) }))
    operations.push({ key, mutation: bareMutation('commandSequence', value) })
    const writer = writerOf(this.#parts, options, operations, checks)
    const request = this.#take(outputOf)
    request.neverGrows = neverGrows
    request.send(bucket, { writer, operations }, options, done)
  }

  /** Sends a request to an undo log of a partition, ordered with the partition's transactions. */
  #undo(
    bucket: ResolvedBucket,
    partition: number,
    request: UndoRequest,
    deadlineMs: number,
    done: Callback<Uint8Array>,
  ): void {
    // The intent's key is reserved, so the leader gives this request the partition to itself.
    const operations = [{ key: intentKeyOf(partition), mutation: bareMutation('undo', encodeUndoRequest(request)) }]
    const options = { timeoutMs: deadlineMs - this.#parts.clock.monotonicMs() }
    this.#take<Uint8Array | undefined>(([result]) => result!.returned && pooledCopyOf(result!.returned.value)).send(
      bucket,
      { writer: undefined, operations },
      options,
      done,
    )
  }
}

const outputOf: Build<Uint8Array> = (results) => pooledCopyOf(results.at(-1)!.returned!.value)

function timeJumped(): SunwiseError {
  const message =
    'The value expired at once: the time was set forward, or an earlier attempt took too long. Write it again'
  return new SunwiseError('TIMEOUT', message, { outcome: 'unknown' })
}

function reusedId(): SunwiseError {
  return new SunwiseError('CONFLICT', 'Another request has used the same write id on this key; use a new one')
}
