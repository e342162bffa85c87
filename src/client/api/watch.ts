/** `watch` of a bucket: it opens streams of events, one after the other, and reports their differences. */
import { backoffDelay } from '../../base/backoff.ts'
import { SunwiseError } from '../../base/errors.ts'
import { checkSignal } from '../../base/option-validator.ts'
import { dateNow, performance, sleep } from '../../os/real-time.ts'
import { degradedReporterOf, optionsOf } from './option-checks.ts'
import type { WatchOptions } from './store.ts'
import { keyToOwnBytes } from './to-bytes.ts'
import type { KeyChange, Transport, WatchRequest } from './transport.ts'
import { WatchedKeys } from './watched-keys.ts'

/** Long enough for the restart of a single server. */
const timeoutMsDefault = 30_000
/** Bounds of the random pause before the next stream. It doubles each time. */
const pauseMs = { first: 100, max: 2000 } as const
/** Bounds of the time at a node without a quorum. It doubles, because all nodes may lack one. */
const degradedMs = { first: 500, max: 30_000 } as const

/** @throws SunwiseError `BAD_REQUEST`, `BAD_KEY`, `BAD_TIMEOUT` */
function requestOf(options: WatchOptions): Omit<WatchRequest, 'degradedMsMax'> {
  optionsOf.watch.check(options)
  const { key, prefix, values = true, onReady, signal, timeoutMs = timeoutMsDefault } = options
  checkSignal(signal)
  if (key !== undefined && prefix !== undefined)
    throw new SunwiseError('BAD_REQUEST', 'Cannot watch: give either a key or a prefix')
  if (onReady !== undefined && typeof onReady !== 'function')
    throw new SunwiseError('BAD_REQUEST', `The option onReady is of type ${typeof onReady}; expected a function`)
  if (typeof timeoutMs !== 'number' || !(timeoutMs > 0))
    throw new SunwiseError('BAD_TIMEOUT', `The timeoutMs ${String(timeoutMs)} is not a positive number or Infinity`)
  return { key: keyToOwnBytes(key ?? prefix ?? ''), isPrefix: key === undefined, values, signal }
}

/** See `Bucket.watch`. */
export async function* changesOf(
  transport: Transport,
  options: WatchOptions,
): AsyncGenerator<KeyChange, void, undefined> {
  const request = requestOf(options)
  const { signal, timeoutMs = timeoutMsDefault } = options
  const reportIfDegraded = degradedReporterOf(options)
  const keys = new WatchedKeys(request.isPrefix ? undefined : request.key)
  let { onReady } = options
  let wasOpen = false
  let hasStarted = false
  /** Streams that failed since the last complete list. */
  let failures = 0
  /** Streams that began since the last list with a quorum. */
  let streams = 0
  let lostAtMs = 0
  while (signal?.aborted !== true) {
    let isInApplication = false
    /** The time of the latest event of a list that is not complete. */
    let listedAtMs: number | undefined
    try {
      const degradedMsMax = backoffDelay(degradedMs, streams++)
      const events = transport.watch({ ...request, degradedMsMax })
      wasOpen = true
      for await (const event of events) {
        const beganMs = performance.now()
        const degraded = event.type !== 'reset' && event.isDegraded
        hasStarted ||= event.type !== 'reset'
        isInApplication = true
        reportIfDegraded({ receipt: { degraded } })
        for (const change of keys.take(event, dateNow())) {
          yield change
          if (signal?.aborted) return
        }
        if (event.type === 'ready') {
          failures = 0
          if (!degraded) streams = 0
          listedAtMs = undefined
          onReady?.()
          onReady = undefined
        } else if (event.type === 'reset' || listedAtMs !== undefined) listedAtMs = performance.now()
        isInApplication = false
        lostAtMs += performance.now() - beganMs
      }
    } catch (error) {
      if (isInApplication || !(error instanceof SunwiseError)) throw error
      if (signal?.aborted || (error.code === 'CLOSED' && wasOpen)) return
      if (failures++ === 0) lostAtMs = listedAtMs ?? performance.now()
      const mayWait = error.retryable && (hasStarted || options.timeoutMs !== undefined)
      if (!mayWait || performance.now() - lostAtMs >= timeoutMs) throw error
    }
    await sleep(Math.random() * Math.min(backoffDelay(pauseMs, failures), timeoutMs), signal)
  }
}
