/** `watch` of a bucket: it opens streams of events, one after the other, and reports their differences. */
import { SunwiseError } from '../../base/errors.ts'
import { checkSignal } from '../../base/option-validator.ts'
import type { CallOption, WithAll } from '../../model/request-options.ts'
import { dateNow, performance, sleep } from '../../os/real-time.ts'
import { degradedReporterOf, optionsOf } from './option-checks.ts'
import { isLeftOut, type SeparateCall } from './read-modify-write/separate-calls.ts'
import type { KeyRange, WatchOptions } from './store.ts'
import { keyToOwnBytes, rangeToOwnBytes } from './to-bytes.ts'
import type { KeyChange, StreamEvent, Transport, WatchRequest } from './transport.ts'
import { WatchRetries, watchTimeoutMsDefault } from './watch-retries.ts'
import { WatchedKeys } from './watched-keys.ts'

type WatchCopy = WithAll<WatchRequest, CallOption<'watch'>, 'timeoutMs'>

/** @throws SunwiseError `BAD_REQUEST`, `BAD_KEY`, `BAD_TIMEOUT` */
function requestOf(options: WatchOptions): Omit<WatchCopy, 'degradedMsMax'> {
  optionsOf.watch.check(options)
  const { key, values = true, onReady, signal, timeoutMs = watchTimeoutMsDefault } = options
  checkSignal(signal)
  if (onReady !== undefined && typeof onReady !== 'function')
    throw new SunwiseError('BAD_REQUEST', `The option onReady is of type ${typeof onReady}; expected a function`)
  if (typeof timeoutMs !== 'number' || !(timeoutMs > 0))
    throw new SunwiseError('BAD_TIMEOUT', `The timeoutMs ${String(timeoutMs)} is not a positive number or Infinity`)
  return { ...rangeToOwnBytes(options), key: key === undefined ? key : keyToOwnBytes(key), values, signal }
}

const isDegraded = (event: StreamEvent): boolean => event.type !== 'reset' && event.isDegraded

/** See `Bucket.watch`. */
export async function* changesOf(
  transport: Transport,
  options: WatchOptions,
  separate?: SeparateCall,
): AsyncGenerator<KeyChange, void, undefined> {
  const request = requestOf(options)
  separate?.recordRange(
    request.key === undefined ? (request as KeyRange) : { gte: request.key, lte: request.key },
    isLeftOut,
  )
  const { signal } = options
  const reportIfDegraded = degradedReporterOf(options)
  const keys = new WatchedKeys(request.key)
  const retries = new WatchRetries(options.timeoutMs)
  let { onReady } = options
  let wasOpen = false
  while (signal?.aborted !== true) {
    // An error from the application's own code ends the watch, even if it is a retryable one.
    let isInApplication = false
    try {
      const events = transport.watch({ ...request, degradedMsMax: retries.beginStream() })
      wasOpen = true
      for await (const event of events) {
        const beganMs = performance.now()
        isInApplication = true
        reportIfDegraded({ receipt: { degraded: isDegraded(event) } })
        for (const change of keys.take(event, dateNow())) {
          if (change.found === undefined) separate?.recordPresence(change.key, change.siblings > 0, change.etag)
          else separate?.recordRead(change.key, change.found)
          yield change
          if (signal?.aborted) return
        }
        if (event.type === 'ready') {
          onReady?.()
          onReady = undefined
        }
        isInApplication = false
        retries.recordEvent(event, beganMs, performance.now())
      }
    } catch (error) {
      if (isInApplication || !(error instanceof SunwiseError)) throw error
      if (signal?.aborted || (error.code === 'CLOSED' && wasOpen)) return
      retries.recordFailure(error, performance.now())
    }
    await sleep(Math.random() * retries.pauseMsMax, signal)
  }
}
