/**
 * Parses query strings. Unknown, empty, repeated and inapplicable parameters are refused and never
 * ignored. Values out of range are refused and never clamped. Only keys and prefixes are
 * percent-decoded, because no other value needs it.
 *
 * A `+` in a key or a prefix is refused. HTML forms use it for a space, but in the path of a key it
 * is a plus. If the server guessed wrongly, it would list or delete other keys than the client
 * meant.
 */

import {
  durationExpected,
  formatDurationMs,
  parseDurationMs,
  parseTimeoutMs,
  withSpaces,
} from '../../../base/duration.ts'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import { base64url, type Schema } from '../../../base/json-schema.ts'
import { quote, suggest } from '../../../base/suggestion.ts'
import { quorum } from '../../../cluster/metadata-documents.ts'
import { Limits } from '../../../config.ts'
import { levelNames } from '../../../model/names.ts'
import { type CallName, type OptionNameIn, type OptionTable, optionsIn } from '../../../model/request-options.ts'
import type { QuorumLevel, WriteIdentity } from '../../../model/requests.ts'
import { decodeBase64Url } from '../parsing/base64.ts'
import { decodePercent } from '../parsing/target.ts'
import { optionDescriptions } from './option-descriptions.ts'
import { duration, ttl, writeId } from './schemas.ts'

type ParameterOption = OptionNameIn<'routes'>
type Parsers = typeof parameterTypes

/** The parameters of one request, by their names in the table. A missing flag is false. */
export type Query = {
  [Name in ParameterOption]: OptionTable[Name]['type'] extends 'flag'
    ? boolean
    : ReturnType<Parsers[OptionTable[Name]['type']]['parse']> | undefined
}

function refuse(code: ErrorCode, name: string, text: string, expected: string): never {
  throw new SunwiseError(code, `The parameter ${name}=${quote(text)} is not ${expected}`)
}

/**
 * Parses a quorum level. The caller has to check that a number is at most the
 * replication factor.
 * @throws SunwiseError `BAD_QUORUM`
 */
function parseQuorum(name: string, text: string): QuorumLevel {
  const named = levelNames.find((level) => level === text)
  if (named !== undefined) return named
  const level = naturalOf(text)
  return level !== undefined && level >= 1
    ? level
    : refuse('BAD_QUORUM', name, text, `${levelNames.join(', ')} or a number of replicas`)
}

/** Parses up to nine decimal digits. Returns undefined for other text. */
function naturalOf(text: string): number | undefined {
  return /^\d{1,9}$/.test(text) ? Number(text) : undefined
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
 * Returns the identity that the parameters or fields of a write give it, if any. The identity lets
 * the store apply a retried write only once: `writeId` is a random id of the client, and `sequence`
 * numbers its writes. `openFrom` says that the client no longer waits for lower sequences, so it
 * cannot be above the write's own.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function identityOf(
  { writeId, sequence, openFrom, issuedAtMs }: Partial<Query>,
  isRepeat: boolean,
): WriteIdentity | undefined {
  let problem: string | undefined
  if (writeId === undefined && isRepeat) problem = 'The parameter repeat needs the writeId of the first attempt'
  else if (writeId === undefined && sequence !== undefined) problem = 'A sequence needs the writeId of its client'
  else if ((openFrom ?? 0) > (sequence ?? 0)) problem = 'openFrom needs a sequence that is at least as high'
  if (problem !== undefined) throw new SunwiseError('BAD_REQUEST', problem)
  return writeId === undefined ? undefined : { id: writeId, sequence, openFrom, issuedAtMs, isRepeat }
}

function flagOf(name: string, text: string): boolean {
  return text === '1' ? true : refuse('BAD_REQUEST', name, text, '1')
}

function toBytes(name: string, text: string): Uint8Array {
  if (text.includes('+')) refuse('BAD_KEY', name, text, 'unambiguous: write %2B for a plus and %20 for a space')
  const scratch = new Uint8Array(Limits.keyBytesMax)
  const bytes = decodePercent(text, 0, text.length, scratch)
  return bytes < 0
    ? refuse('BAD_KEY', name, text, `percent-encoded and at most ${Limits.keyBytesMax} bytes`)
    : scratch.slice(0, bytes)
}

function base64ToBytes(name: string, text: string): Uint8Array {
  const bytes = decodeBase64Url(text)
  if (bytes !== undefined && bytes.length <= Limits.keyBytesMax) return bytes
  return refuse('BAD_KEY', name, text, `base64url of at most ${Limits.keyBytesMax} bytes`)
}

function limitOf(name: string, text: string): number {
  const limit = naturalOf(text)
  if (limit !== undefined && limit >= 1 && limit <= Limits.listLimitMax) return limit
  return refuse('BAD_REQUEST', name, text, `a number from 1 to ${Limits.listLimitMax}`)
}

function cursorOf(name: string, text: string): Uint8Array {
  const cursor = text.length === 0 ? undefined : decodeBase64Url(text)
  return cursor ?? refuse('BAD_CURSOR', name, text, 'a cursor returned by a list')
}

type ParameterType<Value = unknown> = {
  /** Describes the parameter in the OpenAPI document. */
  readonly schema: Schema
  /** Parses the raw text. @throws SunwiseError */
  readonly parse: (name: string, text: string) => Value
}

function oneOf<const Words extends readonly string[]>(...words: Words): ParameterType<Words[number]> {
  const expected = `${words.slice(0, -1).join(', ')} or ${words.at(-1)}`
  return {
    schema: { enum: words },
    parse: (name, text) => (words.includes(text) ? text : refuse('BAD_REQUEST', name, text, expected)),
  }
}

function epochMs(digits: RegExp, code: ErrorCode): ParameterType<number> {
  return {
    schema: { type: 'integer' },
    parse: (name, text) => (digits.test(text) ? Number(text) : refuse(code, name, text, 'milliseconds since 1970')),
  }
}

const bit = oneOf('0', '1')

/** How a query spells each type of option. */
const parameterTypes = {
  flag: { schema: { const: '1' }, parse: flagOf },
  boolean: { schema: bit.schema, parse: (name, text) => bit.parse(name, text) === '1' },
  quorum: { schema: quorum, parse: parseQuorum },
  durability: oneOf('sync', 'interval', 'os'),
  siblings: oneOf('winner', 'all'),
  timeout: {
    schema: duration,
    parse: (name, text) => durationMsOf('BAD_TIMEOUT', name, text, Limits.timeoutMsMax, parseTimeoutMs(text)),
  },
  ttl: { schema: ttl, parse: (_name, text) => parseTtlMs(withSpaces(text)) },
  // Requires 12 or 13 digits. A client that sends seconds instead of milliseconds would otherwise
  // set a time in 1970, and its value would expire at once.
  expiry: epochMs(/^[1-9]\d{11,12}$/, 'BAD_TTL'),
  time: epochMs(/^\d{1,15}$/, 'BAD_REQUEST'),
  // `incrementOperand` checks the parts of an increment together.
  counter: { schema: { type: 'string' }, parse: (_name, text) => text },
  identity: { schema: writeId, parse: writeIdOf },
  key: { schema: { type: 'string' }, parse: toBytes },
  // Like `key`, but without a base64url variant. That would be named `key64`, which is already a
  // flag.
  escapedKey: { schema: { type: 'string' }, parse: toBytes },
  limit: { schema: { type: 'integer', minimum: 1, maximum: Limits.listLimitMax }, parse: limitOf },
  cursor: { schema: base64url, parse: cursorOf },
} satisfies Readonly<Record<string, ParameterType>>

type Parameter = ParameterType & { readonly option: ParameterOption }

/**
 * Returns the parameters of a route, or of all routes. An option of type `key` also gets a
 * base64url variant, such as `prefix64` for `prefix`.
 */
function parametersByName(route?: CallName): ReadonlyMap<string, Parameter> {
  const parameters = new Map<string, Parameter>()
  for (const { name: option, http, type } of optionsIn('routes', route)) {
    const { schema, parse } = parameterTypes[type]
    parameters.set(http, { option, schema: { ...schema, description: optionDescriptions[option] }, parse })
    if (type !== 'key') continue
    const schema64 = { ...base64url, description: `The same as base64url, instead of ${http}` }
    parameters.set(`${http}64`, { option, schema: schema64, parse: base64ToBytes })
  }
  return parameters
}

export const queryParameters = parametersByName()

/** Returns the names of the parameters of a route. */
export const parametersOf = (route: CallName): readonly string[] => [...parametersByName(route).keys()]

/**
 * The parameters of the routes for keys and lists. A POST is an increment or a touch. It uses the
 * parameters of an increment, which include those of a touch.
 */
export const keyParameters = {
  get: parametersOf('get'),
  put: parametersOf('put'),
  delete: parametersOf('delete'),
  post: parametersOf('increment'),
  edit: parametersOf('edit'),
  list: parametersOf('list'),
}

/** The query of a request without parameters. It is not frozen, because that makes copies slow. */
export const noQuery = Object.fromEntries(
  optionsIn('routes').map(({ name, type }) => [name, type === 'flag' ? false : undefined]),
) as Readonly<Query>

/**
 * Parses the parameters after the `?` at `questionMark`, which is -1 if there are none. `allowed`
 * has the names that the route accepts.
 * @throws SunwiseError `BAD_REQUEST`, or the code of the parameter (`BAD_QUORUM`, `BAD_TTL`,
 * `BAD_TIMEOUT`, `BAD_KEY`, `BAD_CURSOR`)
 */
export function parseQuery(target: string, questionMark: number, allowed: readonly string[]): Readonly<Query> {
  if (questionMark === -1 || questionMark === target.length - 1) return noQuery
  const query: Record<ParameterOption, unknown> = { ...noQuery }
  for (let start = questionMark + 1, position = 0; start <= target.length; position++) {
    const ampersand = target.indexOf('&', start)
    const end = ampersand === -1 ? target.length : ampersand
    const { name, option, value } = parameterAt(position, target.slice(start, end), allowed)
    // The first parameter cannot be a duplicate, and many requests have only one.
    if (position > 0 && query[option] !== noQuery[option])
      throw new SunwiseError('BAD_REQUEST', `The query parameter ${quote(name)} is given twice`)
    query[option] = value
    start = end + 1
  }
  return query as Query
}

type ParsedParameter = {
  readonly text: string
  readonly allowed: readonly string[]
  readonly name: string
  readonly option: ParameterOption
  readonly value: unknown
}

/**
 * Caches the latest parsed parameter at each of the first positions of a query, because a client
 * repeats most parameters in every request.
 */
const latestParameters = new Array<ParsedParameter | undefined>(8).fill(undefined)

function parameterAt(position: number, text: string, allowed: readonly string[]): ParsedParameter {
  const latest = latestParameters[position]
  // Compare `allowed` too, because another route may not accept the same parameter.
  if (latest?.allowed === allowed && latest.text === text) return latest
  const parsed = parseParameter(text, allowed)
  // Do not cache byte arrays. Two requests would share one, and either could modify it.
  if (position < latestParameters.length && typeof parsed.value !== 'object') latestParameters[position] = parsed
  return parsed
}

/** Parses `name=value`, or a name alone. */
function parseParameter(text: string, allowed: readonly string[]): ParsedParameter {
  const equals = text.indexOf('=')
  const given = equals === -1 ? text : text.slice(0, equals)
  const name = allowed[allowed.indexOf(given)]
  if (name === undefined) {
    const message = `The query parameter ${quote(given)} is not supported by this route${suggest(given, allowed)}`
    throw new SunwiseError('BAD_REQUEST', message)
  }
  const { option, parse } = queryParameters.get(name)!
  const raw = equals === -1 ? '' : text.slice(equals + 1)
  // The parser runs first, because its error says which values it accepts.
  const value = parse(name, raw)
  if (raw !== '') return { text, allowed, name, option, value }
  // With `?prefix=$TENANT` and an unset variable, a script must not get the keys of all tenants.
  const problem = `The query parameter ${name} is empty`
  if (value instanceof Uint8Array && option !== 'prefix')
    throw new SunwiseError('BAD_KEY', `${problem}; give a whole key`)
  throw new SunwiseError('BAD_REQUEST', `${problem}; give it a value, or leave it out`)
}
