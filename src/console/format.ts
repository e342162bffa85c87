/** Formats figures for people. */

/** Keeps about three digits: 0.25, 7.5, 12, 340. */
function rounded(value: number): number {
  if (value < 1) return Number(value.toFixed(2))
  return Number(value.toFixed(value < 100 ? 1 : 0))
}

function scaled(value: number, base: number, units: readonly string[]): string {
  let index = 0
  for (; value >= base && index < units.length - 1; index++) value /= base
  return `${rounded(value)}${units[index]}`
}

/** 12,345 */
export const formatCount = (count: number): string => Math.round(count).toLocaleString('en-US')

/** 12.3k */
export const formatCompact = (count: number): string => scaled(count, 1000, ['', 'k', 'M', 'B'])

export const formatBytes = (bytes: number): string => scaled(bytes, 1024, [' B', ' KiB', ' MiB', ' GiB', ' TiB'])

export const formatLatency = (ms: number): string => scaled(ms, 1000, [' ms', ' s'])

/** 45 s, 3 min, 2 h 5 min, 4 days */
export function formatDuration(ms: number): string {
  const seconds = Math.max(0, Math.round(ms / 1000))
  const minutes = Math.floor(seconds / 60)
  const hours = Math.floor(minutes / 60)
  if (minutes === 0) return `${seconds} s`
  if (hours === 0) return `${minutes} min`
  if (hours >= 48) return `${Math.floor(hours / 24)} days`
  return minutes % 60 === 0 ? `${hours} h` : `${hours} h ${minutes % 60} min`
}

/** 14:03:59. All times are in UTC, as in the log and in the summary of the status. */
export const formatTime = (atMs: number): string => new Date(atMs).toISOString().slice(11, 19)

/** 2026-03-01 14:03:59 UTC */
export const formatDateTime = (atMs: number): string =>
  new Date(atMs)
    .toISOString()
    .replace('T', ' ')
    .replace(/\.\d+Z/, ' UTC')

/** 1 key, 2 keys */
export const plural = (count: number, noun: string): string => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`

/** Ends a message of the API with a full stop. */
export const sentence = (text: string): string => (/[.!?]$/.test(text) ? text : `${text}.`)

/** Starts a clause of the status with a capital, unless its first word is the name of a node. */
export function capitalized(clause: string, nodes: readonly { readonly name: string }[]): string {
  const isName = nodes.some(({ name }) => name === clause.split(/[ ,]/, 1)[0])
  return isName ? clause : clause.charAt(0).toUpperCase() + clause.slice(1)
}
