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

/** Why an error is a refusal, which the operator must learn of (cluster/refusals.ts). */
export const errorReasons = ['unsupported', 'script', 'cross_slot', 'bucket_kind', 'too_large'] as const
export type ErrorReason = (typeof errorReasons)[number]

type ErrorRow = {
  readonly status: number
  /** The default outcome. The thrower can set another one. */
  readonly outcome: Outcome
  /** Whether the same request can succeed later without a change. */
  readonly retryable: boolean
  /** The exit code of the command line for this error. */
  readonly exit: 1 | 2 | 3 | 4 | 5 | 6
  /** The reason under which every protocol counts the error as a refusal. */
  readonly refusal?: ErrorReason
  /** The reason of an error that counts only over Redis, whose clients do not expect it. */
  readonly redisRefusal?: ErrorReason
}

const row = (
  status: number,
  outcome: Outcome,
  retryable: boolean,
  exit: ErrorRow['exit'],
  reasons?: Pick<ErrorRow, 'refusal' | 'redisRefusal'>,
): ErrorRow => ({ status, outcome, retryable, exit, ...reasons })

export const ErrorTable = {
  BAD_REQUEST: row(400, 'none', false, 2),
  BAD_KEY: row(400, 'none', false, 2, { redisRefusal: 'too_large' }),
  BAD_BUCKET: row(400, 'none', false, 2),
  BAD_USER: row(400, 'none', false, 2),
  BAD_CONTEXT: row(400, 'none', false, 2),
  BAD_CURSOR: row(400, 'none', false, 2),
  BAD_QUORUM: row(400, 'none', false, 2),
  BAD_TTL: row(400, 'none', false, 2, { redisRefusal: 'too_large' }),
  BAD_TIMEOUT: row(400, 'none', false, 2),
  NEEDS_STRONG_BUCKET: row(400, 'none', false, 2, { redisRefusal: 'bucket_kind' }),
  NEEDS_MERGING_BUCKET: row(400, 'none', false, 2, { redisRefusal: 'bucket_kind' }),
  CROSS_SLOT: row(400, 'none', false, 2, { redisRefusal: 'cross_slot' }),
  BAD_HOST: row(400, 'none', false, 2),
  UNAUTHENTICATED: row(401, 'none', false, 2),
  FORBIDDEN: row(403, 'none', false, 2),
  NOT_FOUND: row(404, 'none', false, 3),
  // The bucket of `--redis-bucket` is missing, and the operator must choose its kind.
  BUCKET_NOT_FOUND: row(404, 'none', false, 3, { redisRefusal: 'bucket_kind' }),
  USER_NOT_FOUND: row(404, 'none', false, 3),
  TOKEN_NOT_FOUND: row(404, 'none', false, 3),
  ROUTE_NOT_FOUND: row(404, 'none', false, 2),
  METHOD_NOT_ALLOWED: row(405, 'none', false, 2),
  NOT_ACCEPTABLE: row(406, 'none', false, 2),
  LIST_INTERRUPTED: row(409, 'none', false, 1),
  CONFLICT: row(409, 'none', false, 4),
  WRONG_TYPE: row(409, 'none', false, 4),
  NOT_AN_INTEGER: row(409, 'none', false, 4),
  // A counter of a merging bucket has fewer than 64 bits. An overflow of 64 bits gets the error of Redis.
  INTEGER_OVERFLOW: row(409, 'none', false, 4, { redisRefusal: 'too_large' }),
  OUT_OF_BOUNDS: row(409, 'none', false, 4),
  PRECONDITION_FAILED: row(412, 'none', false, 4),
  VALUE_TOO_LARGE: row(413, 'none', false, 2, { refusal: 'too_large' }),
  REQUEST_TOO_LARGE: row(413, 'none', false, 2, { refusal: 'too_large' }),
  // The client library then asks for less at a time, and succeeds.
  RESPONSE_LIMIT: row(413, 'none', true, 1, { redisRefusal: 'too_large' }),
  URI_TOO_LONG: row(414, 'none', false, 2, { refusal: 'too_large' }),
  UNSUPPORTED_MEDIA_TYPE: row(415, 'none', false, 2),
  WRONG_STORE: row(421, 'none', true, 5),
  UNPROCESSABLE: row(422, 'none', false, 2),
  INVALID_VALUE: row(422, 'none', false, 2),
  IDEMPOTENCY_KEY_REUSED: row(422, 'none', false, 4),
  HAS_SIBLINGS: row(409, 'none', false, 4),
  TOO_MANY_SIBLINGS: row(409, 'none', false, 4, { redisRefusal: 'bucket_kind' }),
  VERSION_SET_TOO_LARGE: row(413, 'none', false, 4, { refusal: 'too_large' }),
  TOO_MANY_BUCKETS: row(409, 'none', false, 4, { redisRefusal: 'too_large' }),
  TOO_MANY_WRITERS: row(429, 'none', true, 5),
  TOO_MANY_LOGINS: row(429, 'none', true, 5),
  OVERLOADED: row(503, 'none', true, 5),
  SHARD_UNAVAILABLE: row(503, 'none', true, 5),
  QUORUM_NOT_MET: row(503, 'unknown', true, 5),
  // No other error has the status 502, so that a proxy can safely send exactly these requests on.
  NO_QUORUM: row(502, 'none', true, 5),
  NOT_READY: row(503, 'none', true, 5),
  WRONG_EPOCH: row(503, 'none', true, 5),
  NOT_LEADER: row(503, 'none', true, 5),
  RESYNCING: row(503, 'none', true, 5),
  TIMEOUT: row(504, 'unknown', true, 6),
  ABORTED: row(499, 'unknown', true, 6),
  STORE_FULL: row(507, 'none', false, 5),
  DISK_FULL: row(507, 'none', true, 5),
  DISK_FAILED: row(500, 'unknown', false, 1),
  LOG_CORRUPT: row(500, 'none', false, 1),
  TABLE_CORRUPT: row(500, 'none', false, 1),
  TABLE_TOO_LARGE: row(500, 'none', false, 1),
  CATALOG_CORRUPT: row(500, 'none', false, 1),
  BACKUP_CORRUPT: row(500, 'none', false, 1),
  INVENTORY_UNUSABLE: row(500, 'none', false, 1),
  SOURCE_FAILED: row(500, 'none', true, 1),
  DIRECTORY_LOCKED: row(500, 'none', true, 1),
  DIRECTORY_UNUSABLE: row(500, 'none', false, 1),
  ADDRESS_IN_USE: row(500, 'none', true, 1),
  ADDRESS_UNAVAILABLE: row(500, 'none', true, 1),
  ADDRESS_REFUSED: row(500, 'none', false, 2),
  BAD_CONFIG: row(500, 'none', false, 2),
  INVALID_STORED_VALUE: row(500, 'none', false, 1),
  NOT_RESIDENT: row(500, 'none', true, 1),
  CLOSED: row(500, 'none', false, 1),
  WORKERS_FAILED: row(500, 'unknown', false, 1),
  INTERNAL: row(500, 'unknown', false, 1),
  ORIGIN_REFUSED: row(403, 'none', false, 2),
  REQUEST_TIMEOUT: row(408, 'none', true, 5),
  HEADERS_TOO_LARGE: row(431, 'none', false, 2),
} as const satisfies Record<string, ErrorRow>

/** A stable error code. @useDeclaredType */
export type ErrorCode = keyof typeof ErrorTable

/** What each code means. It is not a column of the table, so that bundles of the client can drop it. */
export const ErrorTitles: Readonly<Record<ErrorCode, string>> = {
  BAD_REQUEST: 'The request is malformed',
  BAD_KEY: 'The key is empty, too long or not well encoded',
  BAD_BUCKET: 'The bucket name or its properties are invalid',
  BAD_USER: 'The name, role, buckets or password of a user, or a token, is invalid',
  BAD_CONTEXT: 'The causal context is unreadable or belongs to another key',
  BAD_CURSOR: 'The list cursor is unreadable or belongs to another list',
  BAD_QUORUM: 'R or W is not between 1 and the number of replicas',
  BAD_TTL: 'The time to live is not a positive duration within the limit',
  BAD_TIMEOUT: 'The timeout is not a positive duration within the limit',
  NEEDS_STRONG_BUCKET: 'The operation needs a strong bucket, such as the bucket "strong"',
  NEEDS_MERGING_BUCKET: 'The operation needs a bucket with conflict "merge"',
  CROSS_SLOT: 'The keys of a transaction must have the same {tag}',
  BAD_HOST: 'The Host header is missing or not one that this node serves',
  UNAUTHENTICATED: 'The credentials are missing or wrong',
  FORBIDDEN: 'The roles of the user do not allow the request',
  NOT_FOUND: 'There is no such key',
  BUCKET_NOT_FOUND: 'There is no such bucket',
  USER_NOT_FOUND: 'There is no such user',
  TOKEN_NOT_FOUND: 'There is no such token',
  ROUTE_NOT_FOUND: 'There is no such route',
  METHOD_NOT_ALLOWED: 'The route does not allow this method',
  NOT_ACCEPTABLE: 'The response is not available in a type that the client accepts',
  LIST_INTERRUPTED: 'A scan of whole transactions must read a partition again',
  CONFLICT: 'The request conflicts with the current state',
  WRONG_TYPE: 'The value has another type than the edit; put another one, or delete the key',
  NOT_AN_INTEGER: 'The value is not an integer; put one, or delete the key',
  INTEGER_OVERFLOW: 'The total would not fit into 64 bits, or into a JavaScript number',
  OUT_OF_BOUNDS: 'The increment would take the total below its min or above its max',
  PRECONDITION_FAILED: 'The precondition does not hold',
  VALUE_TOO_LARGE: 'The value is larger than the limit',
  REQUEST_TOO_LARGE: 'The request or the transaction is larger than the limit',
  RESPONSE_LIMIT: 'The response would be larger than the limit',
  URI_TOO_LONG: 'The request target is longer than the limit',
  UNSUPPORTED_MEDIA_TYPE: 'The route does not support this content type',
  WRONG_STORE: 'The node belongs to another store than the one that the client uses',
  UNPROCESSABLE: 'A field of the request has an invalid value',
  INVALID_VALUE: 'The schema of the bucket refuses the value of a write',
  IDEMPOTENCY_KEY_REUSED: 'A different request has used the idempotency key',
  HAS_SIBLINGS: 'The key has several values; use values, resolve or get --all',
  TOO_MANY_SIBLINGS: 'The key has too many siblings; read it and write with its context',
  VERSION_SET_TOO_LARGE: 'The siblings of the key are too large together; read it and write with its context',
  TOO_MANY_BUCKETS: 'The cluster has the maximum number of buckets',
  TOO_MANY_WRITERS: 'The key cannot remember another write that may be sent twice',
  TOO_MANY_LOGINS: 'Too many passwords wait for a check',
  OVERLOADED: 'A queue of this node is full',
  SHARD_UNAVAILABLE: 'The shard that owns the key is restarting, or its node is down',
  QUORUM_NOT_MET: 'Too few replicas responded',
  NO_QUORUM: 'The node lacks a quorum, and the request has Sunwise-Quorum: required',
  NOT_READY: 'The node is not ready for this request',
  WRONG_EPOCH: 'The nodes do not agree yet on where the key is stored',
  NOT_LEADER: 'The replicas do not agree yet on the leader of the key',
  RESYNCING: 'A replica may lack data and cannot respond until it is repaired',
  TIMEOUT: 'The request timed out',
  ABORTED: 'The caller aborted the request',
  STORE_FULL: 'The memory budget of the node is used up',
  DISK_FULL: 'The disk is full',
  DISK_FAILED: 'The disk reported an error',
  LOG_CORRUPT: 'The commit log is damaged before its synced end',
  TABLE_CORRUPT: 'A table file is damaged',
  TABLE_TOO_LARGE: 'A table file would exceed its maximum size',
  CATALOG_CORRUPT: 'The catalog is damaged',
  BACKUP_CORRUPT: 'A backup is damaged',
  INVENTORY_UNUSABLE: 'The inventory of --since is missing, damaged, or of other keys',
  SOURCE_FAILED: 'The Redis server of an import cannot be read',
  DIRECTORY_LOCKED: 'Another process uses the data directory',
  DIRECTORY_UNUSABLE: 'The data directory cannot be used',
  ADDRESS_IN_USE: 'The address is in use by another process',
  ADDRESS_UNAVAILABLE: 'This machine does not have the address',
  ADDRESS_REFUSED: 'The address is not loopback and the server is not secured',
  BAD_CONFIG: 'The configuration is invalid',
  INVALID_STORED_VALUE: 'The schema of the bucket refuses a value that was read',
  NOT_RESIDENT: 'The read needs other nodes; use the asynchronous read',
  CLOSED: 'The store is closed',
  WORKERS_FAILED: 'The storage of the shards failed too often; the node has stopped',
  INTERNAL: 'A bug in Sunwise',
  ORIGIN_REFUSED: 'Web pages of other origins may not use the server',
  REQUEST_TIMEOUT: 'The request did not arrive in time',
  HEADERS_TOO_LARGE: 'The request headers are larger than the limit',
}

export type SunwiseErrorOptions = {
  readonly outcome?: Outcome | undefined
  readonly cause?: unknown
  /** Extra members of the problem document, such as the current `etag` after a failed precondition. */
  readonly extra?: Readonly<Record<string, unknown>> | undefined
}

/**
 * An operational failure. `message` says what failed, on what, and what to do next. Programs use
 * `code`, `status`, `outcome` and `retryable`.
 */
export class SunwiseError extends Error {
  override name = 'SunwiseError'
  /** Names the failure. Unlike the message, it is stable. */
  readonly code: ErrorCode
  /** The HTTP status that belongs to the code. */
  readonly status: number
  /** Whether anything was written. Only `none` means that the data is unchanged. */
  readonly outcome: Outcome
  /** Whether the same request can succeed later without a change. */
  readonly retryable: boolean
  /** Details, such as the current `etag` after a failed precondition. */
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

/** Returns the reason under which every protocol counts an error. A BAD_KEY has `bytesMax` if it is too long. */
export const refusalReasonOf = ({ code, extra }: Pick<SunwiseError, 'code' | 'extra'>): ErrorReason | undefined =>
  code === 'BAD_KEY' && extra?.['bytesMax'] !== undefined ? 'too_large' : ErrorTable[code].refusal

/** Returns the message for an error that a shard or another node reported by its code alone. */
export function messageOf(code: ErrorCode): string {
  if (code === 'OUT_OF_BOUNDS') return `${ErrorTitles[code]}; the key is unchanged. Read it to see its total`
  if (code === 'TOO_MANY_WRITERS')
    return `${ErrorTitles[code]}. Bring back the replicas that are away, try again in a minute, or write without a context`
  if (code === 'TABLE_CORRUPT')
    return (
      'A table file is damaged; "sunwise verify" shows which. A cluster repairs it from other replicas. ' +
      'On a single node, restore a backup, or drop the damaged data with "sunwise start --salvage"'
    )
  return ErrorTitles[code]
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
