/**
 * The declaration of a route. Each route is declared once, beside its handler. The declaration
 * gives the access rule, the schemas that validate requests, and the OpenAPI document.
 */

import type { ErrorCode } from '../../base/errors.ts'
import type { ObjectSchema, Schema } from '../../base/json-schema.ts'
import { refusalCodes } from '../../model/write-kinds.ts'
import type { Action } from '../auth/caller.ts'
import { refuse } from './requests/access.ts'
import type { HttpRequest } from './requests/http-request.ts'
import type { NodeHttpRequest } from './requests/node-request.ts'
import type { RequestHeaderName, ResponseHeaderName } from './schemas/header-names.ts'
import type { Query } from './schemas/query.ts'

/**
 * Who may call a route: anybody, or users who have a role. If the path has a `{bucket}`, they need
 * the role for that bucket, and otherwise for the whole store (`Caller.may`).
 */
export type Access = 'public' | Action

/** The validated parts of a request. */
export type RouteInput<Body> = {
  /** The decoded parameters of the path. Only `key` is still percent-encoded. */
  readonly params: Readonly<Record<'bucket' | 'key' | 'name' | 'id' | 'compaction', string>>
  readonly query: Readonly<Query>
  readonly body: Body
}

export type RouteResponse = {
  readonly description: string
  readonly headers?: readonly ResponseHeaderName[]
  /** Media types and their schemas. Missing for a response without a body. */
  readonly content?: Readonly<Record<string, Schema>>
}

export type Route<Body = unknown> = {
  readonly operationId: string
  /** A GET route also serves HEAD, unless the path has its own HEAD route. */
  readonly method: 'GET' | 'HEAD' | 'PUT' | 'DELETE' | 'POST' | 'PATCH'
  /** The path in OpenAPI form. `{key}` matches the rest of the path, slashes included. */
  readonly path: string
  readonly access: Access
  readonly summary: string
  /**
   * Whether the route accepts requests as load balancers and metrics scrapers send them. These send
   * no Host or their own name, some add query parameters to bypass caches, and haproxy uses
   * OPTIONS. The usual checks would refuse such a request, and the node would look unhealthy.
   */
  readonly isProbe?: true
  /** The names of the route's query parameters, from `parametersOf`. */
  readonly query?: readonly string[]
  readonly headers?: readonly RequestHeaderName[]
  /** A small JSON object, which is read and validated before the handler runs. */
  readonly body?: ObjectSchema
  /** Media types and schemas of a body that the handler reads and checks while it arrives. */
  readonly streamedBody?: Readonly<Record<string, Schema>>
  readonly responses: Readonly<Record<number, RouteResponse>>
  /** Error codes in addition to those that follow from the rest of the declaration. */
  readonly errors?: readonly ErrorCode[]
  /** Responds through `request`. @throws SunwiseError that becomes the response */
  handle(request: NodeHttpRequest, input: RouteInput<Body>): void
}

/** Declares a response with a JSON body. */
export function jsonResponse(description: string, schema: Schema): RouteResponse {
  return { description, content: { 'application/json': schema } }
}

/** Responds with a JSON document and status 200. */
export function respondWith(request: HttpRequest, document: unknown): void {
  request.respondJson(200, [], JSON.stringify(document))
}

/** Repeats the `etag` of a document in the header, where it is for a key. */
export function respondTagged(request: HttpRequest, document: object, status = 200, headers: string[] = []): void {
  const tag = 'etag' in document ? ['ETag', `"${document.etag}"`] : []
  request.respondJson(status, [...headers, ...tag], JSON.stringify(document))
}

/** Returns a callback that passes a result to `respond`, and responds to all errors itself. */
export function responding<Result>(
  request: HttpRequest,
  respond: (result: Result) => void = (result) => respondWith(request, result),
): (error: unknown, result?: Result) => void {
  return (error, result) => {
    try {
      if (error === undefined) respond(result as Result)
      else refuse(request, error)
    } catch (thrown) {
      request.crash(thrown)
    }
  }
}

/** The errors of every request that reads keys. */
export const readErrors: readonly ErrorCode[] = [
  'BAD_KEY',
  'BAD_QUORUM',
  'BAD_TIMEOUT',
  'BUCKET_NOT_FOUND',
  'OVERLOADED',
  'SHARD_UNAVAILABLE',
  'RESYNCING',
  'QUORUM_NOT_MET',
  'NO_QUORUM',
  'TIMEOUT',
]

/** The errors of every request that writes keys. */
export const writeErrors: readonly ErrorCode[] = [
  ...readErrors,
  'BAD_CONTEXT',
  'NEEDS_STRONG_BUCKET',
  ...refusalCodes,
  'TOO_MANY_SIBLINGS',
  'IDEMPOTENCY_KEY_REUSED',
  'VERSION_SET_TOO_LARGE',
  'STORE_FULL',
  'DISK_FULL',
  'DISK_FAILED',
]
