/**
 * Parses and formats sizes (`512mb`, `1gb`), times and addresses (`127.0.0.1:7070`, `[::1]:7070`,
 * `:7070`). Durations are in `base/duration.ts`. Parsers never clamp. They return undefined for
 * invalid text, and the caller names the option.
 */

import { isIPv6 } from 'node:net'
import type { Address } from '../node/transport/peer-address.ts'

/** Units are powers of 1024, as in Redis, PostgreSQL and the JVM. */
const unitPrefixes = ['', 'k', 'm', 'g', 't']

/** Parses a size such as `1048576`, `512mb` or `1.5GiB`. Returns bytes, or undefined if the text is invalid. */
export function parseBytes(text: string): number | undefined {
  const match = /^(\d{1,16}(?:\.\d{1,9})?) ?(?:([kmgt])i?)?b?$/i.exec(text)
  if (match === null) return undefined
  const amount = Number(match[1]) * 1024 ** unitPrefixes.indexOf(match[2]?.toLowerCase() ?? '')
  const whole = Math.round(amount)
  return Number.isSafeInteger(whole) && (whole > 0 || amount === 0) ? whole : undefined
}

/**
 * Parses `host:port`, `[ipv6]:port`, `:port` or `port` (both on 127.0.0.1), or `host` (with
 * `portDefault`). Returns undefined if the text is invalid. Port 0 means any free port.
 */
export function parseAddress(text: string, portDefault: number): Address | undefined {
  const match =
    /^\[([0-9a-fA-F:.]+)\](?::(\d{1,5}))?$/.exec(text) ??
    /^([A-Za-z0-9._-]*[A-Za-z._-][A-Za-z0-9._-]*|\d+\.\d+\.\d+\.\d+)?(?::(\d{1,5}))?$/.exec(text) ??
    /^()(\d{1,5})$/.exec(text)
  if (match === null || text === '' || text === ':') return undefined
  if (text.startsWith('[') && !isIPv6(match[1]!)) return undefined
  const port = match[2] === undefined ? portDefault : Number(match[2])
  return port > 65535 ? undefined : { host: match[1] || '127.0.0.1', port }
}

/** Formats a size: `512 B`, `1.5 MiB`. */
export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB']
  let unit = 0
  let amount = bytes
  while (amount >= 1024 && unit < units.length - 1) {
    amount /= 1024
    unit++
  }
  return `${unit === 0 || amount >= 100 ? Math.round(amount) : amount.toFixed(1)} ${units[unit]}`
}

/** Formats a duration: `0.4s`, `42s`, `2m10s`, `3h05m`. */
export function formatDuration(ms: number): string {
  if (!Number.isFinite(ms)) return '-'
  if (ms < 9_950) return `${(ms / 1000).toFixed(1)}s`
  const seconds = Math.round(ms / 1000)
  if (seconds < 60) return `${seconds}s`
  const pad = (amount: number): string => String(amount).padStart(2, '0')
  if (seconds < 3600) return `${Math.floor(seconds / 60)}m${pad(seconds % 60)}s`
  return `${Math.floor(seconds / 3600)}h${pad(Math.floor((seconds % 3600) / 60))}m`
}

/** Formats an integer with thousands separators: `1,234,567`. */
export function formatCount(count: number): string {
  return Math.round(count)
    .toString()
    .replace(/\B(?=(\d{3})+$)/g, ',')
}

/** Returns a count with its noun, such as `1 key` or `1,024 keys`. */
export const counted = (count: number, noun: string): string => `${formatCount(count)} ${noun}${count === 1 ? '' : 's'}`

/** Parses a time in ISO 8601 to milliseconds since 1970. Without a zone, it would depend on the machine. */
export function parseTimeMs(text: string): number | undefined {
  const [, day] = /^(\d{4}-\d\d-\d\d)[T ]\d\d:\d\d(:\d\d(\.\d+)?)?(Z|[+-]\d\d(:?\d\d)?)$/.exec(text) ?? []
  // `Date` would take 30 February for a day in March.
  const timeMs =
    day !== undefined && new Date(day).toJSON()?.startsWith(day)
      ? Date.parse(text.replace(/[+-]\d\d$/, '$&:00'))
      : Number.NaN
  return Number.isNaN(timeMs) ? undefined : timeMs
}
