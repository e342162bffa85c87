/**
 * Runs a batch of any length as requests within the server's limits, one after another. Only the
 * operations of one request are encoded at a time.
 *
 * A read that does not fit into its response is sent again. It must not see a later write of the
 * batch, so a write that follows a read of its key waits for a later round.
 */
import { SunwiseError, withOutcome } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { performance } from '../../os/real-time.ts'
import { limitOf, nowFor, type RequestLimits } from './back-pressure/time-limit.ts'
import type { OperationResult, StoreOperation } from './transport.ts'

/** The operations of a batch, and the functions that send them to their bucket. */
export type BatchSource = {
  readonly length: number
  /**
   * Returns the encoded operation. With `isDelayed`, copies its bytes, which the application may
   * reuse before they are sent.
   * @throws SunwiseError
   */
  operationAt(index: number, isDelayed?: boolean): StoreOperation
  send(operations: readonly StoreOperation[], limit: RequestLimits): Promise<readonly OperationResult[]>
  /** Sends a write that is too large for a batch. */
  sendAlone(operation: StoreOperation, limit: RequestLimits): Promise<OperationResult>
}

type BatchLimits = {
  /** The time limit of the whole batch, if its caller has set one. */
  readonly timeoutMs: number | undefined
  /** Otherwise the batch ends when no operation has succeeded for this long, or for the default limit. */
  readonly idleMsMax: number | undefined
  /** Whether a failed first request, an abort and a close become the results of operations too. */
  readonly needsAllResults?: boolean
}

/** Upper bound for the JSON of an operation's field names, numbers, content type and idempotency key. */
const fieldsBytes = 2048

/** Returns the most bytes that an operation needs in a request. JSON escapes enlarge texts. */
function bytesMaxOf({ key, value, write: { context, ifMatch } }: StoreOperation): number {
  const etags = ifMatch === undefined ? 0 : JSON.stringify(ifMatch).length
  return fieldsBytes + 6 * key.length + 2 * (value?.length ?? 0) + (context?.length ?? 0) + etags
}

const isCutOff = (result: OperationResult): boolean => 'error' in result && result.error.code === 'RESPONSE_LIMIT'

export class LongBatch<Result> {
  readonly #source: BatchSource
  readonly #limits: BatchLimits
  readonly #resultOf: (result: OperationResult, key: StoreOperation['key']) => Result
  readonly #results: Result[]
  readonly #beganMs = performance.now()
  /** When the batch began, or an operation last ended without a failure of the store. */
  #progressMs: number
  /** Whether the store has failed all operations of the latest request. */
  #isFailing = false
  #requests = 0
  #mayHaveWritten = false
  /** The result of all operations that were not sent. Set when the batch has ended early. */
  #unsent: OperationResult | undefined

  constructor(
    source: BatchSource,
    limits: BatchLimits,
    resultOf: (result: OperationResult, key: StoreOperation['key']) => Result,
  ) {
    this.#source = source
    this.#limits = limits
    this.#progressMs = nowFor(limits.idleMsMax)
    this.#resultOf = resultOf
    this.#results = new Array(source.length)
  }

  /**
   * @throws SunwiseError if an operation is malformed. Without `needsAllResults`, also if the first
   *   request fails or the caller aborts
   */
  async run(): Promise<Result[]> {
    const source = this.#source
    let start = 0
    do {
      const part = this.#partFrom(start)
      if (start === 0 && part.length < source.length) {
        // A malformed operation fails the call before anything is written.
        for (let index = part.length; index < source.length; index++) source.operationAt(index)
      }
      const rounds = roundsOf(part)
      const isDelayed = true
      for (const index of rounds.slice(1).flat()) part[index] = source.operationAt(start + index, isDelayed)
      for (const round of rounds) await this.#runRound(part, start, round)
      start += part.length
    } while (start < source.length)
    return this.#results
  }

  /**
   * Returns the next operations that fit into one request. An operation that is too large for any
   * batch is returned alone.
   */
  #partFrom(start: number): StoreOperation[] {
    const end = Math.min(this.#source.length, start + Limits.batchOperationsMax)
    const part: StoreOperation[] = []
    for (let index = start, bytes = 0; index < end; index++) {
      const operation = this.#source.operationAt(index)
      bytes += bytesMaxOf(operation)
      if (bytes > Limits.batchBytesMax && index > start) break
      part.push(operation)
    }
    return part
  }

  /** `round` has indexes of `part`, whose first operation is number `start` of the batch. */
  async #runRound(part: readonly StoreOperation[], start: number, round: readonly number[]): Promise<void> {
    let open = round
    let countMax = round.length
    do {
      const sent = open.slice(0, countMax)
      const results = await this.#send(sent.map((index) => part[index]!))
      const again: number[] = []
      for (let at = 0; at < sent.length; at++) {
        const index = sent[at]!
        const { op, key } = part[index]!
        if (op === 'get' && sent.length > 1 && isCutOff(results[at]!)) again.push(index)
        else this.#results[start + index] = this.#resultOf(results[at]!, key)
      }
      open = [...again, ...open.slice(countMax)]
      // Send only as many operations as fitted into the last response. The server would read
      // further values only to drop them.
      countMax = again.length === 0 ? 2 * countMax : Math.max(1, sent.length - again.length)
    } while (open.length > 0)
  }

  async #send(operations: readonly StoreOperation[]): Promise<readonly OperationResult[]> {
    const isFirst = this.#requests++ === 0
    const limit = isFirst ? { timeoutMs: this.#limits.timeoutMs } : this.#furtherLimit()
    if ((limit.timeoutMs ?? limit.defaultMs ?? 1) <= 0) this.#stop('TIMEOUT', 'Its time limit has passed')
    const unsent = this.#unsent
    if (unsent !== undefined) return operations.map(() => unsent)
    try {
      const [first] = operations
      const isAlone = first?.value !== undefined && bytesMaxOf(first) > Limits.batchBytesMax
      const results = isAlone
        ? [await this.#source.sendAlone(first, limit).catch(failedAlone)]
        : await this.#source.send(operations, limit)
      this.#isFailing = results.every((result) => 'error' in result && result.error.status >= 500)
      if (!this.#isFailing) this.#progressMs = nowFor(this.#limits.idleMsMax)
      this.#mayHaveWritten ||= operations.some(({ op }) => op !== 'get')
      return results
    } catch (error) {
      if (!(error instanceof SunwiseError) || operations.length === 0) throw error
      if (!this.#limits.needsAllResults && (isFirst || isCancelled(error)))
        throw this.#mayHaveWritten ? withOutcome(error, 'unknown') : error
      // Do not throw, because the caller needs the results of the earlier requests.
      this.#stop(error.code, error.message)
      return operations.map(() => ({ error }))
    }
  }

  /** Returns the time limit of a further request. It is empty if the request has that of any call. */
  #furtherLimit(): RequestLimits {
    const { timeoutMs, idleMsMax } = this.#limits
    if (timeoutMs !== undefined) return { timeoutMs: Math.floor(this.#beganMs + timeoutMs - performance.now()) }
    const leftMs = this.#progressMs + (idleMsMax ?? Limits.timeoutMsDefault) - nowFor(idleMsMax)
    return this.#isFailing ? limitOf(idleMsMax, Math.floor(leftMs)) : {}
  }

  #stop(code: SunwiseError['code'], reason: string): void {
    const message = `The batch ended before this operation was sent: ${reason}`
    this.#unsent ??= { error: new SunwiseError(code, message, { outcome: 'none' }) }
  }
}

export const isCancelled = ({ code }: SunwiseError): boolean => code === 'ABORTED' || code === 'CLOSED'

function failedAlone(error: unknown): OperationResult {
  if (!(error instanceof SunwiseError) || isCancelled(error)) throw error
  return { error }
}

/** Groups the indexes of operations into rounds, in which no write follows a read of its key. */
function roundsOf(operations: readonly StoreOperation[]): number[][] {
  const firstRead = operations.findIndex(({ op }) => op === 'get')
  if (firstRead === -1 || firstRead > operations.findLastIndex(({ op }) => op !== 'get')) {
    return [operations.map((_, index) => index)]
  }
  const rounds: number[][] = []
  const latest = new Map<string, { readonly round: number; readonly isRead: boolean }>()
  for (const [index, { op, key }] of operations.entries()) {
    const name = Buffer.from(key).toString('latin1')
    const before = latest.get(name)
    const round = before === undefined ? 0 : before.round + (before.isRead && op !== 'get' ? 1 : 0)
    latest.set(name, { round, isRead: op === 'get' })
    rounds[round] ??= []
    rounds[round].push(index)
  }
  return rounds
}
