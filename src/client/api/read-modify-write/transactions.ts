/**
 * Implements a transaction that is a function. Each run of the function is an attempt
 * (transaction-attempt.ts) of the retry loop (retry-loop.ts).
 *
 * The keys are not known in advance, so the first attempt runs without a turn. Suppose that 100
 * calls change one ticket. All of them read it, and the first to commit takes the ticket's turn.
 * The others find that turn taken, so they send nothing, and each runs once more when its turn has
 * come. Keys that a call only reads or only writes need no turn, so calls that share nothing but a
 * setting or a counter run side by side.
 */
import type { CallSteps } from '../back-pressure/queued-transport.ts'
import { StoredDigits } from '../numbers/stored-digits.ts'
import type { FoundValues } from '../results.ts'
import type { CallOptions, Transaction } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import {
  type Committed,
  isReadOnly,
  noOptions,
  type OperationOrCheck,
  StoreOperation,
  type Transport,
} from '../transport.ts'
import type { ValueSchema } from '../value-schema.ts'
import { Prefetcher } from './prefetcher.ts'
import { type CallLimits, checkLimits, RetriedCall, unfinished } from './retried-call.ts'
import { RetryLoop } from './retry-loop.ts'
import { type BucketOfStore, type SeparateCall, SeparateCalls } from './separate-calls.ts'
import { SeparateCheck } from './separate-check.ts'
import { TransactionAttempt } from './transaction-attempt.ts'
import type { TransactionKey } from './transaction-key.ts'
import type { KeyTurn } from './turns.ts'

export type TransactionCall = {
  readonly limits: CallLimits
  readonly bucket: BucketOfStore
  readonly decide: (transaction: Transaction) => unknown
  readonly options: CallOptions
  readonly schema: ValueSchema | undefined
  readonly steps: CallSteps
  readonly turn: KeyTurn
}

/** Runs one call. See `Bucket.transaction`. @throws BAD_TIMEOUT, ABORTED */
export function runTransaction(request: TransactionCall): Promise<unknown> {
  checkLimits(request.limits)
  return new TransactionRun(request).start()
}

class TransactionRun {
  readonly #request: TransactionCall
  readonly #loop: RetryLoop<RetriedCall>
  readonly #call: RetriedCall
  /** Whether the store has refused an earlier attempt. */
  #hasLost = false
  /** Defined from the second run on. */
  #prefetcher: Prefetcher | undefined
  /** The most keys that an attempt has asked for, and whether the latest attempt has raised that number. */
  #keysMax = 0
  #hasAdvanced = false
  /** Defined once a run has written a key after a separate read. */
  #check: SeparateCheck | undefined
  /** Defined if another function has started this call, for which it is a separate one. */
  readonly #outer: SeparateCall | undefined

  constructor(request: TransactionCall) {
    this.#request = request
    this.#loop = new RetryLoop(request.turn)
    this.#call = new RetriedCall(request.limits, this.#loop)
    this.#outer = SeparateCalls.around(request.bucket, 'transaction')
  }

  start(): Promise<unknown> {
    this.#loop.calls.push(this.#call)
    void this.#loop.run({
      keys: [],
      attempt: () => this.#attempt(),
      hasAdvanced: () => this.#hasAdvanced,
    })
    return this.#call.result
  }

  /** Returns the call if it needs another attempt. */
  async #attempt(): Promise<readonly RetriedCall[]> {
    const { bucket, decide, schema, options } = this.#request
    const [call, prefetcher] = [this.#call, this.#prefetcher]
    const send = (operations: readonly OperationOrCheck[]): Promise<Committed> => this.#send(operations)
    const digits = new StoredDigits()
    const separate = new SeparateCalls(bucket, digits)
    const attempt = new TransactionAttempt({ call, prefetcher, separate, digits, schema, options, send })
    try {
      if (this.#check !== undefined) await this.#check.prepare()
      if (call.isSettled) return []
      // A function that loses its turn continues like a first attempt, whose commit finds any conflict.
      const result = await this.#loop.waitForFunction(call, attempt.run(decide))
      if (result === unfinished) return []
      if (!(await this.#commit(attempt))) return this.#repeat(attempt)
      call.resolve(result)
      return []
    } catch (error) {
      if (attempt.conflict === undefined) throw error
      if (!call.isSettled) this.#claimAfter(attempt.conflict, keysOf(attempt.updated))
      return this.#repeat(attempt)
    } finally {
      separate.close()
    }
  }

  /** Commits an attempt in its turn. Returns false if it lacks the turn, or a separate read is outdated. */
  async #commit(attempt: TransactionAttempt): Promise<boolean> {
    const { bucket, turn } = this.#request
    const [updated, blind] = [keysOf(attempt.updated), keysOf(attempt.blindlyWritten)]
    if (updated.length + blind.length === 0) return true
    const reads = attempt.separateReads
    if (reads !== undefined) {
      const [used, [read]] = reads.entries().next().value!
      this.#call.separateRead = { key: used.key, method: read!.call.method }
      this.#check ??= new SeparateCheck(bucket, (key) => this.#read(key))
      this.#check.expect(reads)
    }
    if (this.#outer !== undefined) for (const key of [...updated, ...blind]) this.#outer.recordWrite(key)
    // Otherwise a stream of increments could keep a call that reads their counter from ever ending.
    turn.yieldTo(blind)
    if (turn.wait !== undefined) await this.#loop.waitForTurn()
    if (this.#call.isSettled) return false
    if (reads === undefined) return turn.claim(updated) && (await attempt.commit())
    if (!turn.claim(updated, keysOf([...reads.keys()].filter(({ isRead }) => !isRead)))) return false
    const guards = await this.#check!.guardsOf(reads)
    return guards !== undefined && (await attempt.commit(guards))
  }

  async #read(key: OwnKey): Promise<FoundValues> {
    const [result] = await this.#send([new StoreOperation('get', key, undefined, noOptions)])
    return (result as { response: FoundValues }).response
  }

  #repeat({ requested }: TransactionAttempt): readonly RetriedCall[] {
    this.#hasAdvanced = requested.length > this.#keysMax
    this.#keysMax = Math.max(this.#keysMax, requested.length)
    this.#prefetcher ??= new Prefetcher()
    this.#prefetcher.expect(requested, this.#hasAdvanced)
    return [this.#call]
  }

  /**
   * Claims the keys for the next attempt. Suppose the function has read a setting and a ticket, and
   * the setting has changed. After the first such conflict, the call claims the setting only on a
   * guess, so that all calls which only read it can run again side by side. After a second
   * conflict, it claims the changed key in any case.
   */
  #claimAfter(conflict: OwnKey, updated: readonly OwnKey[]): void {
    const { turn } = this.#request
    if (this.#hasLost) turn.claim([conflict, ...updated])
    else {
      turn.claim(updated)
      turn.claimOnGuess(conflict)
    }
    this.#hasLost = true
  }

  async #send(operations: readonly OperationOrCheck[]): Promise<Committed> {
    const { steps } = this.#request
    const call = this.#call
    let hasWritten = false
    call.countRequest(1)
    try {
      const committed = await this.#loop.inWindow(steps, call.limits, operations, () => {
        // The result of a call that has ended is its error.
        if (call.isSettled) return call.result as Promise<never>
        const send = (transport: Transport): Promise<Committed> => transport.transaction(operations, call.limits)
        if (isReadOnly(operations)) return steps.read(operations, send)
        hasWritten = true
        call.recordWrite()
        return steps.write(operations, send)
      })
      this.#loop.recordResponse(call)
      this.#outer?.recordReads(operations, committed)
      return committed
    } catch (error) {
      if (hasWritten) call.recordWriteError(error)
      throw call.errorOfRequest(error)
    } finally {
      call.countRequest(-1)
    }
  }
}

const keysOf = (used: readonly TransactionKey[]): OwnKey[] => used.map(({ key }) => key)
