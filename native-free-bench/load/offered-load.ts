/**
 * The load generator for overload. Unlike `openLoop` of calls.ts, it does not limit the calls in
 * flight. It shares the cores with the servers, so a call costs it no timer and no look at the
 * clock.
 */
import { setTimeout as delay } from 'node:timers/promises'

/** Calls per second: those that started, and those that ended in each way. */
export type Rates = {
  readonly offered: number
  readonly successes: number
  /** Failures that wrote nothing. */
  readonly none: number
  /** Failures that may have written, which includes the outcome `partial`. */
  readonly unknown: number
}

export type Offer = {
  readonly perSecond: number
  /** Nothing counts in this first part, because queues that are still filling hide an overload. */
  readonly settleMs: number
  readonly measureMs: number
}

const tickMs = 2
/** A tick starts the calls of at most this time, so that a process that is behind still reads responses. */
const catchUpMsMax = 100

/**
 * Starts calls at a fixed rate, and counts those that start or end during `measureMs`. Resolves
 * when all have ended. Rejects if an error has no `outcome`, because that is a bug and not
 * overload.
 */
export async function offerLoad(
  { perSecond, settleMs, measureMs }: Offer,
  call: (index: number) => Promise<unknown>,
): Promise<Rates> {
  const counts = { offered: 0, successes: 0, none: 0, unknown: 0 }
  let bug: Error | undefined
  const onSuccess = (): void => void counts.successes++
  const onFailure = (error: Error & { outcome?: string }): void => {
    if (error.outcome === undefined) bug ??= error
    counts[error.outcome === 'none' ? 'none' : 'unknown']++
  }
  const callsIn = (ms: number): number => Math.ceil((ms * perSecond) / 1000)
  /** Returns the time that it really took. */
  const offerFor = async (durationMs: number): Promise<number> => {
    const [startMs, first] = [performance.now(), counts.offered]
    let elapsedMs = 0
    while (elapsedMs < durationMs) {
      await delay(tickMs)
      elapsedMs = performance.now() - startMs
      const due = Math.min(first + callsIn(elapsedMs), counts.offered + callsIn(catchUpMsMax))
      while (counts.offered < due) call(counts.offered++).then(onSuccess, onFailure)
    }
    return elapsedMs
  }

  await offerFor(settleMs)
  const before = { ...counts }
  const elapsedMs = await offerFor(measureMs)
  const after = { ...counts }
  while (counts.successes + counts.none + counts.unknown < counts.offered) await delay(tickMs)
  if (bug !== undefined) throw bug
  const rateOf = (name: keyof Rates): number => (1000 * (after[name] - before[name])) / elapsedMs
  return {
    offered: rateOf('offered'),
    successes: rateOf('successes'),
    none: rateOf('none'),
    unknown: rateOf('unknown'),
  }
}
