/**
 * Runs a client's batch as single operations. A batch is not atomic. Operations on the same key
 * apply in request order. Operations on different keys run concurrently, so that their requests to
 * a peer share one message.
 *
 * All operations share one deadline. An operation that has not started by then fails with
 * `TIMEOUT`, outcome `none`. Reads fail with `RESPONSE_LIMIT` once the values in the response
 * exceed `Limits.responseBytesMax`.
 */

import { copyOf, keyText } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { noMemoryForValue } from '../../cluster/request-errors.ts'
import { Limits } from '../../config.ts'
import { type Clock, sharedMsOf } from '../../env.ts'
import type { RouteOption, WithAll } from '../../model/request-options.ts'
import type {
  BatchRequestOptions,
  Callback,
  DataOperation,
  DataOperationResult,
  ReadOptions,
  ReadResponse,
  WriteOperation,
  WriteRequestOptions,
  WriteResponse,
} from '../../model/requests.ts'

/** Runs single operations in the bucket of a batch. */
export type BatchTarget = {
  readonly get: (key: Uint8Array, options: ReadOptions, done: Callback<ReadResponse>) => void
  /**
   * Reads a key after all writes sent before it. Set only if the target applies writes in call
   * order. The batch then starts all operations at once.
   */
  readonly getAfterWrites?: BatchTarget['get'] | undefined
  readonly write: (write: WriteOperation, done: Callback<WriteResponse>) => void
  /** See `DataRequests.sharedKindOf`. */
  readonly sharedKindOf?: (op: WriteOperation['op'], options: WriteRequestOptions) => string | undefined
}

/** Consecutive operations on one key that may run together. */
type Group = {
  readonly kind: string | undefined
  unfinished: number
  /** Its operations, as long as they wait for the group before it. */
  blocked: number[] | undefined
  next: Group | undefined
}

type ReadOption = RouteOption<'get'> & RouteOption<'batch'>
const noOptions: WriteRequestOptions = {}
/** Maximum number of operations of one batch in flight to other nodes. The others wait in order. */
const underWayMax = 256

export function runBatch(
  target: BatchTarget,
  clock: Clock,
  operations: readonly DataOperation[],
  options: BatchRequestOptions,
  done: Callback<readonly DataOperationResult[]>,
): void {
  new Batch(target, clock, operations.length, options, done).run(operations)
}

class Batch {
  readonly #target: BatchTarget
  readonly #clock: Clock
  readonly #options: BatchRequestOptions
  readonly #beganMs: number
  readonly #deadlineMs: number
  readonly #done: Callback<readonly DataOperationResult[]>
  readonly #results: DataOperationResult[]
  /** Copies of the operations that have not started, by index. */
  readonly #waiting = new Map<number, DataOperation>()
  /** By operation. Empty if the batch need not track their order. */
  readonly #groups: Group[] = []
  /** Waiting operations that may start, in the order they became ready. */
  readonly #ready: number[] = []
  #left: number
  #underWay = 0
  /** Prevents recursion when an operation completes synchronously. */
  #isStarting = true
  #valueBytes = 0

  constructor(
    target: BatchTarget,
    clock: Clock,
    count: number,
    options: BatchRequestOptions,
    done: Callback<readonly DataOperationResult[]>,
  ) {
    this.#target = target
    this.#clock = clock
    this.#options = options
    this.#beganMs = sharedMsOf(clock)
    this.#deadlineMs = clock.monotonicMs() + (options.timeoutMs ?? Limits.timeoutMsDefault)
    this.#done = done
    this.#results = new Array(count)
    this.#left = count
  }

  run(operations: readonly DataOperation[]): void {
    const { get, getAfterWrites } = this.#target
    const { timeoutMs } = this.#options
    // Tracking the order by key is needless if there are only reads. It is also needless if there
    // are only writes, and the target applies them in call order.
    const needsOrder =
      operations.some(({ op }) => op !== 'get') &&
      (getAfterWrites === undefined || operations.some(({ op }) => op === 'get'))
    const latest = new Map<string, Group>()
    for (let index = 0; index < operations.length; index++) {
      const operation = operations[index]!
      const blocked = needsOrder ? this.#join(latest, operation, index).blocked : undefined
      if (getAfterWrites !== undefined)
        this.#start(index, operation, timeoutMs, blocked === undefined ? get : getAfterWrites)
      else if (blocked === undefined && this.#ready.length === 0 && this.#underWay < underWayMax)
        this.#start(index, operation, timeoutMs)
      else {
        // The caller may reuse its bytes once this call returns.
        this.#waiting.set(index, copyOfOperation(operation))
        const list = blocked ?? this.#ready
        list.push(index)
      }
    }
    this.#startReady()
  }

  /** Adds an operation to the latest group of its key, or to a new one. */
  #join(latest: Map<string, Group>, operation: DataOperation, index: number): Group {
    const text = keyText(operation.key)
    const kind =
      operation.op === 'get' ? undefined : this.#target.sharedKindOf?.(operation.op, operation.options ?? noOptions)
    const before = latest.get(text)
    let group = before
    if (group === undefined || kind === undefined || kind !== group.kind) {
      const isBlocked = before !== undefined && (before.unfinished > 0 || before.blocked !== undefined)
      group = { kind, unfinished: 0, blocked: isBlocked ? [] : undefined, next: undefined }
      if (before !== undefined) before.next = group
      latest.set(text, group)
    }
    group.unfinished++
    this.#groups[index] = group
    return group
  }

  #startReady(): void {
    this.#isStarting = true
    while (this.#ready.length > 0 && this.#underWay < underWayMax) {
      const index = this.#ready.shift()!
      const operation = this.#waiting.get(index)!
      this.#waiting.delete(index)
      const leftMs = Math.ceil(this.#deadlineMs - this.#clock.monotonicMs())
      // Rounding up may exceed the largest valid timeout, which would fail the operation's check.
      if (leftMs > 0 && this.#options.timeoutSignal?.aborted !== true)
        this.#start(index, operation, Math.min(leftMs, Limits.timeoutMsMax))
      else {
        this.#underWay++
        this.#settle(index, { op: operation.op, error: notStarted() })
      }
    }
    this.#isStarting = false
    if (this.#left === 0) this.#done(undefined, this.#results)
  }

  #start(index: number, operation: DataOperation, timeoutMs: number | undefined, get = this.#target.get): void {
    const { op, key } = operation
    this.#underWay++
    if (op === 'get') {
      const { r, user } = this.#options
      if (!this.#reserve(0)) return this.#settle(index, this.#failedRead(noMemoryForValue))
      const options = { r, timeoutMs, user, reserve: this.#reserve } satisfies WithAll<ReadOptions, ReadOption>
      return get(key, options, (error, response) =>
        this.#settle(index, error === undefined ? this.#read(response!) : this.#failedRead(error)),
      )
    }
    const options = this.#writeOptions(operation.options ?? noOptions, timeoutMs)
    this.#target.write({ op, key, value: operation.value, options }, (error, response) =>
      this.#settle(index, error === undefined ? new WriteResult(op, response!) : { op, error }),
    )
  }

  /** Returns the write's own options, with those of the batch as defaults. */
  #writeOptions(own: WriteRequestOptions, timeoutMs: number | undefined): WriteRequestOptions {
    const { w, durability, signal, timeoutSignal, user } = this.#options
    if ((w ?? durability ?? timeoutMs ?? signal ?? user) === undefined) return own
    // A spread that adds properties would take longer than the rest of the write.
    return {
      w: own.w ?? w,
      timeoutMs,
      context: own.context,
      ifMatch: own.ifMatch,
      ifNoneMatch: own.ifNoneMatch,
      ttlMs: own.ttlMs,
      expiresAtMs: own.expiresAtMs,
      contentType: own.contentType,
      durability: own.durability ?? durability,
      borrows: own.borrows,
      needsResponse: own.needsResponse,
      identity: own.identity,
      idempotencyKey: own.idempotencyKey,
      user: own.user ?? user,
      signal,
      timeoutSignal,
      beganMs: this.#beganMs,
    } satisfies Record<keyof WriteRequestOptions, unknown>
  }

  /** Once the response is full, the reads in flight need not fetch or copy their values. */
  readonly #reserve = (bytes: number): boolean =>
    this.#valueBytes <= Limits.responseBytesMax && this.#options.reserve?.(bytes) !== false

  #failedRead(error: SunwiseError): DataOperationResult {
    const isFull = error === noMemoryForValue && this.#valueBytes > Limits.responseBytesMax
    return { op: 'get', error: isFull ? responseLimit() : error }
  }

  #read(response: ReadResponse): DataOperationResult {
    // The first read is exempt from the limit. The siblings of one key can exceed it, and must
    // still be readable.
    const isFirst = this.#valueBytes === 0
    for (const { value } of response.values) this.#valueBytes += value.length
    return !isFirst && this.#valueBytes > Limits.responseBytesMax
      ? { op: 'get', error: responseLimit() }
      : { op: 'get', response }
  }

  #settle(index: number, result: DataOperationResult): void {
    this.#results[index] = result
    this.#left--
    this.#underWay--
    const group = this.#groups[index]
    if (group !== undefined && --group.unfinished === 0 && group.blocked === undefined && group.next?.blocked) {
      this.#ready.push(...group.next.blocked)
      group.next.blocked = undefined
    }
    if (!this.#isStarting) this.#startReady()
  }
}

/** A class instead of an object literal. buckets/available/summary-response.ts explains why. */
class WriteResult {
  readonly op: WriteOperation['op']
  readonly response: WriteResponse

  constructor(op: WriteOperation['op'], response: WriteResponse) {
    this.op = op
    this.response = response
  }
}

function copyOfOperation(operation: DataOperation): DataOperation {
  const key = copyOf(operation.key)
  if (operation.op === 'get') return { op: 'get', key }
  const context = operation.options?.context
  const options = context === undefined ? operation.options : { ...operation.options, context: copyOf(context) }
  return { op: operation.op, key, value: operation.value && copyOf(operation.value), options }
}

function notStarted(): SunwiseError {
  return new SunwiseError('TIMEOUT', 'The deadline of the batch passed before this operation started', {
    outcome: 'none',
  })
}

function responseLimit(): SunwiseError {
  const message = `The values of one batch are limited to ${Limits.responseBytesMax} bytes; read this key again`
  return new SunwiseError('RESPONSE_LIMIT', message)
}
