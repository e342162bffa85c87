/**
 * Problem documents (RFC 9457), the form of all error responses.
 *
 *     {"type":"urn:sunwise:problem:bad-key","title":"The key is empty, ...","status":400,
 *      "code":"BAD_KEY","detail":"The key is empty","outcome":"none","retryable":false,
 *      "requestId":"k3-1f","instance":"/v1/kv/default/"}
 *
 * `code` is for programs, `detail` for people. The error's `extra` adds further members. Clients
 * never see stack traces, file paths or the text of an unexpected error.
 */
import { type ErrorCode, ErrorTable, ErrorTitles, type Outcome, SunwiseError } from '../../../base/errors.ts'
import { integer, named, objectOf, optional, text } from '../../../base/json-schema.ts'
import { encodeBase64Url } from '../parsing/base64.ts'

/** The media type of problem documents. */
export const problemType = 'application/problem+json'

export const problemSchema = named('Problem', {
  // Some codes have further members.
  additionalProperties: true,
  ...objectOf({
    type: text,
    title: text,
    status: integer,
    code: { enum: Object.keys(ErrorTable) },
    detail: text,
    outcome: {
      enum: ['none', 'partial', 'unknown'],
      description: 'Whether the failed request changed data: not at all, partly, or unknown',
    },
    retryable: { type: 'boolean', description: 'The same request may succeed later without being changed' },
    requestId: optional(text),
    instance: optional(text),
  }),
})

/** The detail of an unexpected error. */
export const internalDetail = 'An unexpected error occurred; search the log of the node for this request id'

/** Maximum length of the request path in a problem document. */
const instanceCharactersMax = 512

/** Returns the error to send for an exception: itself if it has a code, otherwise INTERNAL without its text. */
export function errorOf(thrown: unknown): SunwiseError {
  return thrown instanceof SunwiseError ? thrown : new SunwiseError('INTERNAL', internalDetail, { cause: thrown })
}

/** The fields of a problem that do not come from the error table. */
export type ProblemFields = {
  readonly code: ErrorCode
  readonly detail: string
  /** Default: the outcome in the error table. */
  readonly outcome?: Outcome | undefined
  readonly requestId?: string | undefined
  /** The raw request target. The query is removed from it. */
  readonly target?: string | undefined
  readonly extra?: Readonly<Record<string, unknown>> | undefined
}

/** Returns a problem document as a plain object. Its members are in the documented order. */
export function problemOf(fields: ProblemFields): Record<string, unknown> {
  const row = ErrorTable[fields.code]
  const problem: Record<string, unknown> = {
    type: `urn:sunwise:problem:${fields.code.toLowerCase().replaceAll('_', '-')}`,
    title: ErrorTitles[fields.code],
    status: row.status,
    code: fields.code,
    detail: fields.detail,
    outcome: fields.outcome ?? row.outcome,
    retryable: row.retryable,
  }
  if (fields.requestId !== undefined) problem['requestId'] = fields.requestId
  if (fields.target !== undefined) {
    const [path = ''] = fields.target.split('?', 1)
    // A client may mistakenly put the secret token in the path instead of its id. Do not echo it.
    const shown = path.startsWith('/v1/tokens/') ? '/v1/tokens' : path
    problem['instance'] = shown.slice(0, instanceCharactersMax)
  }
  for (const [name, value] of Object.entries(fields.extra ?? {})) {
    if (!Object.hasOwn(problem, name)) problem[name] = value instanceof Uint8Array ? encodeBase64Url(value) : value
  }
  return problem
}

/**
 * Returns the problem document of an error that is one item of a larger response. It has no request
 * id and no target.
 */
export function problemOfError(error: SunwiseError): Record<string, unknown> {
  return problemOf({ code: error.code, detail: error.message, outcome: error.outcome, extra: error.extra })
}

/** Returns the seconds for `Retry-After` with status 429 and 503, otherwise 0. */
export function retryAfterSeconds(status: number, extra: Readonly<Record<string, unknown>> | undefined): number {
  if (status !== 429 && status !== 503) return 0
  const retryAfterMs = extra?.['retryAfterMs']
  return typeof retryAfterMs === 'number' && retryAfterMs > 0 ? Math.ceil(retryAfterMs / 1000) : 1
}
