/**
 * Runs writes, transactions and linearizable reads in strong buckets. A single node gives them to
 * its shard. A member gives them to their leader (./forwards.ts), except for most reads.
 *
 * A read needs no leader if a majority lacks the key, or if the replicas of a majority have the
 * same record and none of them has promised a later term. Every later leader then starts from that
 * record. A record that only repair has spread could otherwise still lose to one that a minority
 * holds.
 */

import { pooledCopyOf } from '../../base/byte-pool.ts'
import { SunwiseError } from '../../base/errors.ts'
import { partitionOfKey } from '../../cluster/slots.ts'
import { wallMsOf } from '../../cluster/time/store-clock.ts'
import { Limits, versionSetBytesMax } from '../../config.ts'
import type { Clock } from '../../env.ts'
import { intentKeyOf } from '../../shard/strong/reserved-keys.ts'
import { StepKind, type StepResult } from '../../shard/strong/step-command.ts'
import { bareMutation, type Mutation, MutationKinds } from '../../versions/mutation.ts'
import { etagText } from '../../versions/strong/key-metadata.ts'
import { isSettled } from '../../versions/strong/step.ts'
import {
  decodeResponse,
  encodeRequest,
  type Failure,
  type StepRequest,
  type StrongOperation,
  type StrongOperationResult,
  type Writer,
} from '../../versions/strong/step-codec.ts'
import { encodeUndoRequest, type UndoRequest } from '../../versions/strong/undo-codec.ts'
import type { VersionSet } from '../../versions/version-set.ts'
import { messageOf } from '../checks.ts'
import type { Found } from '../found.ts'
import type { LocalShards } from '../replica/local-shards.ts'
import type {
  Callback,
  CommandSequenceRequest,
  ReadOptions,
  ReadResponse,
  Receipt,
  ResolvedBucket,
  TransactionResponse,
  TransactOperation,
  TransactOperationResult,
  TransactRequestOptions,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../requests.ts'
import type { ForwardRequest, ForwardResult, Forwards } from './forwards.ts'

export type StrongRequestsOptions = {
  readonly clock: Clock
  readonly localShards: Pick<LocalShards, 'step'>
  /** Implemented by coordinator/quorums.ts. */
  readonly quorums: {
    readMajority(bucket: ResolvedBucket, key: Uint8Array, deadlineMs: number, done: Callback<Found>): void
  }
  /** Undefined outside of a cluster. */
  readonly forwards: Pick<Forwards, 'send'> | undefined
  /** Implemented by coordinator/mutations.ts. */
  readonly mutations: {
    strong(bucket: ResolvedBucket, operation: TransactOperation): Mutation
    writerOf(
      options: WriteRequestOptions,
      operations: readonly StrongOperation[],
      requested: readonly TransactOperation[],
    ): Writer | undefined
  }
  /** Implemented by coordinator/response-builder.ts. */
  readonly responses: {
    ofStrong(set: VersionSet, receipt: Receipt, linearizable: boolean): ReadResponse
    copyOf(bytes: Uint8Array): Uint8Array
  }
}

/** The response of an undo log. It has no value if there is no such log. */
export type Undone = { readonly value: Uint8Array | undefined; readonly receipt: Receipt }

type Done = (error: SunwiseError | undefined, results?: readonly StrongOperationResult[], receipt?: Receipt) => void

const getMutation = bareMutation('get')
const noOptions: TransactRequestOptions = {}
const receiptAlone: Receipt = { acks: 1, replicas: 1, sloppy: false, durable: true, epoch: 1 }

export class StrongRequests {
  readonly #options: StrongRequestsOptions

  constructor(options: StrongRequestsOptions) {
    this.#options = options
  }

  get(bucket: ResolvedBucket, key: Uint8Array, { timeoutMs }: ReadOptions, done: Callback<ReadResponse>): void {
    const { clock, quorums, forwards, responses } = this.#options
    const deadlineMs = this.#deadline(timeoutMs)
    const ownKey = pooledCopyOf(key)
    const inStep = (): void => {
      const request = { writer: undefined, operations: [{ key: ownKey, mutation: getMutation }] }
      this.#run(bucket, request, deadlineMs, noOptions, (error, results, receipt) =>
        done(error, results && this.#readOf(results[0]!, receipt!)),
      )
    }
    if (forwards === undefined) return inStep()
    quorums.readMajority(bucket, ownKey, deadlineMs, (error, found) => {
      if (error !== undefined) return done(error, undefined)
      if (found === undefined || !isSettled(found.set, clock.epochMs())) return inStep()
      done(undefined, responses.ofStrong(found.set, found.receipt, true))
    })
  }

  mutate(bucket: ResolvedBucket, write: WriteOperation, done: Callback<WriteResponse>): void {
    const { mutations } = this.#options
    const { key, options = noOptions } = write
    const operations = [{ key, mutation: mutations.strong(bucket, write) }]
    const request = { writer: mutations.writerOf(options, operations, [write]), operations }
    this.#run(bucket, request, this.#deadline(options.timeoutMs), options, (error, results, receipt) =>
      done(error && withoutOperation(error), results && this.#writtenOf(results[0]!, receipt!)),
    )
  }

  transact(
    bucket: ResolvedBucket,
    requested: readonly TransactOperation[],
    options: TransactRequestOptions,
    done: Callback<TransactionResponse>,
  ): void {
    const { mutations } = this.#options
    const kinds = requested.map(({ op }) => op)
    const operations = requested.map((each) => ({ key: each.key, mutation: mutations.strong(bucket, each) }))
    const request = {
      writer: mutations.writerOf(options, operations, requested),
      slotLock: options.slotLock,
      operations,
    }
    this.#run(bucket, request, this.#deadline(options.timeoutMs), options, (error, results, receipt) => {
      if (results === undefined) return done(error, undefined)
      const resultOf = (op: TransactOperation['op'], index: number): TransactOperationResult => {
        if (op === 'check') return { op }
        if (op === 'get') return { op, response: this.#readOf(results[index]!, receipt!) }
        return { op, response: this.#writtenOf(results[index]!, receipt!) }
      }
      done(undefined, { results: kinds.map(resultOf), receipt: { ...receipt!, linearizable: true } })
    })
  }

  runCommandSequence(
    bucket: ResolvedBucket,
    commandSequence: CommandSequenceRequest,
    done: Callback<Uint8Array>,
  ): void {
    const { key, checks, value, neverGrows, options } = commandSequence
    const { mutations } = this.#options
    const operations = checks.map((check) => ({ key: check.key, mutation: mutations.strong(bucket, check) }))
    operations.push({ key, mutation: bareMutation('commandSequence', value) })
    const request = { writer: mutations.writerOf(options, operations, checks), operations, neverGrows }
    this.#run(bucket, request, this.#deadline(options.timeoutMs), options, (error, results) =>
      done(error, results && pooledCopyOf(results.at(-1)!.returned!.value)),
    )
  }

  /** Sends a request to an undo log of a partition, ordered with the partition's transactions. */
  undo(
    bucket: ResolvedBucket,
    partition: number,
    request: UndoRequest,
    deadlineMs: number,
    done: Callback<Undone>,
  ): void {
    const mutation = bareMutation('undo', encodeUndoRequest(request))
    const operations = [{ key: intentKeyOf(partition), mutation }]
    this.#run(bucket, { writer: undefined, operations }, deadlineMs, noOptions, (error, results, receipt) => {
      const returned = results?.[0]?.returned
      done(error, results && { value: returned && pooledCopyOf(returned.value), receipt: receipt! })
    })
  }

  #run(
    bucket: ResolvedBucket,
    request: ForwardRequest,
    deadlineMs: number,
    options: TransactRequestOptions,
    done: Done,
  ): void {
    const { forwards, localShards, clock } = this.#options
    const { key } = request.operations[0]!
    const isRepeat = options.identity?.isRepeat === true
    const offsetMs = request.operations.some(setsExpiry) ? clock.epochMs() - clock.monotonicMs() : undefined
    const responded: Callback<ForwardResult> = (error, result) => {
      if (result === undefined) return done(error)
      const { response, receipt, mayHaveApplied } = result
      if ('code' in response) done(errorOf(response, mayHaveApplied || isRepeat))
      else if (!fitsRequest(response, request)) done(reusedId())
      else if (offsetMs !== undefined && expiredEarly(response, request, clock.monotonicMs() + offsetMs))
        done(timeJumped())
      else done(undefined, response, receipt)
    }
    if (forwards !== undefined) {
      return forwards.send(bucket, partitionOfKey(key), request, deadlineMs, options, responded)
    }
    const step = { kind: StepKind.run, term: 0, firstSequence: 0, known: [], items: [encodeRequest(request)] }
    const timeoutMs = Math.ceil(deadlineMs - clock.monotonicMs())
    const stepped: Callback<StepResult> = (error, result) =>
      responded(
        error,
        result && { response: decodeResponse(result.responses[0]!)!, receipt: receiptAlone, mayHaveApplied: false },
      )
    localShards.step(bucket.id, key, step, versionSetBytesMax(bucket.valueBytesMax), timeoutMs, stepped, options.user)
  }

  #readOf({ etag, modifiedAtMs, expiresAtMs, returned }: StrongOperationResult, receipt: Receipt): ReadResponse {
    const stored = returned && {
      contentType: returned.contentType,
      modifiedAtMs: wallMsOf(this.#options.clock, modifiedAtMs),
      value: this.#options.responses.copyOf(returned.value),
      expiresAtMs: wallMsOf(this.#options.clock, expiresAtMs),
    }
    const values = stored === undefined ? [] : [stored]
    return { values, etag: etag && etagText(etag), context: undefined, receipt: receiptOf(receipt, values.length) }
  }

  #writtenOf(
    { existed, modifiedAtMs, etag, expiresAtMs, returned }: StrongOperationResult,
    receipt: Receipt,
  ): WriteResponse {
    const siblings = modifiedAtMs === undefined ? 0 : 1
    return {
      etag: etag && etagText(etag),
      context: undefined,
      siblings,
      existed,
      modifiedAtMs: wallMsOf(this.#options.clock, modifiedAtMs),
      value: returned && this.#options.responses.copyOf(returned.value),
      expiresAtMs: wallMsOf(this.#options.clock, expiresAtMs),
      receipt: receiptOf(receipt, siblings),
    }
  }

  #deadline(timeoutMs: number | undefined): number {
    return this.#options.clock.monotonicMs() + (timeoutMs ?? Limits.timeoutMsDefault)
  }
}

function receiptOf({ acks, replicas, sloppy, durable, epoch, nodes }: Receipt, siblings: number): Receipt {
  const receipt = { acks, replicas, sloppy, durable, epoch, siblings, linearizable: true }
  return nodes === undefined ? receipt : { ...receipt, nodes }
}

function errorOf({ code, isFinal, operation, etag, closedMs }: Failure, mayHaveApplied: boolean): SunwiseError {
  if (isFinal) {
    const extra = etag === undefined ? { operation } : { operation, etag: etagText(etag) }
    return new SunwiseError(code, messageOf(code), { outcome: 'none', extra })
  }
  if (code === 'RESPONSE_LIMIT') {
    const message =
      'The transaction was applied, but its response was too large to store for this repeat; read its keys'
    return new SunwiseError(code, message, { outcome: 'unknown' })
  }
  if (closedMs > 0 || code === 'ABORTED') {
    const message = 'The key no longer remembers whether this write was applied; read it to find out'
    return new SunwiseError('TIMEOUT', message, { outcome: 'unknown' })
  }
  return new SunwiseError(code, refusalTexts[code] ?? messageOf(code), { outcome: mayHaveApplied ? 'unknown' : 'none' })
}

/**
 * Removes the index of the failed operation from an error. The index would mislead for a single
 * write, and within a batch.
 */
function withoutOperation(error: SunwiseError): SunwiseError {
  const { operation, ...extra } = error.extra ?? {}
  return operation === undefined
    ? error
    : new SunwiseError(error.code, error.message, { outcome: error.outcome, extra })
}

const refusalTexts: Readonly<Partial<Record<Failure['code'], string>>> = {
  REQUEST_TOO_LARGE:
    'The values that the transaction writes, and reads if it has an idempotency key, are too large together; split it',
  IDEMPOTENCY_KEY_REUSED:
    'A different request has used this idempotency key with the same tag or key in the last ten minutes. ' +
    'Repeat that request unchanged, or use a new idempotency key',
  OVERLOADED: 'Too many writes to the key wait for their responses; try again',
}

/**
 * Whether the results fit the operations of a request. A cached response may belong to another
 * request with the same id and sequence.
 */
function fitsRequest(results: readonly StrongOperationResult[], { operations }: StepRequest): boolean {
  if (results.length !== operations.length) return false
  for (let index = 0; index < results.length; index++) {
    const { isRead, returnsValue } = MutationKinds[operations[index]!.mutation.kind]
    if (returnsValue && isRead !== true && results[index]!.returned === undefined) return false
  }
  return true
}

function setsExpiry({ mutation }: StrongOperation): boolean {
  return mutation.expiresAtMs !== 0 && mutation.kind === 'put'
}

/** Whether a value expired on arrival although it has time left at `nowMs`. Only a jump of the time does that. */
function expiredEarly(results: readonly StrongOperationResult[], { operations }: StepRequest, nowMs: number): boolean {
  return operations.some((operation, index) => {
    const { expiresAtMs, modifiedAtMs = 0 } = results[index]!
    const hasTimeLeft = operation.mutation.expiresAtMs > nowMs + 2 * Limits.clockOffsetMsMax
    return setsExpiry(operation) && hasTimeLeft && expiresAtMs !== 0 && expiresAtMs <= modifiedAtMs
  })
}

function timeJumped(): SunwiseError {
  const message = 'The value expired at once, because the time was set forward during the write; write it again'
  return new SunwiseError('TIMEOUT', message, { outcome: 'unknown' })
}

function reusedId(): SunwiseError {
  return new SunwiseError('CONFLICT', 'Another request has used the same write id on this key; use a new one')
}
