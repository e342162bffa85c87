/**
 * Implements `update` and `resolve`. The calls of one store wait in a queue for each key. An attempt
 * reads the key, calls the application's function, and writes the result. In a strong bucket the
 * write has a condition, and another attempt follows if that fails (retry-loop.ts). In an available
 * bucket the write has the context of the read. The receipt of the read tells the kind of the
 * bucket.
 *
 * In a strong bucket, one attempt serves many waiting calls. Each function gets the result of the
 * one before it, and one transaction writes all results. Otherwise a busy key would serve only one
 * call per two round trips, and the rest of its queue would time out.
 */

import type { AsyncResource } from 'node:async_hooks'
import { SunwiseError } from '../../../base/errors.ts'
import type { CallOption, OptionNameIn, WithAll } from '../../../model/request-options.ts'
import type { CallSteps } from '../back-pressure/queued-transport.ts'
import { awakeNow, limitOf } from '../back-pressure/time-limit.ts'
import { quotedKey } from '../key-bytes.ts'
import { isPromise, type MaybePromise } from '../maybe-async.ts'
import { StoredDigits } from '../numbers/stored-digits.ts'
import { entryOf, type FoundValues, type TransportWriteResponse, ValueResult, writtenOf } from '../results.ts'
import type { CallOptions, Entry, GetOptions, NextValue, ResolveOptions, StoredValue, Written } from '../store.ts'
import type { OwnKey } from '../to-bytes.ts'
import { type CallTrace, recordAttempts } from '../tracing.ts'
import { noOptions, type Page, type Transport, unchanged } from '../transport.ts'
import { type CallLimits, type CallOwner, checkLimits, RetriedCall, unfinished } from './retried-call.ts'
import { type Attempts, isConflict, RetryLoop } from './retry-loop.ts'
import { type BucketOfStore, SeparateCalls, type SeparateUse } from './separate-calls.ts'
import { contradicts } from './separate-check.ts'
import { idOfKey, KeyTurn, TurnQueues } from './turns.ts'
import {
  removal,
  replace,
  stateOf,
  type UpdateKeyState,
  type UpdateOption,
  type WriteOfKey,
  writeOfKey,
} from './update-write.ts'

/** Calls of `update` that share one write. The response to that write must fit into `storedResponseBytesMax`. */
const sharedUpdatesMax = 64
/** Once the values of a shared `update` write reach this size, further calls wait for the next write. */
const sharedUpdatesBytesMax = 256 * 1024
/**
 * The functions that share a write may take as long as the read, but at least this long, because an
 * embedded store reads its memory in microseconds.
 */
const sharingMsMin = 1

export type UpdateRequest = {
  readonly limits: CallLimits
  readonly bucket: BucketOfStore
  readonly key: OwnKey
  /** Calls the application's function with the values of the key. */
  readonly next: (values: readonly StoredValue[], digits: StoredDigits) => NextValue
  /** The context for `next`. The queue of a key runs in that of its first caller, which has another active span. */
  readonly caller: AsyncResource
  readonly needsStrongBucket: boolean
  readonly options: ResolveOptions
  readonly steps: CallSteps
  /** Gets each response, to report a degraded one. */
  readonly report: (response: Pick<Page, 'receipt'>) => void
  readonly trace: CallTrace | undefined
}

type SharedOption = CallOption<'transaction'> | OptionNameIn<'operations', 'put'>

class UpdateCall extends RetriedCall<Entry | undefined> {
  readonly request: UpdateRequest
  /** Whether this call's write may be sent in one transaction with the writes of other calls. */
  mayShareWrite: boolean

  constructor(request: UpdateRequest, owner: CallOwner) {
    super(request.limits, owner, request.key)
    const { r, w, durability, expiresAtMs } = request.options
    this.request = request
    // A transaction cannot carry these replication options. And an `expiresAtMs` in the past would
    // remove the value that the next call builds on.
    const own = { r, w, durability, expiresAtMs } satisfies WithAll<ResolveOptions, UpdateOption, SharedOption>
    this.mayShareWrite = Object.values(own).every((value) => value === undefined)
  }
}

/** What the function of a call did in one attempt. Without the other fields, it left the key unchanged. */
type Decision = {
  readonly call: UpdateCall
  readonly write?: WriteOfKey
  readonly thrown?: { readonly error: unknown }
  /** Whether the function has seen another state of the key in a separate read. Nothing is written then. */
  readonly isOutdated?: boolean
}

/** Runs the calls of `update` and `resolve` of one store. */
export class Updates {
  /** Its transactions take the same turns. */
  readonly turns = new TurnQueues()
  /** By `idOfKey`. Only keys with calls in progress have a queue. */
  readonly queues = new Map<string, UpdateQueue>()

  /** Runs one call. See `Bucket.update` and `Bucket.resolve`. @throws BAD_TIMEOUT, ABORTED */
  run(request: UpdateRequest): Promise<Entry | undefined> {
    checkLimits(request.limits)
    return this.enqueue(request).result
  }

  /** Adds a call to the queue of its key. A call that has lost its turn is passed as `returning`. */
  enqueue(request: UpdateRequest, returning?: UpdateCall): UpdateCall {
    const id = idOfKey(request.bucket.name, request.key)
    const known = this.queues.get(id)
    const queue = known ?? new UpdateQueue(this, id, request)
    const call = returning ?? new UpdateCall(request, queue.loop)
    returning?.restart(queue.loop)
    queue.loop.calls.push(call)
    if (known === undefined) {
      this.queues.set(id, queue)
      void queue.loop.run(queue)
    }
    return call
  }
}

/** The calls for one key. */
class UpdateQueue implements Attempts {
  readonly keys: readonly OwnKey[]
  readonly loop: RetryLoop<UpdateCall>
  readonly #updates: Updates
  readonly #id: string
  /** Duration of the last write. */
  #writeMs = 0

  constructor(updates: Updates, id: string, { bucket, key }: UpdateRequest) {
    this.keys = [key]
    this.loop = new RetryLoop(new KeyTurn(updates.turns, bucket.name))
    this.#updates = updates
    this.#id = id
  }

  onEnd(): void {
    this.#updates.queues.delete(this.#id)
  }

  /**
   * Makes one attempt, and returns the calls that had a conflict. All its calls were made before
   * its read, so none can get an outdated value.
   * @throws the error of the oldest call
   */
  async attempt(): Promise<readonly UpdateCall[]> {
    const calls = this.#nextCalls()
    const first = calls[0]!
    const beganMs = awakeNow()
    const shareAttempts = attemptsFromNow(first)
    let found: FoundValues
    try {
      found = await read(first, first.request.options.r)
      first.request.report(found)
      // Repeat a stale read with a quorum. If the function returns undefined, nothing is written, so no
      // condition would reveal that it saw an old value.
      if (found.receipt.linearizable === false) {
        found = await read(first, 'quorum')
        first.request.report(found)
      }
    } catch (error) {
      throw first.errorOfRequest(error)
    }
    this.loop.recordResponse(first)
    const readMs = awakeNow() - beganMs
    const isStrong = found.receipt.linearizable !== undefined
    // Only a merging bucket has neither an order nor contexts. A put there would drop concurrent changes.
    if (!isStrong && found.context === undefined) throw mergesByItself(first.request)
    if (!isStrong && first.request.needsStrongBucket) throw notStrong(first.request)
    const decisions = await this.#decide(isStrong ? calls : [first], found, Math.max(readMs, sharingMsMin))
    for (const { call } of decisions) shareAttempts(call)
    if (decisions.at(-1)?.isOutdated) return decisions.map(({ call }) => call)
    const commit = (): Promise<readonly UpdateCall[]> => this.#commit(this.#inTime(decisions, readMs), found)
    const writer = decisions.find(({ write }) => write !== undefined)?.call
    if (writer === undefined) return await commit()
    // The limit of one call must not end a write that it shares.
    const limits = decisions.length === 1 && writer.request.limits.timeoutMs !== undefined ? writer.limits : {}
    return await this.loop.inWindow(writer.request.steps, limits, operationsOf(decisions), commit)
  }

  /** Returns the oldest call, and the following ones that can share its write. */
  #nextCalls(): UpdateCall[] {
    const first = this.loop.calls.first!
    const calls = [first]
    if (!first.mayShareWrite) return calls
    for (let call = first.next; call?.mayShareWrite && calls.length < sharedUpdatesMax; call = call.next)
      calls.push(call)
    return calls
  }

  /**
   * Runs the functions of the calls in order. The first may take until it loses the turn. The
   * others are left for a later attempt after `budgetMs`, so that a slow one does not delay the
   * earlier writes.
   */
  async #decide(calls: readonly UpdateCall[], found: FoundValues, budgetMs: number): Promise<Decision[]> {
    const decisions: Decision[] = []
    const endMs = awakeNow() + budgetMs
    const stored = stateOf(found)
    let state = stored
    let bytes = 0
    const isFull = (): boolean => awakeNow() >= endMs || bytes >= sharedUpdatesBytesMax
    for (const call of calls) {
      if (call.isSettled) continue
      const { bucket, key, options, next } = call.request
      const isFirst = decisions.length === 0
      if (!isFirst && isFull()) break
      const digits = new StoredDigits()
      const separate = new SeparateCalls(bucket, digits)
      try {
        const values = state.values.map((value) => new ValueResult(key, value, digits))
        const work = this.#run(call, () => separate.run(() => next(values, digits)), isFirst, endMs)
        const value = isPromise(work) ? await work : work
        if (value === unfinished) break
        if (changesNothing(value, state)) {
          decisions.push({ call })
          continue
        }
        const reads = separateReadsOf(call, separate, found)
        // A separate read cannot see the earlier writes of this attempt, which have not been sent.
        if (reads.length > 0 && state !== stored) break
        if (reads.some((read) => contradicts(bucket, read, found))) return [...decisions, { call, isOutdated: true }]
        const seen = { key, winner: values[0], digits }
        const replaced = value === null ? removal : replace(state, seen, value!, options)
        decisions.push({ call, write: writeOfKey(key, replaced.write, state.guard, options) })
        state = replaced.state
        bytes += replaced.write.value?.length ?? 0
      } catch (error) {
        decisions.push({ call, thrown: { error } })
      } finally {
        separate.close()
      }
    }
    return decisions
  }

  /** Calls the function of a call, and waits for it. Only the oldest call may take longer than until `endMs`. */
  #run(
    call: UpdateCall,
    next: () => NextValue,
    isOldest: boolean,
    endMs: number,
  ): MaybePromise<Awaited<NextValue> | typeof unfinished> {
    const work = call.request.caller.runInAsyncScope(next)
    if (!isPromise(work)) return work
    return isOldest ? this.#waitInTurn(call, work) : call.waitFor(work, endMs)
  }

  /**
   * Waits for the function of the oldest call. If it loses the turn, its call leaves the queue, and
   * returns once the function has ended. The result is then dropped, because the key may have changed.
   */
  #waitInTurn<Value>(call: UpdateCall, work: Promise<Value>): Promise<Value | typeof unfinished> {
    const lost = Promise.withResolvers<typeof unfinished>()
    const run = this.loop.waitForFunction(call, work, () => {
      this.loop.remove(call)
      lost.resolve(unfinished)
      run.then(
        () => call.isSettled || this.#updates.enqueue(call.request, call),
        (error: unknown) => call.reject(error),
      )
    })
    return Promise.race([run, lost.promise])
  }

  /** Returns the decisions that may still be sent, and times out the calls for which it is too late. */
  #inTime(decisions: readonly Decision[], readMs: number): readonly Decision[] {
    // A write that cannot finish in time would turn a known failure into an unknown outcome.
    const neededMs = 2 * Math.min(readMs, this.#writeMs)
    for (const { call, write } of decisions) if (write !== undefined && call.leftMs <= neededMs) call.timeOut()
    // If a call has ended, its write must not be sent. The later decisions build on that write, so
    // they are dropped too.
    const ended = decisions.findIndex(({ call, write }) => call.isSettled && write !== undefined)
    return ended === -1 ? decisions : decisions.slice(0, ended)
  }

  /** Sends the writes of an attempt, and settles its calls. Returns them instead if another writer came first. */
  async #commit(decisions: readonly Decision[], found: FoundValues): Promise<readonly UpdateCall[]> {
    const writers = decisions.filter(({ write }) => write !== undefined).map(({ call }) => call)
    const beganMs = awakeNow()
    try {
      settle(decisions, found, writers.length === 0 ? [] : await send(writers, operationsOf(decisions)))
      if (decisions.length > 0) this.loop.recordProgress()
    } catch (error) {
      const isUnwritten = error instanceof SunwiseError && error.outcome === 'none'
      if (isConflict(error)) return decisions.map(({ call }) => call)
      for (const call of writers) {
        // The fault of one write, such as its size, must not fail the other calls.
        if (isUnwritten && writers.length > 1) call.mayShareWrite = false
        else call.reject(call.errorOfRequest(error))
      }
    } finally {
      this.#writeMs = awakeNow() - beganMs
    }
    return []
  }
}

const changesNothing = (next: unknown, { values }: UpdateKeyState): boolean =>
  next === undefined || (next === null && values.length === 0)

/** Returns the separate reads of its own key that the function of `call` has made. Such a call writes alone. */
function separateReadsOf(call: UpdateCall, separate: SeparateCalls, found: FoundValues): readonly SeparateUse[] {
  const { key } = call.request
  // In an available bucket, a write replaces only the versions in its context.
  const reads = found.receipt.linearizable === undefined ? [] : separate.readsAmong(key, separate.usesOf(key))
  if (reads.length === 0) return reads
  call.separateRead = { key, method: reads[0]!.call.method }
  call.mayShareWrite = false
  return reads
}

function operationsOf(decisions: readonly Decision[]): WriteOfKey[] {
  const writes: WriteOfKey[] = []
  for (const { write } of decisions) if (write !== undefined) writes.push(write)
  return writes
}

type ReadCopy = WithAll<GetOptions, UpdateOption & CallOption<'get'>, keyof CallOptions>

/** Reads the key. Also returns the context of a deleted key. */
function read({ request: { key, steps, options }, limits }: UpdateCall, r: GetOptions['r']): Promise<FoundValues> {
  const request = r === undefined && options === noOptions ? limits : ({ ...limits, r } satisfies ReadCopy)
  return steps.read(key, (transport) => Promise.resolve(transport.get(key, request, unchanged)))
}

/** Sends the writes of several calls as one request, with the longest of their time limits. */
async function send(calls: readonly UpdateCall[], writes: readonly WriteOfKey[]): Promise<readonly Written[]> {
  const first = calls[0]!
  const limits = calls.length === 1 ? first.limits : longestLimitOf(calls)
  const shareAttempts = attemptsFromNow(first)
  let results: readonly Written[]
  for (const call of calls) call.recordWrite()
  try {
    results = await first.request.steps.write(writes, (transport) => writeAll(transport, writes, limits))
  } catch (error) {
    for (const call of calls) call.recordWriteError(error)
    throw error
  } finally {
    for (const call of calls) shareAttempts(call)
  }
  for (const written of results) first.request.report(written)
  return results
}

function longestLimitOf(calls: readonly UpdateCall[]): CallOptions {
  const longest = calls.reduce((most, call) => (call.leftMs > most.leftMs ? call : most))
  return limitOf(longest.request.limits.timeoutMs, Math.max(1, Math.floor(longest.leftMs)))
}

/** Sends one write by itself, and several as a transaction. */
function writeAll(transport: Transport, writes: readonly WriteOfKey[], limits: CallOptions): Promise<Written[]> {
  if (writes.length === 1) {
    const { op, key, value, write } = writes[0]!
    return transport.write(op, key, value, Object.assign(write, limits), (response) => [writtenOf(response)])
  }
  const responseOf = (result: object): TransportWriteResponse =>
    (result as { response: TransportWriteResponse }).response
  return transport.transaction(writes, limits).then((results) => results.map((result) => writtenOf(responseOf(result))))
}

/** Returns a function that adds the further attempts of `sender` to the trace of a call that shares them. */
function attemptsFromNow(sender: UpdateCall): (call: UpdateCall) => void {
  const { trace } = sender.request
  const before = trace?.attempts ?? 0
  return (call) => {
    if (trace !== undefined && call !== sender) recordAttempts(call.request.trace, trace.node, trace.attempts - before)
  }
}

/** Gives each call the entry that the key had after its turn. `results` has one for each write. */
function settle(decisions: readonly Decision[], found: FoundValues, results: readonly Written[]): void {
  let current = found
  let index = 0
  for (const { call, write, thrown } of decisions) {
    if (write !== undefined) {
      const { etag, context, receipt, expiresAtMs, modifiedAtMs } = results[index++]!
      const { value, write: options } = write
      const values =
        value === undefined ? [] : [{ value, contentType: options.contentType!, expiresAtMs, modifiedAtMs }]
      current = { values, etag, context, receipt }
    }
    if (thrown === undefined) call.resolve(entryOf(current, call.request.key))
    else call.reject(thrown.error)
  }
}

function notStrong({ bucket, key }: UpdateRequest): SunwiseError {
  return new SunwiseError(
    'NEEDS_STRONG_BUCKET',
    `Cannot update ${quotedKey(key)}: the bucket "${bucket.name}" is available, so concurrent updates would not ` +
      `see each other. Use a strong bucket, such as store.bucket('strong'), or resolve(key, (values) => next)`,
  )
}

function mergesByItself({ bucket, key, needsStrongBucket }: UpdateRequest): SunwiseError {
  const [call, other] = needsStrongBucket ? ['update', 'a strong bucket'] : ['resolve', 'a bucket that keeps siblings']
  return new SunwiseError(
    'NEEDS_STRONG_BUCKET',
    `Cannot ${call} ${quotedKey(key)} with a function: the bucket "${bucket.name}" merges concurrent writes by ` +
      `itself. Send the change with increment or edit, or use ${other}`,
  )
}
