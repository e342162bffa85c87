/** Waiting with a deadline. A wait that fails says what it waited for. */

/** Default limit of a wait: much longer than the event takes on a busy machine. */
const usualLimitMs = 120_000
const ticks = 20
const pauseMsMax = 100

/**
 * Options for a client or a call whose test is not about time. On a busy machine the default time
 * limit is too short for much work, and for the first request, which makes a node load its routes.
 */
export const patient = { timeoutMs: 60_000 } as const

// Tests may replace the global timers with simulated ones.
const { setTimeout, setInterval, clearInterval } = globalThis

export type WaitOptions = {
  readonly limitMs?: number | undefined
  /** Adds details to the message of a failed wait, such as the output of a process. */
  readonly explain?: () => string
}

/** Returns what `promise` resolves to; rejects with `what` if that takes longer than the limit. */
export async function within<Result>(
  what: string,
  promise: PromiseLike<Result>,
  { limitMs = usualLimitMs, explain }: WaitOptions = {},
): Promise<Result> {
  let ticker: NodeJS.Timeout | undefined
  const late = new Promise<never>((_, reject) => {
    let left = ticks
    // Counts ticks instead of reading a clock, so that a pause of the whole machine does not count.
    ticker = setInterval(() => {
      if (--left > 0) return
      const details = explain === undefined ? '' : `\n${explain()}`
      reject(new Error(`Waited ${limitMs} ms in vain: ${what}${details}`))
    }, limitMs / ticks)
  })
  try {
    return await Promise.race([promise, late])
  } finally {
    clearInterval(ticker)
  }
}

/** Resolves when `holds` returns true; rejects with `what` if it does not within the limit. */
export async function until(
  what: string,
  holds: () => boolean | Promise<boolean>,
  options: WaitOptions = {},
): Promise<void> {
  let isOver = false
  const poll = async (): Promise<void> => {
    // Pauses grow with the time waited so far: short waits stay short, long ones cost little.
    for (let pauseMs = 0; !isOver && !(await holds()); pauseMs = Math.min(1.1 * pauseMs + 1, pauseMsMax))
      await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
  try {
    await within(what, poll(), options)
  } finally {
    isOver = true
  }
}

/** Waits until `count` returns the same number twice, `pauseMs` apart. */
export function untilSteady(what: string, count: () => number, pauseMs = 100): Promise<void> {
  let last = Number.NaN
  return until(what, async () => {
    const before = last
    last = count()
    if (last === before) return true
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
    return false
  })
}
