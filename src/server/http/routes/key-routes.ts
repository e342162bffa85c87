/**
 * Handles `GET|HEAD|PUT|POST|PATCH|DELETE /v1/kv/{bucket}/{key...}`, which value-routes.ts
 * declares. These routes carry most of the load. The fast path and fastify call the same functions
 * here, which create no promises for a single key. The fast path also takes short pages of lists,
 * such as the latest ten keys of a tag. key-responses.ts encodes the responses.
 *
 * Contexts and preconditions are separate. `Sunwise-Context` names the versions that a write
 * replaces, and a stale one does not fail the write. `If-Match` and `If-None-Match` can fail it.
 */

import { noBytes } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import { checkQuorum } from '../../../cluster/quorum.ts'
import { Limits } from '../../../config.ts'
import { checkIdempotencyKey } from '../../../model/idempotency-key.ts'
import type { IdentityOption, RouteOption, WithAll } from '../../../model/request-options.ts'
import type {
  ListRequestOptions,
  ReadOptions,
  ReadResponse,
  ResolvedBucket,
  WriteRequestOptions,
  WriteResponse,
} from '../../../model/requests.ts'
import type { WriteMutationKind } from '../../../model/versions/mutation.ts'
import { incrementOperand } from '../../../model/write-kinds.ts'
import { countDropped, freeBuffer } from '../../../os/free-memory.ts'
import { discardValues } from '../../../os/response-buffers.ts'
import { Operation } from '../../client-counters.ts'
import type { HttpContext } from '../http-context.ts'
import {
  acceptsLines,
  checkContentType,
  ifNoneMatchOfWrite,
  parseContext,
  parseEntityTags,
  type RequestFields,
} from '../parsing/request-fields.ts'
import { bucketNameOf, KeyDecoder } from '../parsing/target.ts'
import { forbidden, refuse } from '../requests/access.ts'
import type { HttpRequest, RequestKeys } from '../requests/http-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { checkBodyEncoding, collectBody } from '../requests/request-body.ts'
import { identityOf, keyParameters, noQuery, parseQuery, type Query } from '../schemas/query.ts'
import { discardLines, respondToRead, respondToWrite } from './key-responses.ts'
import { listOptionsOf, respondWithPage } from './list-page.ts'

/** Start of the paths of single keys. */
const keyPathStart = '/v1/kv/'

/** The fast path writes a page in one piece, so it takes only lists with at most this limit. */
const fastListKeysMax = 100
/**
 * Thrown for a request without a key that is not a short list, so that the fast path hands it over
 * to fastify. That is frequent, so the error is created only once.
 */
const notForKey = new SunwiseError('ROUTE_NOT_FOUND', 'There is no such route')

/**
 * With `borrows`, the router may reuse the memory of a response once `done` has returned. That is
 * safe because `done` encodes or copies the response at once.
 */
const plainRead: ReadOptions = Object.freeze({ borrows: true })

/**
 * Returns the bucket named by a raw path segment.
 * @throws SunwiseError `BAD_BUCKET`, `BUCKET_NOT_FOUND`
 */
export function findBucket(httpContext: HttpContext, segment: string): ResolvedBucket {
  // Names are rarely percent-encoded, so try the raw segment before decoding and checking it.
  const bucket = httpContext.buckets.find(segment)
  if (bucket !== undefined) return bucket
  const name = bucketNameOf(segment)
  const decoded = name === segment ? undefined : httpContext.buckets.find(name)
  if (decoded !== undefined) return decoded
  throw httpContext.buckets.missing(name)
}

function readOptionsOf({ user }: HttpRequest, query: Readonly<Query>): ReadOptions {
  if (user === '' && query === noQuery) return plainRead
  const options = { r: query.r, timeoutMs: query.timeoutMs, borrows: true, user: user || undefined }
  return options satisfies WithAll<ReadOptions, RouteOption<'get'>, 'siblings' | 'values'>
}

function writeOptionsOf(request: HttpRequest, query: Readonly<Query>): WriteRequestOptions {
  const { fields } = request
  const contentType = request.method === 'PUT' ? contentTypeOf(request) : undefined
  const ifNoneMatch = ifNoneMatchOfWrite(fields)
  // The identity lets the store recognize a client's retry of this write, and apply it only once.
  const identity = identityOf(query, query.isRepeat)
  return {
    w: query.w,
    timeoutMs: query.timeoutMs,
    context: fields.context === undefined ? undefined : parseContext(fields.context),
    ifMatch: fields.ifMatch === undefined ? undefined : parseEntityTags('If-Match', fields.ifMatch),
    ifNoneMatch,
    ttlMs: query.ttlMs,
    expiresAtMs: query.expiresAtMs,
    contentType,
    durability: query.durability,
    identity,
    idempotencyKey: checkIdempotencyKey(fields.idempotencyKey),
    // The name is empty in a store without users.
    user: request.requester.name || undefined,
    signal: request.connection.signal,
    borrows: true,
  } satisfies WithAll<WriteRequestOptions, RouteOption<WriteMutationKind>, IdentityOption | 'increment' | 'min' | 'max'>
}

const routes = {
  get: { op: 'get', operation: Operation.get, parameters: keyParameters.get },
  put: { op: 'put', operation: Operation.put, parameters: keyParameters.put },
  delete: { op: 'delete', operation: Operation.delete, parameters: keyParameters.delete },
  edit: { op: 'edit', operation: Operation.edit, parameters: keyParameters.edit },
  /** A POST is an increment or a touch, depending on its query (`kindOfPost`). */
  post: { op: undefined, operation: undefined, parameters: keyParameters.post },
} as const

/** Returns the route of a method other than GET and HEAD. */
function writeRouteOf(method: string) {
  if (method === 'PUT') return routes.put
  if (method === 'DELETE') return routes.delete
  return method === 'PATCH' ? routes.edit : routes.post
}

const keyDecoder = new KeyDecoder()
/**
 * Decodes the key of a request that has ended. That can happen while another request still uses the
 * buffer of `keyDecoder`.
 */
const endedKeyDecoder = new KeyDecoder()

/** A checked request for a key. The fast path reuses it together with its `request`. */
export class KeyOperation implements RequestKeys {
  readonly keyCount = 1
  readonly request: HttpRequest
  op: 'get' | 'list' | WriteMutationKind = 'get'
  bucket!: ResolvedBucket
  /** Valid only until the next operation is parsed, unless `keepKey` was called. */
  key: Uint8Array = noBytes
  query = noQuery
  options: ReadOptions & WriteRequestOptions = plainRead
  /** The operand of an increment. The caller sets the body of a put or an edit. */
  value: Uint8Array | undefined = undefined
  /** Maximum size of the value. */
  valueBytesMax = 0
  /**
   * Caches the options of the latest write without a query. The parser returns the same `fields`
   * object while a client repeats its headers, so such writes allocate no options.
   */
  #plainWrite: { readonly fields: RequestFields; readonly options: WriteRequestOptions } | undefined

  constructor(request: HttpRequest) {
    this.request = request
  }

  /**
   * Checks the target and the fields of the request.
   * @throws SunwiseError that the caller sends as the response
   */
  parse(): void {
    const { request } = this
    const { httpContext, method, target, safe } = request
    const questionMark = target.indexOf('?')
    const end = questionMark === -1 ? target.length : questionMark
    const slash = target.indexOf('/', keyPathStart.length)
    if (slash === -1 || slash > end) return this.#parseList(questionMark)
    const route = safe ? routes.get : writeRouteOf(method)
    if (route.op !== undefined) request.operation = route.operation
    const query = parseQuery(target, questionMark, route.parameters)
    this.query = query
    this.op = route.op ?? kindOfPost(request, query)
    if (route.op === undefined) request.operation = Operation[this.op]
    if (this.op === 'edit') checkBodyEncoding(request)
    this.value = this.op === 'increment' ? incrementOperand(query.increment, query) : undefined
    this.bucket = request.bucket = findBucket(httpContext, target.slice(keyPathStart.length, slash))
    if (safe) checkQuorum('r', query.r, this.bucket)
    else checkQuorum('w', query.w, this.bucket)
    this.options = safe ? readOptionsOf(request, query) : this.#writeOptions()
    this.key = query.key64 ? keyDecoder.decode64(target, slash + 1, end) : keyDecoder.decode(target, slash + 1, end)
    request.keys = this
    this.valueBytesMax = Math.min(httpContext.limits.valueBytesMax, this.bucket.valueBytesMax)
  }

  #parseList(questionMark: number): void {
    const { request } = this
    const { httpContext, method, target, fields } = request
    if (method !== 'GET' || acceptsLines(fields.accept)) throw notForKey
    const query = parseQuery(target, questionMark, keyParameters.list)
    if ((query.limit ?? Limits.listLimitDefault) > fastListKeysMax) throw notForKey
    request.operation = Operation.list
    this.op = 'list'
    this.query = query
    this.bucket = request.bucket = findBucket(httpContext, target.slice(keyPathStart.length, questionMark))
    checkQuorum('r', query.r, this.bucket)
    // The default limit is above `fastListKeysMax`, so only a query with a limit gets here.
    this.options = listOptionsOf(query, query.limit!, query.cursor)
    this.key = noBytes
  }

  /** Decodes the key again, because `key` has been overwritten by the time that the request ends. */
  keyAt(): Uint8Array {
    const { target } = this.request
    const start = target.indexOf('/', keyPathStart.length) + 1
    const end = target.includes('?') ? target.indexOf('?') : target.length
    return this.query.key64 ? endedKeyDecoder.decode64(target, start, end) : endedKeyDecoder.decode(target, start, end)
  }

  readsAt(): boolean {
    return this.request.safe
  }

  /** Copies the key, so that the operation can wait. */
  keepKey(): void {
    this.key = Buffer.from(this.key)
  }

  #writeOptions(): WriteRequestOptions {
    const { request, query } = this
    if (query !== noQuery) return writeOptionsOf(request, query)
    const { fields, requester } = request
    if (this.#plainWrite?.fields !== fields || (this.#plainWrite.options.user ?? '') !== requester.name)
      this.#plainWrite = { fields, options: writeOptionsOf(request, query) }
    return this.#plainWrite.options
  }

  /** Sends the router's response to the client. */
  readonly done = (error: SunwiseError | undefined, response: ReadResponse | WriteResponse | undefined): void => {
    const { request } = this
    try {
      if (response === undefined) request.crash(error)
      else if (request.safe) sendRead(this, response as ReadResponse)
      else respondToWrite(this, response as WriteResponse)
    } catch (thrown) {
      discardLines()
      request.crash(thrown)
    }
  }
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
  const message = 'A POST to a key needs the parameter ttl or increment; use PUT to write a value'
  throw new SunwiseError('BAD_REQUEST', message)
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

/** Runs an operation and sends its response. Never throws. */
export function runKeyOperation({ request, op, bucket, key, value, options, done }: KeyOperation): void {
  const { router } = request.httpContext
  try {
    if (request.failWithoutQuorum()) return
    if (op === 'get') router.get(bucket, key, options, done)
    else if (op === 'list') respondWithPage(request, bucket, options as ListRequestOptions)
    else router.mutate(bucket, { op, key, value, options }, done)
  } catch (thrown) {
    request.crash(thrown)
  }
}

/**
 * Checks access again, and runs an operation that has waited since the first check. A client can
 * prolong that wait, for example by holding back the body. Without this check, its write would be
 * applied after its token was revoked.
 */
export function runIfStillAllowed(operation: KeyOperation): void {
  const { request } = operation
  const caller = request.httpContext.credentials.known(request.fields.authorization, request.remoteAddress)
  const action = request.safe ? 'read' : 'write'
  const { name } = operation.bucket
  if (caller?.may(action, name) === true) runKeyOperation(operation)
  else if (caller !== undefined) refuse(request, forbidden(caller, action, name))
  else refuse(request, new SunwiseError('UNAUTHENTICATED', 'The credentials were revoked while the request waited'))
}

/** Runs an operation that has waited since it was parsed, with what remains of its timeout. */
export function runLate(operation: KeyOperation): void {
  const { request, query } = operation
  request.waitedMs = request.httpContext.clock.monotonicMs() - request.startedAtMs
  const timeoutMs = (query.timeoutMs ?? Limits.timeoutMsDefault) - Math.floor(request.waitedMs + request.queuedMs)
  if (timeoutMs <= 0) return request.failLate()
  operation.options = { ...operation.options, timeoutMs }
  runIfStillAllowed(operation)
}

/**
 * Serves a request for a key that was handed to fastify.
 * @throws SunwiseError that the caller sends as the response. The router was not called then
 */
export function handleKey(request: NodeHttpRequest): void {
  const operation = new KeyOperation(request)
  operation.parse()
  request.httpContext.hasServedKeys = true
  // Only an edit and a put have a body.
  if (operation.op !== 'put' && operation.op !== 'edit') return runKeyOperation(operation)
  // Other requests overwrite the buffer of the key while the body arrives.
  operation.keepKey()
  collectBody(request, operation.valueBytesMax, 'VALUE_TOO_LARGE', (value) => {
    operation.value = value
    if (request.waitedMs > 0) operation.options = { ...operation.options, timeoutMs: request.leftMs }
    runIfStillAllowed(operation)
    // The router has copied the value. The response may still need it if the client sent a
    // Prefer field.
    if (request.fields.prefer === undefined) freeBuffer(value)
  })
}

/**
 * Responds to a read, and frees the values that it does not send as they are. If there is no memory
 * for the response, it drops them, because thousands of reads may wait.
 */
function sendRead(operation: KeyOperation, response: ReadResponse): void {
  // Sending may start the next read, which overwrites a borrowed response.
  const { values } = response
  const lackingBytes = respondToRead(operation, response)
  const freedBytes = discardValues(values)
  if (lackingBytes === 0) return
  countDropped(Math.max(0, lackingBytes - freedBytes))
  readAgain(operation, lackingBytes)
}

/** Reads a key again once there is memory for a response of `bytes`. */
function readAgain(operation: KeyOperation, bytes: number): void {
  const { request } = operation
  operation.key = Buffer.from(operation.keyAt())
  request.waitedMs = request.httpContext.clock.monotonicMs() - request.startedAtMs
  request
    .awaitResponseMemory(bytes, request.leftMs)
    .then(() => runLate(operation))
    .catch((error) => request.crash(error))
}
