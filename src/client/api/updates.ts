/**
 * Implements `update` and `merge`. The calls of one store wait in a queue for each key. An attempt
 * reads the key, calls the application's function, and writes the result. In a strong bucket the
 * write has a condition, and another attempt follows if that fails. In an available bucket the
 * write has the context of the read. The receipt of the read tells the kind of the bucket.
 *
 * In a strong bucket, one attempt serves many waiting calls. Each function gets the result of the
 * one before it, and one transaction writes all results. Otherwise a busy key would serve only one
 * call per two round trips, and the rest of its queue would time out.
 *
 * A call is never attempted again after a write that may have applied.
 */

import { backoffDelay } from '../../base/backoff.ts'
import { SunwiseError } from '../../base/errors.ts'
import { clearTimeout, setTimeout, sleep } from '../../os/real-time.ts'
import { limitOf, nowFor } from './back-pressure/time-limit.ts'
import { quotedKey } from './key-bytes.ts'
import { isPromise } from './maybe-async.ts'
import { checkTimeout } from './option-checks.ts'
import { type KeyQueue, PendingUpdate, type UpdateRequest } from './pending-update.ts'
import { entryOf, type FoundValues, ValueResult } from './results.ts'
import type { Entry, Written } from './store.ts'
import { recordAttempts } from './tracing.ts'
import { type Replacement, replace, stateOf } from './update-write.ts'

/** Calls of `update` that share one write. The response to that write must fit into `storedResponseBytesMax`. */
const sharedUpdatesMax = 64
/** Once the values of a shared `update` write reach this size, further calls wait for the next write. */
const sharedUpdatesBytesMax = 256 * 1024

/** The pause after a conflict is at most a multiple of the attempt's duration, within these bounds. */
const pauseFactor = { first: 1, max: 32 } as const

/** Durations leave out the time in which the application has blocked its thread. */
const awakeNow = (): number => nowFor(undefined)

/** What the function of a call did in one attempt. With neither field, it left the key unchanged. */
type Decision = {
  readonly call: PendingUpdate
  readonly write?: Replacement
  readonly thrown?: { readonly error: unknown }
}

/** Runs the updates and merges of one store. */
export class Updates {
  /** The queues by bucket and key. Only keys with calls in progress have one. */
  readonly #queues = new Map<string, UpdateQueue>()

  /** Runs one call. See `Bucket.update` and `Bucket.merge`. @throws BAD_TIMEOUT, ABORTED */
  run(request: UpdateRequest): Promise<Entry | undefined> {
    const { bucket, key, options, timeoutMs } = request
    if (timeoutMs !== undefined) checkTimeout(timeoutMs)
    if (options.signal?.aborted === true) {
      throw new SunwiseError('ABORTED', 'The caller aborted the call', {
        outcome: 'none',
        cause: options.signal.reason,
      })
    }
    const name = `${bucket.name}/${Buffer.from(key).toString('latin1')}`
    const known = this.#queues.get(name)
    const queue = known ?? new UpdateQueue()
    const result = queue.add(request)
    if (known === undefined) {
      this.#queues.set(name, queue)
      void queue.drain(() => this.#queues.delete(name))
    }
    return result
  }
}

/** The calls for one key. */
class UpdateQueue implements KeyQueue {
  #advancedAtMs = 0
  #isDeferred = false
  /** The calls that have not settled, oldest first. */
  readonly #calls = new Set<PendingUpdate>()
  /** Duration of the last write. */
  #writeMs = 0

  get advancedAtMs(): number {
    return this.#isDeferred ? awakeNow() : this.#advancedAtMs
  }

  add(request: UpdateRequest): Promise<Entry | undefined> {
    const call = new PendingUpdate(request, this)
    this.#calls.add(call)
    return call.result
  }

  remove(call: PendingUpdate): void {
    this.#calls.delete(call)
  }

  /** Makes attempts until no call is left, and then calls `onEmpty` at once. Never rejects. */
  async drain(onEmpty: () => void): Promise<void> {
    while (this.#calls.size > 0) {
      const calls = this.#nextCalls()
      await this.#attempt(calls).catch((error: unknown) => calls[0]!.reject(error))
    }
    onEmpty()
  }

  /** Returns the oldest call, and the following ones that can share its write. */
  #nextCalls(): PendingUpdate[] {
    const calls = [...this.#calls.values().take(sharedUpdatesMax)]
    const end = calls.findIndex((call) => !call.mayShareWrite)
    return end === -1 ? calls : calls.slice(0, Math.max(1, end))
  }

  /**
   * Makes one attempt. All `calls` were made before its read, so none can get an outdated value.
   * @throws the error of the first call
   */
  async #attempt(calls: readonly PendingUpdate[]): Promise<void> {
    const first = calls[0]!
    const beganMs = awakeNow()
    const shareAttempts = attemptsFromNow(first)
    const found = await read(first)
    const readMs = awakeNow() - beganMs
    const isStrong = found.receipt.linearizable !== undefined
    // Only a merging bucket has neither an order nor contexts. A put there would drop concurrent changes.
    if (!isStrong && found.context === undefined) throw mergesByItself(first.request)
    if (!isStrong && first.request.needsStrongBucket) throw notStrong(first.request)
    const decisions = await decide(isStrong ? calls : [first], found, readMs)
    for (const { call } of decisions) shareAttempts(call)
    const isWritten = await this.#inWindow(decisions, () => {
      // A write that cannot finish in time would turn a known failure into an unknown outcome.
      const neededMs = 2 * Math.min(readMs, this.#writeMs)
      for (const { call, write } of decisions) if (write !== undefined && call.leftMs <= neededMs) call.timeOut()
      // If a call has ended, its write must not be sent. The later decisions build on that write,
      // so they are dropped too.
      const ended = decisions.findIndex(({ call, write }) => call.isSettled && write !== undefined)
      return this.#commit(ended === -1 ? decisions : decisions.slice(0, ended), found)
    })
    if (!isWritten) await pause(first, awakeNow() - beganMs)
  }

  /** Runs `commit` when the window of writes allows it. That wait does not count towards a default limit. */
  #inWindow(decisions: readonly Decision[], commit: () => Promise<boolean>): Promise<boolean> {
    const writer = decisions.find(({ write }) => write !== undefined)?.call
    const bytes = decisions.reduce((sum, { write }) => sum + (write?.value?.length ?? 0), 0)
    // The limit of one call must not end a write that it shares.
    const limits = decisions.length === 1 && writer?.request.timeoutMs !== undefined ? writer.limits : {}
    const deferred = writer?.request.bucket.deferWrite(limits, bytes, () => {
      this.#isDeferred = false
      this.#advancedAtMs = awakeNow()
      return commit()
    })
    if (deferred === undefined) return commit()
    this.#isDeferred = true
    return deferred.finally(() => {
      this.#isDeferred = false
    })
  }

  /** Sends the writes of an attempt, and settles its calls. Returns false if another writer came first. */
  async #commit(decisions: readonly Decision[], found: FoundValues): Promise<boolean> {
    const writers = decisions.filter(({ write }) => write !== undefined).map(({ call }) => call)
    const writes = decisions.flatMap(({ write }) => write ?? [])
    const beganMs = awakeNow()
    try {
      settle(decisions, found, writers.length === 0 ? [] : await send(writers, writes))
      if (decisions.length > 0) this.#advancedAtMs = awakeNow()
    } catch (error) {
      const isUnwritten = error instanceof SunwiseError && error.outcome === 'none'
      if (isUnwritten && error.code === 'PRECONDITION_FAILED') {
        for (const { call } of decisions) call.conflicts++
        return false
      }
      for (const call of writers) {
        // The fault of one write, such as its size, must not fail the other calls.
        if (isUnwritten && writers.length > 1) call.mayShareWrite = false
        else call.reject(error)
      }
    } finally {
      this.#writeMs = awakeNow() - beganMs
    }
    return true
  }
}

async function read(call: PendingUpdate): Promise<FoundValues> {
  const { bucket, key, options } = call.request
  const found = await bucket.find(key, { ...call.limits, ...(options.r === undefined ? {} : { r: options.r }) })
  // Repeat a stale read with a quorum. If the function returns undefined, nothing is written, so no
  // condition would reveal that it saw an old value.
  return found.receipt.linearizable === false ? await bucket.find(key, { ...call.limits, r: 'quorum' }) : found
}

/**
 * Runs the functions of the calls in order. The first may take until its call ends. The others are
 * left for a later attempt after `budgetMs`, so that a slow one does not delay the earlier writes.
 */
async function decide(calls: readonly PendingUpdate[], found: FoundValues, budgetMs: number): Promise<Decision[]> {
  const decisions: Decision[] = []
  const endMs = awakeNow() + budgetMs
  let state = stateOf(found)
  let bytes = 0
  for (const call of calls) {
    if (call.isSettled) continue
    const { key, next, options } = call.request
    const isFirst = decisions.length === 0
    if (!isFirst && (awakeNow() >= endMs || bytes >= sharedUpdatesBytesMax)) break
    try {
      const values = state.values.map((value) => new ValueResult(key, value))
      const work = next(values)
      const value = isPromise(work) ? await waitFor(work, call, isFirst ? undefined : endMs) : work
      if (value === unfinished) break
      if (value === undefined || (value === null && state.values.length === 0)) {
        decisions.push({ call })
        continue
      }
      const replaced = replace(state, values[0], value, options)
      decisions.push({ call, write: replaced.write })
      state = replaced.state
      bytes += replaced.write.value?.length ?? 0
    } catch (error) {
      decisions.push({ call, thrown: { error } })
    }
  }
  return decisions
}

/** Sends the writes of several calls as one request, with the longest of their time limits. */
async function send(calls: readonly PendingUpdate[], writes: readonly Replacement[]): Promise<readonly Written[]> {
  const { request, limits } = calls[0]!
  const longest = calls.reduce((most, call) => (call.leftMs > most.leftMs ? call : most))
  const shared = limitOf(longest.request.timeoutMs, Math.max(1, Math.floor(longest.leftMs)))
  const shareAttempts = attemptsFromNow(calls[0]!)
  for (const call of calls) call.isWriting = true
  try {
    return await request.bucket.write(request.key, writes, calls.length === 1 ? limits : shared)
  } finally {
    for (const call of calls) {
      call.isWriting = false
      shareAttempts(call)
    }
  }
}

/** Returns a function that adds the further attempts of `sender` to the trace of a call that shares them. */
function attemptsFromNow(sender: PendingUpdate): (call: PendingUpdate) => void {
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
      const { value, options } = write
      const values =
        value === undefined ? [] : [{ value, contentType: options.contentType!, expiresAtMs, modifiedAtMs }]
      current = { values, etag, context, receipt }
    }
    if (thrown === undefined) call.resolve(entryOf(current, call.request.key))
    else call.reject(thrown.error)
  }
}

/** Waits after a conflict. More conflicts mean more writers, so it waits longer, but leaves time to try again. */
function pause({ conflicts, leftMs }: PendingUpdate, attemptMs: number): Promise<void> {
  const spareMs = Math.max(0, leftMs - 2 * attemptMs)
  const pauseMsMax = Math.min(attemptMs * backoffDelay(pauseFactor, conflicts), spareMs / 4)
  return sleep(Math.random() * pauseMsMax)
}

function notStrong({ bucket, key }: UpdateRequest): SunwiseError {
  return new SunwiseError(
    'NEEDS_STRONG_BUCKET',
    `Cannot update ${quotedKey(key)}: the bucket "${bucket.name}" is available, so concurrent updates would not ` +
      `see each other. Use a strong bucket, such as store.bucket('strong'), or merge(key, (values) => next)`,
  )
}

function mergesByItself({ bucket, key, needsStrongBucket }: UpdateRequest): SunwiseError {
  const [call, other] = needsStrongBucket ? ['update', 'a strong bucket'] : ['merge', 'a bucket that keeps siblings']
  return new SunwiseError(
    'NEEDS_STRONG_BUCKET',
    `Cannot ${call} ${quotedKey(key)} with a function: the bucket "${bucket.name}" merges concurrent writes by ` +
      `itself. Send the change with increment or edit, or use ${other}`,
  )
}

const unfinished = Symbol('unfinished')

/** Waits for `work` until the call ends, and at most until `endMs` if that is given. */
async function waitFor<Result>(
  work: Promise<Result>,
  call: PendingUpdate,
  endMs: number | undefined,
): Promise<Result | typeof unfinished> {
  const { promise, resolve } = Promise.withResolvers<typeof unfinished>()
  const stop = (): void => resolve(unfinished)
  const timer = endMs === undefined ? undefined : setTimeout(stop, Math.max(0, endMs - awakeNow()))
  call.result.then(stop, stop)
  try {
    return await Promise.race([work, promise])
  } finally {
    clearTimeout(timer)
  }
}
