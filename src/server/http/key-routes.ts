/**
 * `GET|HEAD|PUT|DELETE /v1/kv/{bucket}/{key...}`: the routes with most of the load. They bypass the
 * router, decode keys directly from the request target and create no promises.
 *
 * Contexts and preconditions are separate. `Sunwise-Context` names the versions that a write
 * replaces, and never makes it fail. `If-Match` and `If-None-Match` can.
 */
import { SunwiseError } from '../../base/errors.ts'
import { checkQuorum } from '../../replication/quorum.ts'
import type { Bucket, ReadOptions, ReadResponse, WriteOptions, WriteResponse } from '../../replication/requests.ts'
import { freeBuffer } from './byte-accumulator.ts'
import type { Front } from './front.ts'
import type { NodeRequest } from './node-request.ts'
import { keyParameters, parseQuery, type Query } from './query.ts'
import { checkBodyEncoding, collectBody } from './request-body.ts'
import { checkContentType, parseContext, parseEntityTags, parseSession } from './request-fields.ts'
import {
  octetStream,
  pushContentType,
  pushReceipt,
  pushSession,
  pushVersion,
  siblingsJson,
  valueBytesOf,
} from './stored-value.ts'
import { bucketNameOf, KeyDecoder } from './target.ts'

/** Start of the paths of single keys. */
export const keyPathStart = '/v1/kv/'

/** The methods that a key supports, as in an Allow field. */
export const keyMethods = 'GET, HEAD, PUT, DELETE'

const plainRead: ReadOptions = Object.freeze({})

/**
 * Returns the bucket named by a raw path segment.
 * @throws SunwiseError `BAD_BUCKET`, `BUCKET_NOT_FOUND`
 */
export function findBucket(front: Front, segment: string): Bucket {
  const bucket = front.buckets.find(segment)
  if (bucket !== undefined) return bucket
  const name = bucketNameOf(segment)
  const decoded = name === segment ? undefined : front.buckets.find(name)
  if (decoded !== undefined) return decoded
  throw front.buckets.missing(name)
}

function readOptionsOf({ r, timeoutMs }: Readonly<Query>, session: string | undefined): ReadOptions {
  if (session !== undefined) return { r, timeoutMs, session: parseSession(session) }
  return r === undefined && timeoutMs === undefined ? plainRead : { r, timeoutMs }
}

function writeOptionsOf(
  request: NodeRequest,
  query: Readonly<Query>,
  contentType: string | undefined,
  ownsKey: boolean,
): WriteOptions {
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
  return {
    r: query.r,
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
    session: fields.session === undefined ? undefined : parseSession(fields.session),
  }
}

/** Returns whether a Prefer field requests the stored value in the response (RFC 7240). */
function prefersRepresentation(prefer: string | undefined): boolean {
  if (prefer === undefined) return false
  return prefer.split(',').some((preference) => /^\s*return\s*=\s*"?representation"?\s*(;|$)/i.test(preference))
}

/** The routes of single keys. Each thread needs its own instance. */
export class KeyRoutes {
  readonly #front: Front
  readonly #keys = new KeyDecoder()

  constructor(front: Front) {
    this.#front = front
  }

  /**
   * Handles a request for a key. `slash` is the index of the `/` after the bucket, `questionMark`
   * that of the query, or -1.
   * @throws SunwiseError that the caller sends as the response. The coordinator was not called then
   */
  handle(request: NodeRequest, slash: number, questionMark: number): void {
    switch (request.method) {
      case 'GET':
      case 'HEAD':
        this.#get(request, slash, questionMark)
        break
      case 'PUT':
        this.#put(request, slash, questionMark)
        break
      case 'DELETE':
        this.#delete(request, slash, questionMark)
        break
      default:
        request.failWith(
          'METHOD_NOT_ALLOWED',
          `The allowed methods for a key are ${keyMethods}`,
          undefined,
          undefined,
          ['Allow', keyMethods],
        )
    }
  }

  #bucket(request: NodeRequest, slash: number): Bucket {
    return findBucket(this.#front, request.target.slice(keyPathStart.length, slash))
  }

  /** Returns the key of a request. It is valid until the next key is decoded. */
  #key(request: NodeRequest, slash: number, questionMark: number, key64: boolean): Uint8Array {
    const { target } = request
    const end = questionMark === -1 ? target.length : questionMark
    return key64 ? this.#keys.decode64(target, slash + 1, end) : this.#keys.decode(target, slash + 1, end)
  }

  #get(request: NodeRequest, slash: number, questionMark: number): void {
    const query = parseQuery(request.target, questionMark, keyParameters.get)
    const bucket = this.#bucket(request, slash)
    checkQuorum('r', query.r, bucket)
    const key = this.#key(request, slash, questionMark, query.key64)
    this.#front.coordinator.get(bucket, key, readOptionsOf(query, request.fields.session), (error, response) => {
      try {
        if (response !== undefined) respondToRead(request, query, response)
        else request.crash(error)
      } catch (thrown) {
        request.crash(thrown)
      }
    })
  }

  #put(request: NodeRequest, slash: number, questionMark: number): void {
    const query = parseQuery(request.target, questionMark, keyParameters.put)
    const bucket = this.#bucket(request, slash)
    checkQuorum('w', query.w, bucket)
    checkBodyEncoding(request)
    const { fields } = request
    if (fields.contentLength === undefined && fields.transferEncoding === undefined) {
      throw new SunwiseError(
        'BAD_REQUEST',
        'The request has no value: send a body, or Content-Length: 0 for an empty one',
      )
    }
    const contentType = fields.contentType === undefined ? undefined : checkContentType(fields.contentType)
    const options = writeOptionsOf(request, query, contentType, true)
    // Copied, because the decoder reuses its memory before the body arrives. The coordinator may
    // keep the copy.
    const key = Buffer.from(this.#key(request, slash, questionMark, query.key64))
    const bytesMax = Math.min(this.#front.limits.valueBytesMax, bucket.valueBytesMax)
    collectBody(request, bytesMax, 'VALUE_TOO_LARGE', (value) => {
      this.#front.coordinator.put(bucket, key, value, options, (error, response) => {
        try {
          if (response === undefined) request.crash(error)
          else if (
            response.siblings === 1 &&
            prefersRepresentation(fields.prefer) &&
            request.reserveResponse(value.length)
          ) {
            const headers = writeHeaders(response, query.receipt)
            headers.push('Preference-Applied', 'return=representation')
            pushContentType(headers, contentType ?? octetStream)
            request.respond(200, headers, value)
          } else request.respond(204, writeHeaders(response, query.receipt), undefined)
        } catch (thrown) {
          request.crash(thrown)
        }
      })
      // The coordinator has copied the value, unless the write waits for a session. The response
      // may still need it if the client sent a Prefer field.
      if (options.session === undefined && fields.prefer === undefined) freeBuffer(value)
    })
  }

  #delete(request: NodeRequest, slash: number, questionMark: number): void {
    const query = parseQuery(request.target, questionMark, keyParameters.delete)
    const bucket = this.#bucket(request, slash)
    checkQuorum('w', query.w, bucket)
    const options = writeOptionsOf(request, query, undefined, false)
    const key = this.#key(request, slash, questionMark, query.key64)
    this.#front.coordinator.delete(bucket, key, options, (error, response) => {
      try {
        if (response === undefined) request.crash(error)
        else request.respond(204, writeHeaders(response, query.receipt), undefined)
      } catch (thrown) {
        request.crash(thrown)
      }
    })
  }
}

function writeHeaders(response: WriteResponse, isWhole: boolean): string[] {
  const headers: string[] = []
  pushVersion(headers, response)
  if (response.siblings > 1) headers.push('Sunwise-Siblings', String(response.siblings))
  if (response.expiresAtMs !== undefined) headers.push('Sunwise-Expires', String(response.expiresAtMs))
  pushReceipt(headers, response.receipt, isWhole)
  return headers
}

/** Evaluates `If-Match` and `If-None-Match` of a read (RFC 9110 section 13.2.2). */
function conditionOf(request: NodeRequest, response: ReadResponse): 'proceed' | 'unmodified' | 'failed' {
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
  request: NodeRequest,
  { siblings, receipt: isWhole }: Readonly<Query>,
  response: ReadResponse,
): void {
  const headers: string[] = []
  const winner = response.values[0]
  if (winner === undefined) {
    if (response.context !== undefined) pushVersion(headers, { ...response, etag: undefined })
    else pushSession(headers, response.session)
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
      pushSession(headers, response.session)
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
  if (siblings === 'all' || (count > 1 && siblings !== 'winner')) {
    pushReceipt(headers, response.receipt, isWhole)
    // The values are sent as base64.
    if (!request.reserveResponse(Math.ceil((valueBytesOf(response) * 4) / 3))) return request.failOverloaded()
    request.respondJson(siblings === 'all' ? 200 : 300, headers, siblingsJson(response.values))
    return
  }
  if (!request.reserveResponse(winner.value.length)) return request.failOverloaded()
  if (winner.expiresAtMs !== undefined) headers.push('Sunwise-Expires', String(winner.expiresAtMs))
  pushContentType(headers, winner.contentType)
  pushReceipt(headers, response.receipt, isWhole)
  request.respond(200, headers, winner.value)
}
