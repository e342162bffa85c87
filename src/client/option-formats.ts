/** Writes the options of a request into a query, or into a JSON operation. */

import { roundMs } from '../base/duration.ts'
import { type CallName, type OptionName, optionsIn, type RequestOption } from '../model/request-options.ts'
import { noOptions } from './api/transport.ts'

type Given = { readonly [Name in OptionName]?: unknown }
/** Returns the text of a value, or undefined to leave the parameter out. */
type Format = (value: unknown) => string | undefined

/** Formats a time to live. Passes on anything that is not a number, for the server to refuse. */
function ttlOf(ttlMs: unknown): unknown {
  if (typeof ttlMs !== 'number') return ttlMs
  return ttlMs === Number.POSITIVE_INFINITY ? 'none' : `${roundMs(ttlMs)}ms`
}

const escaped: Format = (value) => encodeURIComponent(String(value))

/** The types that need more than an escape. */
const formats: Partial<Record<RequestOption['type'], Format>> = {
  flag: (value) => (value ? '1' : undefined),
  boolean: (value) => (value ? '1' : '0'),
  ttl: (value) => escaped(ttlOf(value)),
  // With percent-encoding, the longest prefix and its cursor would exceed a proxy's 8 KiB.
  key: (value) => Buffer.from(value as Uint8Array).toString('base64url'),
  escapedKey: (value) =>
    Buffer.from(value as Uint8Array)
      .toString('hex')
      .replace(/../g, '%$&'),
}

/** The other options come from the attempt, the number of the write, and the operand. */
const isFromRequest = ({ name, type }: RequestOption): boolean =>
  name !== 'timeoutMs' && type !== 'identity' && type !== 'counter'

const parametersByRoute = Map.groupBy(
  optionsIn('routes')
    .filter(isFromRequest)
    .flatMap(({ name, http, type, routes }) => {
      const start = `&${http}${type === 'key' ? '64' : ''}=`
      return routes!.map((route) => ({ route, name, start, format: formats[type] ?? escaped }))
    }),
  ({ route }) => route,
)
const fields = optionsIn('operations').filter(isFromRequest)

/** Appends the options of a request to the query `first`. */
export function queryOf(route: CallName, request: Given, first = 'receipt=1'): string {
  if (request === noOptions) return first
  let query = first
  for (const { name, start, format } of parametersByRoute.get(route)!) {
    const value = request[name]
    const text = value === undefined ? undefined : format(value)
    if (text !== undefined) query += start + text
  }
  return query
}

/** Adds the options of an operation to its JSON form, and returns that. */
export function withOptions(row: Record<string, unknown>, request: Given): object {
  if (request === noOptions) return row
  for (const { name, http, type } of fields) {
    const value = request[name]
    if (value !== undefined) row[http] = type === 'ttl' ? ttlOf(value) : value
  }
  return row
}
