/** A time to live as the user types it. */
import { durationExpected, formatDurationMs, parseDurationMs } from '../../../base/duration.ts'
import { Limits } from '../../../config.ts'

/** Returns the text for a request: a duration, `none`, or nothing. */
export const ttlOf = (typed: string): string => (/^\s*(none|never)\s*$/i.test(typed) ? 'none' : typed.trim())

/** An empty field has no problem, unless it is `required`. */
export function ttlProblem(typed: string): string | undefined {
  const ttl = ttlOf(typed)
  if (typed === '' || ttl === 'none') return undefined
  const ms = parseDurationMs(ttl)
  if (ms === undefined) return `Enter ${durationExpected(ttl)}`
  return ms < 1 || ms > Limits.ttlMsMax ? `Enter a time from 1ms to ${formatDurationMs(Limits.ttlMsMax)}` : undefined
}
