/**
 * Parses query strings. Unknown, repeated and inapplicable parameters are refused and never
 * ignored. Values out of range are refused and never clamped. Only keys and prefixes are
 * percent-decoded, because no other value needs it.
 *
 * A `+` in them is refused. HTML forms use it for a space, but in keys it is a plus, and a
 * wrong guess would list other keys.
 */

import { incrementDescriptions } from '../../api/write-kinds.ts'
import { durationExpected, formatDurationMs, parseDurationMs, parseTimeoutMs } from '../../base/duration.ts'
import { type ErrorCode, SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import { type Durability, Limits } from '../../config.ts'
import type { QuorumLevel } from '../../replication/requests.ts'
import type { IncrementFields } from '../../versions/counter.ts'
import { decodeBase64Url } from './base64.ts'
import { base64url, duration, quorum, type Schema, ttl, writeId } from './schemas.ts'
import { decodePercent } from './target.ts'

/** The parameters whose values are keys, or parts of keys. */
type KeyName = 'prefix' | 'gt' | 'gte' | 'lt' | 'lte'

/** Every query parameter of the API. */
export type QueryName =
  | 'increment'
  | 'min'
  | 'max'
  | 'r'
  | 'w'
  | 'ttl'
  | 'expiresAtMs'
  | 'timeout'
  | 'siblings'
  | 'key64'
  | 'sloppy'
  | 'receipt'
  | 'durability'
  | KeyName
  | `${KeyName}64`
  | 'reverse'
  | 'limit'
  | 'cursor'
  | 'values'
  | 'wholeTransactions'
  | 'since'
  | 'writeId'
  | 'sequence'
  | 'openFrom'
  | 'issuedAtMs'
  | 'repeat'

/** The parameters of one request. Missing ones are undefined, or false for flags. */
export type Query = {
  r: QuorumLevel | undefined
  w: QuorumLevel | undefined
  /** Infinity for `ttl=none`: the value never expires, even if the bucket has a default. */
  ttlMs: number | undefined
  expiresAtMs: number | undefined
  timeoutMs: number | undefined
  siblings: 'winner' | 'all' | undefined
  key64: boolean
  sloppy: boolean | undefined
  receipt: boolean
  durability: Durability | undefined
  prefix: Uint8Array | undefined
  gt: Uint8Array | undefined
  gte: Uint8Array | undefined
  lt: Uint8Array | undefined
  lte: Uint8Array | undefined
  reverse: boolean
  limit: number | undefined
  cursor: Uint8Array | undefined
  values: boolean | undefined
  wholeTransactions: boolean
  sinceMs: number | undefined
  writeId: number | undefined
  sequence: number | undefined
  openFrom: number | undefined
  issuedAtMs: number | undefined
  isRepeat: boolean
  /** The parameters `increment`, `min` and `max`, not yet checked. */
  by: string | undefined
  min: string | undefined
  max: string | undefined
}

function emptyQuery(): Query {
  return {
    r: undefined,
    w: undefined,
    ttlMs: undefined,
    expiresAtMs: undefined,
    timeoutMs: undefined,
    siblings: undefined,
    key64: false,
    sloppy: undefined,
    receipt: false,
    durability: undefined,
    prefix: undefined,
    gt: undefined,
    gte: undefined,
    lt: undefined,
    lte: undefined,
    reverse: false,
    limit: undefined,
    cursor: undefined,
    values: undefined,
    wholeTransactions: false,
    sinceMs: undefined,
    writeId: undefined,
    sequence: undefined,
    openFrom: undefined,
    issuedAtMs: undefined,
    isRepeat: false,
    by: undefined,
    min: undefined,
    max: undefined,
  }
}

/** The query of a request without parameters. */
export const noQuery: Readonly<Query> = Object.freeze(emptyQuery())

function refuse(code: ErrorCode, name: string, text: string, expected: string): never {
  throw new SunwiseError(code, `The parameter ${name}=${quote(text)} is not ${expected}`)
}

/**
 * Parses a quorum level. The caller has to check that a number is at most the bucket's n.
 * @throws SunwiseError `BAD_QUORUM`
 */
export function parseQuorum(name: string, text: string): QuorumLevel {
  if (text === 'one' || text === 'quorum' || text === 'all') return text
  const level = naturalOf(text)
  return level !== undefined && level >= 1 ? level : refuse('BAD_QUORUM', name, text, 'one, quorum, all or 1 to n')
}

/** Parses up to nine decimal digits. Returns undefined for other text. */
function naturalOf(text: string): number | undefined {
  if (text.length === 0 || text.length > 9) return undefined
  let value = 0
  for (let index = 0; index < text.length; index++) {
    const digit = text.charCodeAt(index) - 48
    if (digit < 0 || digit > 9) return undefined
    value = value * 10 + digit
  }
  return value
}

/**
 * Returns a positive duration in milliseconds. A duration above `maxMs` is refused, not clamped: a
 * client that requests 200 years must not get 100 (CASSANDRA-14092).
 */
function durationMsOf(
  code: ErrorCode,
  name: string,
  text: string,
  maxMs: number,
  durationMs: number | undefined,
): number {
  if (durationMs !== undefined && durationMs > 0 && durationMs <= maxMs) return durationMs
  return refuse(code, name, text, durationExpected(text, ` up to ${formatDurationMs(maxMs)}`))
}

/**
 * Returns a time to live from the query or from JSON in milliseconds. Infinity for `none`.
 * @throws SunwiseError `BAD_TTL`
 */
export function parseTtlMs(text: string): number {
  return text === 'none'
    ? Number.POSITIVE_INFINITY
    : durationMsOf('BAD_TTL', 'ttl', text, Limits.ttlMsMax, parseDurationMs(text))
}

export const writeIdRule = `an integer from 1 to ${Number.MAX_SAFE_INTEGER}`

export const isWriteId = (id: unknown): id is number => Number.isSafeInteger(id) && (id as number) >= 1

function writeIdOf(name: string, text: string): number {
  const id = /^[1-9]\d{0,15}$/.test(text) ? Number(text) : undefined
  return isWriteId(id) ? id : refuse('BAD_REQUEST', name, text, writeIdRule)
}

/**
 * Checks that the parameters or fields that number a write fit together.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function checkNumbering({
  writeId,
  sequence,
  openFrom,
  isRepeat,
}: Pick<Query, 'writeId' | 'sequence' | 'openFrom' | 'isRepeat'>): void {
  let problem: string | undefined
  if (writeId === undefined && isRepeat) problem = 'The parameter repeat needs the writeId of the first attempt'
  else if (writeId === undefined && sequence !== undefined) problem = 'A sequence needs the writeId of its client'
  else if ((openFrom ?? 0) > (sequence ?? 0)) problem = 'openFrom needs a sequence that is at least as high'
  if (problem !== undefined) throw new SunwiseError('BAD_REQUEST', problem)
}

function flagOf(name: string, text: string): boolean {
  return text === '1' ? true : refuse('BAD_REQUEST', name, text, '1')
}

function bytesOf(name: string, text: string): Uint8Array {
  if (text.includes('+')) refuse('BAD_KEY', name, text, 'unambiguous: write %2B for a plus and %20 for a space')
  const scratch = new Uint8Array(Limits.keyBytesMax)
  const bytes = decodePercent(text, 0, text.length, scratch)
  return bytes < 0
    ? refuse('BAD_KEY', name, text, `percent-encoded and at most ${Limits.keyBytesMax} bytes`)
    : scratch.slice(0, bytes)
}

type Parameter = {
  /** Describes the parameter in the OpenAPI document. */
  readonly schema: Schema
  /** Parses the raw text into `query`. @throws SunwiseError */
  assign(query: Query, text: string, name: string): void
}

/** Declares a parameter for a key, and its form in base64url. */
function parametersOfKey<Name extends KeyName>(
  field: Name,
  description: string,
): Record<Name | `${Name}64`, Parameter> {
  const text: Parameter = {
    schema: { type: 'string', description },
    assign(query, text, name) {
      query[field] = bytesOf(name, text)
    },
  }
  const base64: Parameter = {
    schema: { ...base64url, description: `The same as base64url, instead of ${field}` },
    assign(query, text, name) {
      const bytes = decodeBase64Url(text)
      if (bytes === undefined || bytes.length > Limits.keyBytesMax) {
        refuse('BAD_KEY', name, text, `base64url of at most ${Limits.keyBytesMax} bytes`)
      }
      query[field] = bytes
    },
  }
  return { [field]: text, [`${field}64`]: base64 } as Record<Name | `${Name}64`, Parameter>
}

const boundRule = 'this percent-encoded key. It needs a prefix with a whole {tag}'

/** Declares a part of an increment. key-routes.ts checks the parts together. */
function parameterOfIncrement(field: keyof IncrementFields): Parameter {
  return {
    schema: { type: 'string', description: incrementDescriptions[field] },
    assign(query, text) {
      query[field] = text
    },
  }
}

/** The declaration of every parameter, for both paths. */
export const queryParameters: Readonly<Record<QueryName, Parameter>> = {
  increment: parameterOfIncrement('by'),
  min: parameterOfIncrement('min'),
  max: parameterOfIncrement('max'),
  r: {
    schema: { ...quorum, description: 'Replicas that must respond to a read' },
    assign(query, text, name) {
      query.r = parseQuorum(name, text)
    },
  },
  w: {
    schema: { ...quorum, description: 'Replicas that must acknowledge a write' },
    assign(query, text, name) {
      query.w = parseQuorum(name, text)
    },
  },
  ttl: {
    schema: {
      ...ttl,
      description:
        'Time to live with its unit (250ms, 30s, 5m, 2h, 7d); none disables expiry, even if the bucket has a default',
    },
    assign(query, text) {
      query.ttlMs = parseTtlMs(text)
    },
  },
  expiresAtMs: {
    schema: {
      type: 'integer',
      description: 'When the value expires, in milliseconds since 1970; an alternative to ttl',
    },
    assign(query, text, name) {
      // Fewer digits would be seconds, and the value would expire at once.
      if (!/^[1-9]\d{11,12}$/.test(text)) refuse('BAD_TTL', name, text, 'milliseconds since 1970')
      query.expiresAtMs = Number(text)
    },
  },
  timeout: {
    schema: {
      ...duration,
      description: `Time limit with its unit; the default is ${formatDurationMs(Limits.timeoutMsDefault)}`,
    },
    assign(query, text, name) {
      query.timeoutMs = durationMsOf('BAD_TIMEOUT', name, text, Limits.timeoutMsMax, parseTimeoutMs(text))
    },
  },
  siblings: {
    schema: {
      enum: ['winner', 'all'],
      description:
        'winner returns only the deterministic winner among siblings; all always returns a list, with status 200',
    },
    assign(query, text, name) {
      if (text !== 'winner' && text !== 'all') refuse('BAD_REQUEST', name, text, 'winner or all')
      query.siblings = text
    },
  },
  key64: {
    schema: {
      const: '1',
      description: 'The key in the path is base64url. Use it for keys that a client or a proxy may rewrite',
    },
    assign(query, text, name) {
      query.key64 = flagOf(name, text)
    },
  },
  sloppy: {
    schema: {
      enum: ['0', '1'],
      description:
        'Whether other nodes may act as fallbacks for unreachable replicas; defaults to the setting of the bucket',
    },
    assign(query, text, name) {
      if (text !== '0' && text !== '1') refuse('BAD_REQUEST', name, text, '0 or 1')
      query.sloppy = text === '1'
    },
  },
  receipt: {
    schema: {
      const: '1',
      description: 'Reports which nodes responded, as JSON in the Sunwise-Receipt header or in each result of a batch',
    },
    assign(query, text, name) {
      query.receipt = flagOf(name, text)
    },
  },
  durability: {
    schema: {
      enum: ['sync', 'interval', 'os'],
      description:
        'When the write is acknowledged. sync: after fdatasync. interval: after write, with a periodic fdatasync. os: after write',
    },
    assign(query, text, name) {
      if (text !== 'sync' && text !== 'interval' && text !== 'os') {
        refuse('BAD_REQUEST', name, text, 'sync, interval or os')
      }
      query.durability = text
    },
  },
  ...parametersOfKey('prefix', 'Only keys that begin with these percent-encoded bytes'),
  ...parametersOfKey('gt', `Only keys after ${boundRule}`),
  ...parametersOfKey('gte', `Only keys from ${boundRule}`),
  ...parametersOfKey('lt', `Only keys before ${boundRule}`),
  ...parametersOfKey('lte', `Only keys up to ${boundRule}`),
  reverse: {
    schema: { const: '1', description: 'Lists the greatest key first. It needs a prefix with a whole {tag}' },
    assign(query, text, name) {
      query.reverse = flagOf(name, text)
    },
  },
  limit: {
    schema: {
      type: 'integer',
      minimum: 1,
      maximum: Limits.listLimitMax,
      description: `Maximum number of keys; the default is ${Limits.listLimitDefault} for a page, and unlimited for a stream`,
    },
    assign(query, text, name) {
      const limit = naturalOf(text)
      if (limit === undefined || limit < 1 || limit > Limits.listLimitMax) {
        refuse('BAD_REQUEST', name, text, `a number from 1 to ${Limits.listLimitMax}`)
      }
      query.limit = limit
    },
  },
  cursor: {
    schema: { ...base64url, description: 'Cursor of the previous page. Repeat the other parameters with it' },
    assign(query, text, name) {
      const cursor = text.length === 0 ? undefined : decodeBase64Url(text)
      query.cursor = cursor ?? refuse('BAD_CURSOR', name, text, 'a cursor returned by a list')
    },
  },
  values: {
    schema: {
      enum: ['0', '1'],
      description: 'With 1, a list also returns values, etags and contexts. With 0, a read returns only its headers',
    },
    assign(query, text, name) {
      if (text !== '0' && text !== '1') refuse('BAD_REQUEST', name, text, '0 or 1')
      query.values = text === '1'
    },
  },
  wholeTransactions: {
    schema: { enum: ['0', '1'], description: 'With 1, a list shows each transaction with all its keys or with none' },
    assign(query, text, name) {
      if (text !== '0' && text !== '1') refuse('BAD_REQUEST', name, text, '0 or 1')
      query.wholeTransactions = text === '1'
    },
  },
  since: {
    schema: { type: 'integer', description: 'Adds the samples and events after this time, in milliseconds since 1970' },
    assign(query, text, name) {
      if (!/^\d{1,15}$/.test(text)) refuse('BAD_REQUEST', name, text, 'milliseconds since 1970')
      query.sinceMs = Number(text)
    },
  },
  // Not a header: the fast path parses the headers of a connection again only when they change.
  writeId: {
    schema: {
      ...writeId,
      description: 'A random id of this write, or with sequence of its client. The same in all attempts',
    },
    assign(query, text, name) {
      query.writeId = writeIdOf(name, text)
    },
  },
  sequence: {
    schema: { ...writeId, description: 'The number of this write among those with the same writeId' },
    assign(query, text, name) {
      query.sequence = writeIdOf(name, text)
    },
  },
  openFrom: {
    schema: { ...writeId, description: 'The client no longer waits for its writes to this key with lower sequences' },
    assign(query, text, name) {
      query.openFrom = writeIdOf(name, text)
    },
  },
  issuedAtMs: {
    schema: { ...writeId, description: "The time of the first attempt by the client's clock, in ms since 1970" },
    assign(query, text, name) {
      query.issuedAtMs = writeIdOf(name, text)
    },
  },
  repeat: {
    schema: { const: '1', description: 'An earlier attempt with the same writeId and sequence may have been applied' },
    assign(query, text, name) {
      query.isRepeat = flagOf(name, text)
    },
  },
}

export const numberingParameters = ['writeId', 'sequence', 'openFrom', 'issuedAtMs', 'repeat'] as const

const ofEveryWrite = ['timeout', 'key64', 'receipt', ...numberingParameters] as const

/** The parameters of the requests for single keys. */
export const keyParameters = {
  get: ['r', 'timeout', 'siblings', 'values', 'key64', 'receipt'],
  put: [...ofEveryWrite, 'w', 'sloppy', 'durability', 'ttl', 'expiresAtMs'],
  delete: [...ofEveryWrite, 'w', 'sloppy', 'durability'],
  post: [...ofEveryWrite, 'ttl', 'expiresAtMs', 'increment', 'min', 'max'],
} as const satisfies Readonly<Record<string, readonly QueryName[]>>

/** The parameters that select the keys of a list. */
export const rangeParameters = (['prefix', 'gt', 'gte', 'lt', 'lte'] as const).flatMap(
  (name) => [name, `${name}64`] as const,
)

/**
 * Parses the parameters after the `?` at `questionMark`, which is -1 if there are none. `allowed`
 * has the names that the route accepts.
 * @throws SunwiseError `BAD_REQUEST`, or the code of the parameter (`BAD_QUORUM`, `BAD_TTL`,
 * `BAD_TIMEOUT`, `BAD_KEY`, `BAD_CURSOR`)
 */
export function parseQuery(target: string, questionMark: number, allowed: readonly QueryName[]): Readonly<Query> {
  if (questionMark === -1 || questionMark === target.length - 1) return noQuery
  const query = emptyQuery()
  const seen: string[] = []
  for (let start = questionMark + 1; start <= target.length; ) {
    const ampersand = target.indexOf('&', start)
    const end = ampersand === -1 ? target.length : ampersand
    const equals = target.indexOf('=', start)
    const nameEnd = equals === -1 || equals > end ? end : equals
    const name = target.slice(start, nameEnd)
    const known = allowed.find((candidate) => candidate === name)
    if (known === undefined) {
      throw new SunwiseError(
        'BAD_REQUEST',
        `The query parameter ${quote(name)} is not supported by this route${suggest(name, allowed)}`,
      )
    }
    const slot = known.endsWith('64') ? known.slice(0, -2) : known
    if (seen.includes(slot)) throw new SunwiseError('BAD_REQUEST', `The query parameter ${quote(name)} is given twice`)
    seen.push(slot)
    queryParameters[known].assign(query, nameEnd === end ? '' : target.slice(nameEnd + 1, end), known)
    start = end + 1
  }
  return query
}
