/** The rule for the time of a call that waits for its turn. */
import { Limits } from '../../../config.ts'

/**
 * Returns when a waiting call times out. An explicit `timeoutMs` counts from the call. The default
 * limit starts again whenever the call's queue advances, for up to `Limits.callWaitMsMax`. So a
 * long burst succeeds, but a store that hangs fails all its calls as soon as it fails a single one.
 */
export function deadlineOf(calledAtMs: number, timeoutMs: number | undefined, advancedAtMs: number): number {
  if (timeoutMs !== undefined) return calledAtMs + timeoutMs
  return Math.min(Math.max(calledAtMs, advancedAtMs), calledAtMs + Limits.callWaitMsMax) + Limits.timeoutMsDefault
}
