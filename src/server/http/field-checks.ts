/**
 * Refuses header fields that the server would otherwise ignore. For example, a client that sends
 * `If-Unmodified-Since` or `Sunwise-TTL` with a PUT expects a condition or an expiry. Neither field
 * is supported, and the write must not be applied without them.
 */
import { SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import type { RequestFields } from './parsing/request-fields.ts'
import type { Route } from './route.ts'
import { keyParameters } from './schemas/query.ts'

const parameterNames: readonly string[] = Object.values(keyParameters).flat()

/** Names the query parameter or the header that the client probably meant. */
function adviceFor(name: string): string {
  const word = name.toLowerCase().replace(/^(x-)?sunwise./, '')
  if (word.startsWith('expir')) return "; use the query parameter 'ttl' or 'expiresAtMs'"
  const parameter = parameterNames.find((each) => each.toLowerCase() === word.replaceAll('-', ''))
  if (parameter !== undefined) return `; use the query parameter '${parameter}'`
  if (word.startsWith('idempotency')) return "; use the header 'Idempotency-Key'"
  return suggest(name, ['Sunwise-Context', 'Sunwise-Quorum', 'Sunwise-Store'])
}

/**
 * Refuses the fields that no route supports. A read ignores unsupported conditions such as
 * `If-Modified-Since`, because caches add them, and RFC 9110 requires a resource without a
 * modification time to ignore them.
 * @throws SunwiseError `BAD_REQUEST`
 */
export function checkUnknownFields({ unknownName, otherCondition }: RequestFields, isRead: boolean): void {
  if (unknownName !== undefined) {
    const message = `The request header ${quote(unknownName)} is not supported${adviceFor(unknownName)}`
    throw new SunwiseError('BAD_REQUEST', message)
  }
  if (otherCondition !== undefined && !isRead) {
    const advice = 'to make the write of a key conditional, send its ETag in If-Match'
    throw new SunwiseError('BAD_REQUEST', `The request header ${quote(otherCondition)} is not supported; ${advice}`)
  }
}

/**
 * Refuses a write with a condition, a context or an idempotency key that its route does not use.
 * @throws SunwiseError `BAD_REQUEST`. An edit gets `BAD_CONTEXT` or `NEEDS_STRONG_BUCKET`, like
 * other writes to a merging bucket
 */
export function checkWriteFields(fields: RequestFields, route: Route): void {
  if ((fields.ifMatch ?? fields.ifNoneMatch ?? fields.context ?? fields.idempotencyKey) === undefined) return
  for (const [name, value, member] of [
    ['If-Match', fields.ifMatch, 'ifMatch'],
    ['If-None-Match', fields.ifNoneMatch, 'ifNoneMatch'],
    ['Sunwise-Context', fields.context, 'context'],
    ['Idempotency-Key', fields.idempotencyKey, 'idempotencyKey'],
  ] as const) {
    if (value === undefined || route.headers?.includes(name)) continue
    const refusal = `The request header '${name}' is not supported by this route`
    if (route.operationId === 'editKey') {
      if (member === 'context') throw new SunwiseError('BAD_CONTEXT', `${refusal}; edits merge by themselves`)
      const otherwise = member === 'idempotencyKey' ? "use the query parameter 'writeId'" : 'PUT the whole value in one'
      throw new SunwiseError('NEEDS_STRONG_BUCKET', `${refusal}; it needs a strong bucket, so ${otherwise}`)
    }
    let advice = 'it applies only to keys'
    if (member === 'ifMatch')
      advice = 'it applies only to keys, buckets, users, and changes of members or their settings'
    if (member === 'ifNoneMatch') advice = 'it applies only to keys, and to a PUT of a bucket or a user'
    if (route.operationId === 'batch' || route.operationId === 'transaction')
      advice = `set '${member}' in each operation`
    if (member === 'context' && route.headers?.includes('Idempotency-Key')) advice = 'strong buckets have no contexts'
    throw new SunwiseError('BAD_REQUEST', `${refusal}; ${advice}`)
  }
}
