/**
 * The table of all errors. Codes are part of the API: their meaning is stable within a major
 * version. Messages are for people.
 *
 * `outcome` says what a failed request did to the data, and it must be true:
 * - `none`: nothing was written and nothing will be.
 * - `partial`: some of it was written.
 * - `unknown`: the write may have been applied, or may still be.
 *
 * test/base/errors.test.ts checks the table in docs/reference/errors.md against this one.
 */

/** What a failed request did to the stored data. */
export type Outcome = 'none' | 'partial' | 'unknown'

type ErrorRow = {
  readonly status: number
  readonly title: string
  /** The default outcome. The thrower can set another one. */
  readonly outcome: Outcome
  /** Whether the same request can succeed later without a change. */
  readonly retryable: boolean
  /** The exit code of the command line for this error. */
  readonly exit: 1 | 2 | 3 | 4 | 5 | 6
}

const row = (
  status: number,
  title: string,
  outcome: Outcome,
  retryable: boolean,
  exit: ErrorRow['exit'],
): ErrorRow => ({ status, title, outcome, retryable, exit })

export const ErrorTable = {
  BAD_REQUEST: row(400, 'The request is malformed', 'none', false, 2),
  BAD_KEY: row(400, 'The key is empty, too long or not well encoded', 'none', false, 2),
  BAD_BUCKET: row(400, 'The bucket name or its properties are invalid', 'none', false, 2),
  BAD_USER: row(400, 'The name, role, buckets or password of a user, or a token, is invalid', 'none', false, 2),
  BAD_CONTEXT: row(400, 'The causal context is unreadable or belongs to another key', 'none', false, 2),
  BAD_CURSOR: row(400, 'The list cursor is unreadable or belongs to another list', 'none', false, 2),
  BAD_QUORUM: row(400, 'R or W is not between 1 and the number of replicas', 'none', false, 2),
  BAD_TTL: row(400, 'The time to live is not a positive duration within the limit', 'none', false, 2),
  BAD_TIMEOUT: row(400, 'The timeout is not a positive duration within the limit', 'none', false, 2),
  NEEDS_STRONG_BUCKET: row(400, 'The operation needs a strong bucket, such as the bucket "strong"', 'none', false, 2),
  NEEDS_MERGING_BUCKET: row(400, 'The operation needs a bucket with conflict "merge"', 'none', false, 2),
  CROSS_SLOT: row(400, 'The keys of a transaction must have the same {tag}', 'none', false, 2),
  BAD_HOST: row(400, 'The Host header is missing or not one that this node serves', 'none', false, 2),
  UNAUTHENTICATED: row(401, 'The credentials are missing or wrong', 'none', false, 2),
  FORBIDDEN: row(403, 'The roles of the user do not allow the request', 'none', false, 2),
  NOT_FOUND: row(404, 'There is no such key', 'none', false, 3),
  BUCKET_NOT_FOUND: row(404, 'There is no such bucket', 'none', false, 3),
  USER_NOT_FOUND: row(404, 'There is no such user', 'none', false, 3),
  TOKEN_NOT_FOUND: row(404, 'There is no such token', 'none', false, 3),
  ROUTE_NOT_FOUND: row(404, 'There is no such route', 'none', false, 2),
  METHOD_NOT_ALLOWED: row(405, 'The route does not allow this method', 'none', false, 2),
  NOT_ACCEPTABLE: row(406, 'The response is not available in a type that the client accepts', 'none', false, 2),
  LIST_INTERRUPTED: row(409, 'A scan of whole transactions must read a partition again', 'none', false, 1),
  CONFLICT: row(409, 'The request conflicts with the current state', 'none', false, 4),
  WRONG_TYPE: row(
    409,
    'The value has another type than the edit; put another one, or delete the key',
    'none',
    false,
    4,
  ),
  NOT_AN_INTEGER: row(409, 'The value is not an integer; put one, or delete the key', 'none', false, 4),
  INTEGER_OVERFLOW: row(409, 'The total would not fit into 64 bits, or into a JavaScript number', 'none', false, 4),
  OUT_OF_BOUNDS: row(409, 'The increment would take the total below its min or above its max', 'none', false, 4),
  PRECONDITION_FAILED: row(412, 'The precondition does not hold', 'none', false, 4),
  VALUE_TOO_LARGE: row(413, 'The value is larger than the limit', 'none', false, 2),
  REQUEST_TOO_LARGE: row(413, 'The request body is larger than the limit', 'none', false, 2),
  RESPONSE_LIMIT: row(413, 'The response would be larger than the limit', 'none', true, 1),
  URI_TOO_LONG: row(414, 'The request target is longer than the limit', 'none', false, 2),
  UNSUPPORTED_MEDIA_TYPE: row(415, 'The route does not support this content type', 'none', false, 2),
  UNPROCESSABLE: row(422, 'A field of the request has an invalid value', 'none', false, 2),
  INVALID_VALUE: row(422, 'The schema of the bucket refuses the value of a write', 'none', false, 2),
  IDEMPOTENCY_KEY_REUSED: row(422, 'A different request has used the idempotency key', 'none', false, 4),
  HAS_SIBLINGS: row(409, 'The key has several values; use values or merge', 'none', false, 4),
  TOO_MANY_SIBLINGS: row(409, 'The key has too many siblings; read it and write with its context', 'none', false, 4),
  VERSION_SET_TOO_LARGE: row(
    413,
    'The siblings of the key are too large together; read it and write with its context',
    'none',
    false,
    4,
  ),
  TOO_MANY_BUCKETS: row(409, 'The cluster has the maximum number of buckets', 'none', false, 4),
  TOO_MANY_WRITERS: row(429, 'The key cannot remember another write that may be sent twice', 'none', true, 5),
  TOO_MANY_LOGINS: row(429, 'Too many passwords wait for a check', 'none', true, 5),
  OVERLOADED: row(503, 'A queue of this node is full', 'none', true, 5),
  SHARD_UNAVAILABLE: row(503, 'The shard that owns the key is restarting, or its node is down', 'none', true, 5),
  QUORUM_NOT_MET: row(503, 'Too few replicas responded', 'unknown', true, 5),
  // No other error has the status 502, so that a proxy can safely send exactly these requests on.
  NO_QUORUM: row(502, 'The node lacks a quorum, and the request has Sunwise-Quorum: required', 'none', true, 5),
  NOT_READY: row(503, 'The node is not ready for this request', 'none', true, 5),
  WRONG_EPOCH: row(503, 'The nodes do not agree yet on where the key is stored', 'none', true, 5),
  NOT_LEADER: row(503, 'The replicas do not agree yet on the leader of the key', 'none', true, 5),
  RESYNCING: row(503, 'A replica may lack data and cannot respond until it is repaired', 'none', true, 5),
  TIMEOUT: row(504, 'The request timed out', 'unknown', true, 6),
  ABORTED: row(499, 'The caller aborted the request', 'unknown', true, 6),
  STORE_FULL: row(507, 'The memory budget of the node is used up', 'none', false, 5),
  DISK_FULL: row(507, 'The disk is full', 'none', true, 5),
  DISK_FAILED: row(500, 'The disk reported an error', 'unknown', false, 1),
  LOG_CORRUPT: row(500, 'The commit log is damaged before its synced end', 'none', false, 1),
  TABLE_CORRUPT: row(500, 'A table file is damaged', 'none', false, 1),
  TABLE_TOO_LARGE: row(500, 'A table file would exceed its maximum size', 'none', false, 1),
  CATALOG_CORRUPT: row(500, 'The catalog is damaged', 'none', false, 1),
  BACKUP_CORRUPT: row(500, 'A backup is damaged', 'none', false, 1),
  SOURCE_FAILED: row(500, 'The Redis server of an import cannot be read', 'none', true, 1),
  DIRECTORY_LOCKED: row(500, 'Another process uses the data directory', 'none', true, 1),
  DIRECTORY_UNUSABLE: row(500, 'The data directory cannot be used', 'none', false, 1),
  ADDRESS_IN_USE: row(500, 'The address is in use by another process', 'none', true, 1),
  ADDRESS_UNAVAILABLE: row(500, 'This machine does not have the address', 'none', true, 1),
  ADDRESS_REFUSED: row(500, 'The address is not loopback and the server is not secured', 'none', false, 2),
  BAD_CONFIG: row(500, 'The configuration is invalid', 'none', false, 2),
  INVALID_STORED_VALUE: row(500, 'The schema of the bucket refuses a value that was read', 'none', false, 1),
  NOT_RESIDENT: row(500, 'The read needs other nodes; use the asynchronous read', 'none', true, 1),
  CLOSED: row(500, 'The store is closed', 'none', false, 1),
  WORKERS_FAILED: row(500, 'The storage of the shards failed too often; the node has stopped', 'unknown', false, 1),
  INTERNAL: row(500, 'A bug in Sunwise', 'unknown', false, 1),
  ORIGIN_REFUSED: row(403, 'Web pages of other origins may not use the server', 'none', false, 2),
  REQUEST_TIMEOUT: row(408, 'The request did not arrive in time', 'none', true, 5),
  HEADERS_TOO_LARGE: row(431, 'The request headers are larger than the limit', 'none', false, 2),
} as const satisfies Record<string, ErrorRow>

/** A stable error code. */
export type ErrorCode = keyof typeof ErrorTable

export type SunwiseErrorOptions = {
  readonly outcome?: Outcome | undefined
  readonly cause?: unknown
  /**
   * Extra members of the problem document, such as the current `etag` after a failed precondition.
   */
  readonly extra?: Readonly<Record<string, unknown>> | undefined
}

/**
 * An operational failure. `message` says what failed, on what, and what to do next. Programs use
 * `code`, `status`, `outcome` and `retryable`.
 */
export class SunwiseError extends Error {
  override name = 'SunwiseError'
  readonly code: ErrorCode
  readonly status: number
  readonly outcome: Outcome
  readonly retryable: boolean
  readonly extra: Readonly<Record<string, unknown>> | undefined

  constructor(code: ErrorCode, message: string, options: SunwiseErrorOptions = {}) {
    super(message, options.cause === undefined ? undefined : { cause: options.cause })
    const entry = ErrorTable[code]
    this.code = code
    this.status = entry.status
    this.outcome = options.outcome ?? entry.outcome
    this.retryable = entry.retryable
    this.extra = options.extra
  }
}

/** Returns the message for an error that a shard or another node reported by its code alone. */
export function messageOf(code: ErrorCode): string {
  if (code === 'OUT_OF_BOUNDS') return `${ErrorTable[code].title}; the key is unchanged. Read it to see its total`
  if (code === 'TOO_MANY_WRITERS')
    return `${ErrorTable[code].title}. Bring back the replicas that are away, try again in a minute, or write without a context`
  if (code === 'TABLE_CORRUPT')
    return (
      'A table file is damaged; "sunwise verify" shows which. A cluster repairs it from other replicas. ' +
      'On a single node, restore a backup, or drop the damaged data with "sunwise start --salvage"'
    )
  return ErrorTable[code].title
}

const codes = Object.keys(ErrorTable) as ErrorCode[]

/** Numbers the codes from 1, for the counters of one process. The numbers can change with any release. */
export const errorNumberOf: ReadonlyMap<ErrorCode, number> = new Map(codes.map((code, index) => [code, index + 1]))

/** Returns the error of one part of a request, with the outcome that the whole request has. */
export function withOutcome(error: SunwiseError, outcome: Outcome): SunwiseError {
  if (error.outcome === outcome) return error
  // Replace the message of a timeout, which may wrongly say that nothing was changed.
  const message = error.code === 'TIMEOUT' ? 'The deadline passed before the request was complete' : error.message
  return new SunwiseError(error.code, message, { outcome, cause: error, extra: error.extra })
}

/** Returns the error for data of a format that this build cannot read. `what` names the data, with its path. */
export function otherFormat(what: string, found: number | string, supported: number | string): SunwiseError {
  const message =
    `Cannot use ${what}: it has format ${found}, and this version of Sunwise reads only format ${supported}. ` +
    'Use the release that wrote it, or a later one'
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

export function badRow(key: string, cause?: unknown): SunwiseError {
  return new SunwiseError('CATALOG_CORRUPT', `Cannot read row "${key}" of the catalog; restore a backup`, { cause })
}

/** Returns the message of anything that was thrown. */
export const reasonOf = (thrown: unknown): string => (thrown instanceof Error ? thrown.message : String(thrown))
