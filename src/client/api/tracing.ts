/**
 * Publishes the calls of all stores on the tracing channel `sunwise:call`. See
 * docs/recipes/tracing.md.
 *
 * The events have the order of `traceSync` and `tracePromise`. Those methods are not used, because
 * they would publish the result, and the error, whose message may quote a key or a value.
 */
import { tracingChannel } from 'node:diagnostics_channel'
import { type ErrorCode, type Outcome, SunwiseError } from '../../base/errors.ts'
import { isBucketName } from '../../model/names.ts'

/**
 * A call as the tracing channel `sunwise:call` publishes it. All events of a call get the same
 * object. It never has a key, a value, credentials or the message of an error.
 */
export type CallTrace = {
  /** The name of the method, such as `get` or `putBucket`. */
  readonly operation: string
  /** Undefined for a call about the whole store, and if the name is invalid. */
  readonly bucket: string | undefined
  /** Number of operations of a batch or a transaction, or of keys of `getMany`. */
  readonly batchSize: number | undefined
  /** Where the latest request went: a server, as `http://10.0.0.1:7070`, or the `nodeId` of an embedded store. */
  node: string | undefined
  /** Number of requests so far, including retries. An update usually needs two, and a list one for each page. */
  attempts: number
  /** Undefined until the call has ended. Then `ok`, or what the failure did to the data. */
  outcome: 'ok' | Outcome | undefined
  /** Set if the call has failed, or an operation of its batch. `OTHER` is any error but a `SunwiseError`. */
  error: { readonly code: ErrorCode | 'OTHER' } | undefined
}

const channel = tracingChannel<CallTrace>('sunwise:call')

export const isTracing = (): boolean => channel.hasSubscribers

export function newTrace(operation: string, bucket?: string, operations?: unknown): CallTrace {
  return {
    operation,
    // An invalid name may be a key in the wrong place.
    bucket: typeof bucket === 'string' && isBucketName(bucket) ? bucket : undefined,
    batchSize: Array.isArray(operations) ? operations.length : undefined,
    node: undefined,
    attempts: 0,
    outcome: undefined,
    error: undefined,
  }
}

export function recordAttempts(trace: CallTrace | undefined, node: string | undefined, count = 1): void {
  if (trace === undefined) return
  trace.node = node
  trace.attempts += count
}

/** Runs a call that ends when `run` returns. */
export function traceSync<Result>(trace: CallTrace, run: () => Result): Result {
  return start(trace, () => {
    const result = run()
    trace.outcome = 'ok'
    return result
  })
}

/** Runs a call that ends when its promise settles. */
export function tracePromise<Result>(trace: CallTrace, run: (trace: CallTrace) => Promise<Result>): Promise<Result> {
  if (!isTracing()) return run(trace)
  return start(trace, async () => {
    // Even a call that throws at once must publish `end` before `asyncEnd`.
    const result = new Promise<Result>((resolve) => resolve(run(trace)))
    try {
      return await result
    } catch (error) {
      recordFailure(trace, error)
      throw error
    } finally {
      finish(trace)
    }
  })
}

/** Runs a call that ends with the loop over its `items`. */
export async function* traceLoop<Item>(trace: CallTrace, items: AsyncIterable<Item>): AsyncGenerator<Item, void> {
  start(trace, () => {})
  try {
    yield* items
  } catch (error) {
    recordFailure(trace, error)
    throw error
  } finally {
    finish(trace)
  }
}

function start<Result>(trace: CallTrace, run: () => Result): Result {
  return channel.start.runStores(trace, () => {
    try {
      return run()
    } catch (error) {
      recordFailure(trace, error)
      throw error
    } finally {
      channel.end.publish(trace)
    }
  })
}

export function recordFailure(trace: CallTrace, error: unknown): void {
  const { code, outcome } = error instanceof SunwiseError ? error : ({ code: 'OTHER', outcome: 'unknown' } as const)
  trace.error = { code }
  trace.outcome = outcome
  channel.error.publish(trace)
}

function finish(trace: CallTrace): void {
  trace.outcome ??= 'ok'
  channel.asyncStart.publish(trace)
  channel.asyncEnd.publish(trace)
}
