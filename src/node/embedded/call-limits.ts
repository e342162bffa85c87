/** Applies `timeoutMs` and `signal` to the calls that the node thread runs, such as `putBucket`. */

import { type Outcome, SunwiseError } from '../../base/errors.ts'
import { addAbortListener, removeAbortListener } from '../../client/api/abort-listeners.ts'
import { checkTimeout, optionsOf } from '../../client/api/option-checks.ts'
import type { CallOptions } from '../../client/api/store.ts'
import { clearTimeout, setTimeout } from '../../os/real-time.ts'

/** The limits end only the wait. The node continues, so the outcome is then `unknown`. */
export async function withinLimits<Result>(limits: CallOptions, run: () => Promise<Result>): Promise<Result> {
  optionsOf.admin.check(limits)
  const { timeoutMs, signal } = limits
  if (timeoutMs !== undefined) checkTimeout(timeoutMs)
  const aborted = (outcome: Outcome): SunwiseError =>
    new SunwiseError('ABORTED', 'The caller aborted the call', { outcome, cause: signal?.reason })
  if (signal?.aborted) throw aborted('none')
  const { promise: interrupted, reject } = Promise.withResolvers<never>()
  const onAbort = (): void => reject(aborted('unknown'))
  const onTimeout = (): void => {
    const message = `The call did not finish within ${timeoutMs} ms, but may still take effect`
    reject(new SunwiseError('TIMEOUT', message, { outcome: 'unknown' }))
  }
  const timer = timeoutMs === undefined ? undefined : setTimeout(onTimeout, timeoutMs)
  if (signal !== undefined) addAbortListener(signal, onAbort)
  try {
    return await Promise.race([run(), interrupted])
  } finally {
    clearTimeout(timer)
    if (signal !== undefined) removeAbortListener(signal, onAbort)
  }
}
