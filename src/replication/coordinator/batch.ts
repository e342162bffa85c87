/**
 * Runs a batch as single operations. A batch is not atomic. Operations on the same key apply in
 * request order. Operations on different keys run concurrently, so that their messages to a peer
 * share a frame.
 *
 * All operations share one deadline. An operation that has not started by then fails with
 * `TIMEOUT`, outcome `none`. Reads fail with `RESPONSE_LIMIT` once the values in the answer exceed
 * `Limits.responseBytesMax`.
 */
import { copyOf } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Clock } from '../../env.ts'
import type {
  BatchOperation,
  BatchOptions,
  BatchResult,
  Callback,
  ReadAnswer,
  ReadOptions,
  WriteAnswer,
  WriteOptions,
} from '../requests.ts'

/** Runs single operations in the bucket of a batch. */
export type BatchTarget = {
  /** Whether writes apply in the order of their calls. They need not wait for each other then. */
  readonly keepsOrder: boolean
  get(key: Uint8Array, options: ReadOptions, done: Callback<ReadAnswer>): void
  write(
    op: 'put' | 'delete',
    key: Uint8Array,
    value: Uint8Array,
    options: WriteOptions,
    done: Callback<WriteAnswer>,
  ): void
}

const noOptions: WriteOptions = {}
const noBytes = new Uint8Array(0)
/** Maximum number of operations of one batch in flight to other nodes. The others wait in order. */
const underWayMax = 256

export function runBatch(
  target: BatchTarget,
  clock: Clock,
  operations: readonly BatchOperation[],
  options: BatchOptions,
  done: Callback<readonly BatchResult[]>,
): void {
  new Batch(target, clock, operations, options, done).run()
}

class Batch {
  readonly #target: BatchTarget
  readonly #clock: Clock
  readonly #operations: BatchOperation[]
  readonly #options: BatchOptions
  readonly #deadlineMs: number
  readonly #done: Callback<readonly BatchResult[]>
  readonly #results: BatchResult[]
  /** For an operation, the next one on the same key, if that has to wait for it. */
  readonly #followers = new Map<number, number>()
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
    operations: readonly BatchOperation[],
    options: BatchOptions,
    done: Callback<readonly BatchResult[]>,
  ) {
    this.#target = target
    this.#clock = clock
    this.#operations = [...operations]
    this.#options = options
    this.#deadlineMs = clock.monotonicMs() + (options.timeoutMs ?? Limits.timeoutMsDefault)
    this.#done = done
    this.#results = new Array(operations.length)
    this.#left = operations.length
  }

  run(): void {
    const operations = this.#operations
    const reads = operations.filter(({ op }) => op === 'get')
    // For each key whose operations wait for each other, the latest one so far. Reads need no order
    // among themselves. Neither do writes, if the target keeps it.
    const latest = new Map<string, number | undefined>()
    if (reads.length < operations.length) {
      for (const { key } of this.#target.keepsOrder ? reads : operations) latest.set(keyText(key), undefined)
    }
    for (let index = 0; index < operations.length; index++) {
      const isFollower = latest.size > 0 && this.#follows(latest, index)
      if (!isFollower && this.#hasRoom) this.#start(index, this.#options.timeoutMs)
      else {
        // The caller may reuse its bytes once this call returns.
        operations[index] = copyOfOperation(operations[index]!)
        if (!isFollower) this.#ready.push(index)
      }
    }
    this.#startReady()
  }

  get #hasRoom(): boolean {
    return this.#target.keepsOrder || this.#underWay < underWayMax
  }

  /** Queues an operation behind an unfinished one on its key. Returns false if there is none. */
  #follows(latest: Map<string, number | undefined>, index: number): boolean {
    const text = keyText(this.#operations[index]!.key)
    if (!latest.has(text)) return false
    const before = latest.get(text)
    latest.set(text, index)
    if (before === undefined || this.#results[before] !== undefined) return false
    this.#followers.set(before, index)
    return true
  }

  #startReady(): void {
    this.#isStarting = true
    while (this.#ready.length > 0 && this.#hasRoom) {
      const index = this.#ready.shift()!
      const leftMs = Math.ceil(this.#deadlineMs - this.#clock.monotonicMs())
      if (leftMs > 0) this.#start(index, Math.min(leftMs, Limits.timeoutMsMax))
      else {
        this.#underWay++
        this.#settle(index, { op: this.#operations[index]!.op, error: notStarted() })
      }
    }
    this.#isStarting = false
    if (this.#left === 0) this.#done(undefined, this.#results)
  }

  #start(index: number, timeoutMs: number | undefined): void {
    const operation = this.#operations[index]!
    const { op, key } = operation
    this.#underWay++
    if (op === 'get') {
      if (this.#valueBytes > Limits.responseBytesMax) return this.#settle(index, { op, error: responseLimit() })
      return this.#target.get(key, { r: this.#options.r, timeoutMs }, (error, answer) =>
        this.#settle(index, error === undefined ? this.#read(answer!) : { op, error }),
      )
    }
    const options = this.#writeOptions(operation.options ?? noOptions, timeoutMs)
    this.#target.write(op, key, op === 'put' ? operation.value : noBytes, options, (error, answer) =>
      this.#settle(index, error === undefined ? new WriteResult(op, answer!) : { op, error }),
    )
  }

  /** Returns the write's own options, with those of the batch as defaults. */
  #writeOptions(own: WriteOptions, timeoutMs: number | undefined): WriteOptions {
    const { w, sloppy, durability } = this.#options
    if (w === undefined && sloppy === undefined && durability === undefined && timeoutMs === undefined) return own
    return { ...own, w: own.w ?? w, sloppy: own.sloppy ?? sloppy, durability: own.durability ?? durability, timeoutMs }
  }

  #read(answer: ReadAnswer): BatchResult {
    for (const { value } of answer.values) this.#valueBytes += value.length
    return this.#valueBytes > Limits.responseBytesMax ? { op: 'get', error: responseLimit() } : { op: 'get', answer }
  }

  #settle(index: number, result: BatchResult): void {
    this.#results[index] = result
    this.#left--
    this.#underWay--
    const follower = this.#followers.size === 0 ? undefined : this.#followers.get(index)
    if (follower !== undefined) this.#ready.push(follower)
    if (!this.#isStarting) this.#startReady()
  }
}

/** A class for the reason given in sole-write.ts. */
class WriteResult {
  readonly op: 'put' | 'delete'
  readonly answer: WriteAnswer

  constructor(op: 'put' | 'delete', answer: WriteAnswer) {
    this.op = op
    this.answer = answer
  }
}

function copyOfOperation(operation: BatchOperation): BatchOperation {
  const key = copyOf(operation.key)
  return operation.op === 'put' ? { ...operation, key, value: copyOf(operation.value) } : { ...operation, key }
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

/** Converts a key to a string for use in a Map, one character per byte. */
export function keyText(key: Uint8Array): string {
  let text = ''
  for (const byte of key) text += String.fromCharCode(byte)
  return text
}
