/**
 * Parses and formats durations as people write them in command lines, URLs, JSON and configuration:
 * `250ms`, `1.5h`, `1h30m`, `2 hours`. The unit is required, because `5` means seconds to one reader and
 * milliseconds to the next. `1M` is refused, because it means a month to many. Months and years have
 * no fixed length. In code a duration is a number whose name ends in `Ms`.
 */

/** Sorted from the largest unit to the smallest. */
const unitMs = { d: 86_400_000, h: 3_600_000, m: 60_000, s: 1000, ms: 1 } as const
const units = Object.keys(unitMs) as (keyof typeof unitMs)[]

const amount = '(\\d{1,16}(?:\\.\\d{1,20})?) ?'
/** The spellings of each unit, from the largest to the smallest. */
const spellings = [
  ['w|wks?|weeks?', 7 * unitMs.d],
  ['d|days?', unitMs.d],
  ['h|hrs?|hours?', unitMs.h],
  ['m|mins?|minutes?', unitMs.m],
  ['s|secs?|seconds?', unitMs.s],
  ['ms|msecs?|milliseconds?', 1],
] as const
/** Has one group for the amount of each unit. */
const durationPattern = RegExp(
  `^${spellings.map(([names]) => `(?:${amount}(?:${names})(?: (?=\\d))?)?`).join('')}$`,
  'i',
)
const capitalM = /\d ?M(?![a-zA-Z])/

/**
 * Returns the duration in milliseconds, rounded to an integer. Returns undefined if `text` is not a
 * duration. The caller checks the range.
 */
export function parseDurationMs(text: string): number | undefined {
  const match = text === '' || capitalM.test(text) ? null : durationPattern.exec(text)
  if (match === null) return undefined
  const exact = spellings.reduce((sum, [, ms], at) => sum + Number(match[at + 1] ?? 0) * ms, 0)
  const roundMs = Math.round(exact)
  // A positive duration must not round to zero, which often has a special meaning.
  return Number.isSafeInteger(roundMs) && (roundMs > 0 || exact === 0) ? roundMs : undefined
}

/** Decodes the spaces of a duration in a query, such as `2+hours`. */
export const withSpaces = (text: string): string => text.replace(/\+|%20/g, ' ')

/**
 * Parses the `timeout` of an HTTP request. Programs often send plain milliseconds, and a mistake
 * only ends the request early. So a bare number is allowed here, unlike in a time to live.
 */
export function parseTimeoutMs(text: string): number | undefined {
  // The client sends whole milliseconds with every request, so this form avoids the general parser.
  return /^\d{1,15}(?:ms)?$/.test(text) ? Number.parseInt(text, 10) : parseDurationMs(withSpaces(text))
}

/** Formats whole milliseconds in the largest unit that needs no fraction: 5400000 is `90m`. */
export function formatDurationMs(durationMs: number): string {
  const unit = durationMs === 0 ? 's' : (units.find((each) => durationMs % unitMs[each] === 0) ?? 'ms')
  return `${durationMs / unitMs[unit]}${unit}`
}

/** Parses a duration that may be `off`, which is 0. A duration of zero is refused, because it reads as "at once". */
export function parseDurationOrOff(text: string): number | undefined {
  return text === 'off' ? 0 : parseDurationMs(text) || undefined
}

export function formatDurationOrOff(durationMs: number): string {
  return durationMs === 0 ? 'off' : formatDurationMs(durationMs)
}

/** Says what was expected instead of an invalid duration. A bare number gets both of its usual readings. */
export function durationExpected(text: string, range = ''): string {
  const start = `a duration with a unit${range}, such as`
  if (/^\d{1,16}(\.\d{1,20})?$/.test(text) && Number(text) > 0)
    return `${start} ${text}s for seconds or ${text}ms for milliseconds`
  if (capitalM.test(text)) return `${start} 1m for a minute or 30d for a month, because M may mean either`
  return `${start} 30s or 1h30m. The units are ms, s, m, h, d and w`
}

/** Whether a number is a time in milliseconds since 1970. Fewer digits would be seconds. */
export function isExpiryMs(atMs: number): boolean {
  return Number.isInteger(atMs) && atMs >= 1e11 && atMs < 1e13
}

/**
 * Rounds a duration to whole milliseconds, as protocols need it, but never to zero. Applications
 * compute durations such as `deadline - performance.now()`, which have fractions. Returns anything
 * that is not a positive number unchanged, for the caller to refuse.
 */
export function roundMs(durationMs: number): number {
  return typeof durationMs === 'number' && durationMs > 0 ? Math.max(1, Math.round(durationMs)) : durationMs
}
