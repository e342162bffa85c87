/**
 * `GET|HEAD|PUT|POST|DELETE /v1/kv/{bucket}/{key...}`: the routes with most of the load. The fast
 * path and fastify call the same functions, which create no promises.
 *
 * Contexts and preconditions are separate. `Sunwise-Context` names the versions that a write
 * replaces, and never makes it fail. `If-Match` and `If-None-Match` can.
 */

import { checkIdempotencyKey } from '../../api/idempotency-key.ts'
import { incrementOperand, writeKinds } from '../../api/write-kinds.ts'
import { SunwiseError } from '../../base/errors.ts'
import { freeBuffer } from '../../os/free-memory.ts'
import { checkQuorum } from '../../replication/quorum.ts'
import type {
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../replication/requests.ts'
import type { WriteMutationKind } from '../../versions/mutation.ts'
import { Operation } from '../client-counters.ts'
import { forbidden, refuse } from './access.ts'
import type { HttpContext } from './http-context.ts'
import type { HttpRequest } from './http-request.ts'
import type { NodeHttpRequest } from './node-request.ts'
import { identityOf, keyParameters, parseQuery, type Query } from './query.ts'
import { checkBodyEncoding, collectBody } from './request-body.ts'
import { checkContentType, parseContext, parseEntityTags } from './request-fields.ts'
import { octetStream, pushContentType, pushReceipt, pushVersion, siblingsJson, valueBytesOf } from './stored-value.ts'
import { bucketNameOf, KeyDecoder } from './target.ts'

/** Start of the paths of single keys. */
export const keyPathStart = '/v1/kv/'

/** This error is created only once, because the fast path throws it for every list request. */
const notForKey = new SunwiseError('ROUTE_NOT_FOUND', 'There is no such route')

const plainRead: ReadOptions = Object.freeze({})

/**
 * Returns the bucket named by a raw path segment.
 * @throws SunwiseError `BAD_BUCKET`, `BUCKET_NOT_FOUND`
 */
export function findBucket(httpContext: HttpContext, segment: string): ResolvedBucket {
  const bucket = httpContext.buckets.find(segment)
  if (bucket !== undefined) return bucket
  const name = bucketNameOf(segment)
  const decoded = name === segment ? undefined : httpContext.buckets.find(name)
  if (decoded !== undefined) return decoded
  throw httpContext.buckets.missing(name)
}

function readOptionsOf({ r, timeoutMs }: Readonly<Query>): ReadOptions {
  return r === undefined && timeoutMs === undefined ? plainRead : { r, timeoutMs }
}

function writeOptionsOf(
  request: HttpRequest,
  query: Readonly<Query>,
  contentType: string | undefined,
  ownsKey: boolean,
): WriteRequestOptions {
  const { fields } = request
  let ifNoneMatch: '*' | undefined
  if (fields.ifNoneMatch !== undefined) {
    if (fields.ifNoneMatch.trim() !== '*') {
      throw new SunwiseError(
        'BAD_REQUEST',
        'A write supports only If-None-Match: *, which requires that the key has no value',
      )
    }
    ifNoneMatch = '*'
  }
  const identity = identityOf(query, query.isRepeat)
  return {
    w: query.w,
    sloppy: query.sloppy,
    timeoutMs: query.timeoutMs,
    context: fields.context === undefined ? undefined : parseContext(fields.context),
    ifMatch: fields.ifMatch === undefined ? undefined : parseEntityTags('If-Match', fields.ifMatch),
    ifNoneMatch,
    ttlMs: query.ttlMs,
    expiresAtMs: query.expiresAtMs,
    contentType,
    durability: query.durability,
    ownsKey,
    identity,
    idempotencyKey: checkIdempotencyKey(fields.idempotencyKey),
    user: request.requester.name || undefined,
    signal: request.connection.signal,
  }
}

/** Returns whether a Prefer field requests the stored value in the response (RFC 7240). */
function prefersRepresentation(prefer: string | undefined): boolean {
  if (prefer === undefined) return false
  return prefer.split(',').some((preference) => /^\s*return\s*=\s*"?representation"?\s*(;|$)/i.test(preference))
}

/** A checked request for a key, without the value of a put. */
export type KeyOperation = {
  readonly op: 'get' | WriteMutationKind
  readonly bucket: ResolvedBucket
  /** Unless the operation is a put, it is valid only until the next operation is parsed. */
  readonly key: Uint8Array
  readonly query: Readonly<Query>
  readonly options: ReadOptions & WriteRequestOptions
  /** Only for an increment. */
  readonly operand: Uint8Array | undefined
  /** Maximum size of the value. */
  readonly valueBytesMax: number
}

const keyDecoder = new KeyDecoder()

/**
 * Checks the target and the fields of a request for a key.
 * @throws SunwiseError that the caller sends as the response
 */
export function parseKeyOperation(request: HttpRequest): KeyOperation {
  const { httpContext, method, target, safe } = request
  const questionMark = target.indexOf('?')
  const end = questionMark === -1 ? target.length : questionMark
  const slash = target.indexOf('/', keyPathStart.length)
  if (slash === -1 || slash > end) throw notForKey
  const isPut = method === 'PUT'
  const route = safe ? 'get' : isPut ? 'put' : method === 'DELETE' ? 'delete' : 'post'
  if (route !== 'post') request.operation = Operation[route]
  const query = parseQuery(target, questionMark, keyParameters[route])
  const op = route === 'post' ? kindOfPost(request, query) : route
  request.operation = Operation[op]
  const operand = op === 'increment' ? incrementOperand(query.increment, query) : undefined
  const bucket = findBucket(httpContext, target.slice(keyPathStart.length, slash))
  if (safe) checkQuorum('r', query.r, bucket)
  else checkQuorum('w', query.w, bucket)
  const contentType = isPut ? contentTypeOf(request) : undefined
  const options = safe ? readOptionsOf(query) : writeOptionsOf(request, query, contentType, isPut)
  const key = query.key64 ? keyDecoder.decode64(target, slash + 1, end) : keyDecoder.decode(target, slash + 1, end)
  const valueBytesMax = Math.min(httpContext.limits.valueBytesMax, bucket.valueBytesMax)
  // The coordinator may keep the key of a put.
  return { op, bucket, key: isPut ? Buffer.from(key) : key, query, options, operand, valueBytesMax }
}

/** Returns the write that the query of a POST asks for. */
function kindOfPost({ fields }: HttpRequest, query: Readonly<Query>): WriteMutationKind {
  if ((fields.contentLength ?? '0') !== '0' || fields.transferEncoding !== undefined) {
    throw new SunwiseError('BAD_REQUEST', 'A POST to a key takes no body; use PUT to write a value')
  }
  if (query.increment !== undefined) return 'increment'
  if ((query.min ?? query.max) !== undefined) {
    throw new SunwiseError('BAD_REQUEST', 'The parameters min and max limit an increment; add the parameter increment')
  }
  if ((query.ttlMs ?? query.expiresAtMs) !== undefined) return 'touch'
  throw new SunwiseError(
    'BAD_REQUEST',
    'A POST to a key needs the parameter ttl or increment; use PUT to write a value',
  )
}

/** Checks the fields that describe the body of a put, and returns its content type. */
function contentTypeOf(request: HttpRequest): string | undefined {
  checkBodyEncoding(request)
  const { contentLength, transferEncoding, contentType } = request.fields
  if (contentLength === undefined && transferEncoding === undefined) {
    const message = 'The request has no value: send a body, or Content-Length: 0 for an empty one'
    throw new SunwiseError('BAD_REQUEST', message)
  }
  return contentType === undefined ? undefined : checkContentType(contentType)
}

/** Runs an operation and sends its response. Only a put has a `value`. Never throws. */
export function runKeyOperation(request: HttpRequest, operation: KeyOperation, value: Buffer | undefined): void {
  const { coordinator } = request.httpContext
  const { op, bucket, key, options } = operation
  const done = (error: SunwiseError | undefined, response: ReadResponse | WriteResponse | undefined): void => {
    try {
      if (response === undefined) request.crash(error)
      else if (request.safe) respondToRead(request, operation.query, response as ReadResponse)
      else respondToWrite(request, operation, value, response as WriteResponse)
    } catch (thrown) {
      request.crash(thrown)
    }
  }
  try {
    if (op === 'get') coordinator.get(bucket, key, options, done)
    else coordinator.mutate(bucket, { op, key, value: value ?? operation.operand, options }, done)
  } catch (thrown) {
    request.crash(thrown)
  }
}

/**
 * Runs an operation that has waited since its access was checked, unless its user has lost the
 * right meanwhile. A client controls such waits, and could otherwise outlast a revocation.
 */
export function runIfStillAllowed(request: HttpRequest, operation: KeyOperation, value: Buffer | undefined): void {
  const caller = request.httpContext.credentials.known(request.fields.authorization, request.remoteAddress)
  const action = request.safe ? 'read' : 'write'
  const { name } = operation.bucket
  if (caller?.may(action, name) === true) runKeyOperation(request, operation, value)
  else if (caller !== undefined) refuse(request, forbidden(caller, action, name))
  else refuse(request, new SunwiseError('UNAUTHENTICATED', 'The credentials were revoked while the request waited'))
}

/**
 * Serves a request for a key that was handed to fastify.
 * @throws SunwiseError that the caller sends as the response. The coordinator was not called then
 */
export function handleKey(request: NodeHttpRequest): void {
  const operation = parseKeyOperation(request)
  request.httpContext.hasServedKeys = true
  if (request.method !== 'PUT') return runKeyOperation(request, operation, undefined)
  collectBody(request, operation.valueBytesMax, 'VALUE_TOO_LARGE', (value) => {
    runIfStillAllowed(request, operation, value)
    // The coordinator has copied the value. The response may still need it if the client sent a
    // Prefer field.
    if (request.fields.prefer === undefined) freeBuffer(value)
  })
}

function respondToWrite(
  request: HttpRequest,
  { op, query, options }: KeyOperation,
  value: Buffer | undefined,
  response: WriteResponse,
): void {
  const headers = writeHeaders(response, query.receipt)
  if (writeKinds[op as WriteMutationKind].needsValue && response.existed === false) {
    return request.failWith('NOT_FOUND', 'There is no value under this key', undefined, undefined, headers)
  }
  if (response.value !== undefined) {
    pushContentType(headers, 'application/json')
    return request.respond(200, headers, response.value)
  }
  // The repeat of a numbered write may have changed nothing, so the key may have another value than the body.
  const isStored = response.siblings === 1 && !query.isRepeat
  const returnsValue = value !== undefined && isStored && prefersRepresentation(request.fields.prefer)
  if (!returnsValue || !request.reserveResponse(value.length)) return request.respond(204, headers, undefined)
  headers.push('Preference-Applied', 'return=representation')
  pushContentType(headers, options.contentType ?? octetStream)
  request.respond(200, headers, value)
}

function writeHeaders(response: WriteResponse, isWhole: boolean): string[] {
  const headers: string[] = []
  pushVersion(headers, response)
  if (response.siblings > 1) headers.push('Sunwise-Siblings', String(response.siblings))
  if (response.expiresAtMs !== undefined) headers.push('Sunwise-Expires', String(response.expiresAtMs))
  if (response.modifiedAtMs !== undefined) headers.push('Sunwise-Modified', String(response.modifiedAtMs))
  if (response.existed !== undefined) headers.push('Sunwise-Existed', response.existed ? '1' : '0')
  pushReceipt(headers, response.receipt, isWhole)
  return headers
}

/** Evaluates `If-Match` and `If-None-Match` of a read (RFC 9110 section 13.2.2). */
function conditionOf(request: HttpRequest, response: ReadResponse): 'proceed' | 'unmodified' | 'failed' {
  const { ifMatch, ifNoneMatch } = request.fields
  if (ifMatch !== undefined) {
    const tags = parseEntityTags('If-Match', ifMatch)
    if (tags !== '*' && (response.etag === undefined || !tags.includes(response.etag))) return 'failed'
  }
  if (ifNoneMatch !== undefined) {
    const tags = parseEntityTags('If-None-Match', ifNoneMatch)
    if (tags === '*' || tags.some((tag) => tag === response.etag)) return 'unmodified'
  }
  return 'proceed'
}

function respondToRead(
  request: HttpRequest,
  { siblings, values, receipt: isWhole }: Readonly<Query>,
  response: ReadResponse,
): void {
  const headers: string[] = []
  const winner = response.values[0]
  if (winner === undefined) {
    if (response.context !== undefined) pushVersion(headers, { ...response, etag: undefined })
    pushReceipt(headers, response.receipt, isWhole)
    request.failWith('NOT_FOUND', 'There is no value under this key', undefined, undefined, headers)
    return
  }
  const { fields } = request
  if (fields.ifMatch !== undefined || fields.ifNoneMatch !== undefined) {
    const condition = conditionOf(request, response)
    if (condition === 'failed') {
      const extra = { etag: response.etag }
      const detail = 'The ETag of the key does not match If-Match'
      request.failWith('PRECONDITION_FAILED', detail, 'none', extra, headers)
      return
    }
    if (condition === 'unmodified') {
      pushVersion(headers, response)
      pushReceipt(headers, response.receipt, isWhole)
      request.respond(304, headers, undefined)
      return
    }
  }
  pushVersion(headers, response)
  const count = response.values.length
  if (count > 1) headers.push('Sunwise-Siblings', String(count))
  if (values !== false && (siblings === 'all' || (count > 1 && siblings !== 'winner'))) {
    pushReceipt(headers, response.receipt, isWhole)
    // The values are sent as base64.
    if (!request.reserveResponse(Math.ceil((valueBytesOf(response) * 4) / 3))) return request.failOverloaded()
    request.respondJson(siblings === 'all' ? 200 : 300, headers, siblingsJson(response.values))
    return
  }
  if (winner.expiresAtMs !== undefined) headers.push('Sunwise-Expires', String(winner.expiresAtMs))
  if (winner.modifiedAtMs !== undefined) headers.push('Sunwise-Modified', String(winner.modifiedAtMs))
  if (values === false) {
    pushReceipt(headers, response.receipt, isWhole)
    return request.respond(204, headers, undefined)
  }
  if (!request.reserveResponse(winner.value.length)) return request.failOverloaded()
  pushContentType(headers, winner.contentType)
  pushReceipt(headers, response.receipt, isWhole)
  request.respond(200, headers, winner.value)
}
