/**
 * Checks the credentials and the role of a request, and sends the refusals. The fast path hands a
 * request over to fastify (app.ts) if it cannot accept its credentials at once.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { tooManyConnections } from '../../admission.ts'
import type { Action, Caller } from '../../auth/caller.ts'
import { challenge } from '../parsing/credentials.ts'
import { bucketNameOf } from '../parsing/target.ts'
import type { HttpRequest } from './http-request.ts'

/** Returns the error for a caller that lacks a role in a bucket, or in the whole store. */
export function forbidden(caller: Caller, action: Action, bucket: string | undefined): SunwiseError {
  const scope = bucket === undefined ? 'for all buckets' : `for the bucket "${bucket}"`
  const detail = `The user "${caller.name}" does not have the role "${action}" ${scope}. Ask an admin for it`
  return new SunwiseError('FORBIDDEN', detail, { extra: { role: action, bucket } })
}

/** Responds with an error. A 401 also gets the `WWW-Authenticate` header. */
export function refuse(request: HttpRequest, thrown: unknown): void {
  if (!(thrown instanceof SunwiseError) || thrown.code !== 'UNAUTHENTICATED') request.crash(thrown)
  else request.failWithHeaders(thrown.code, thrown.message, ['WWW-Authenticate', challenge])
}

/**
 * Calls `proceed` if the request's credentials allow an action now. `segment` is the bucket's
 * segment of the path, or undefined for the whole store. Refusals and the exceptions of `proceed`
 * go to `fail`.
 *
 * Call it again after each wait that the client controls. Otherwise a client could send its
 * headers, hold back the body until its token is revoked, and still have the write applied. For
 * credentials that were accepted before, a call costs only a lookup.
 */
export function authorize(
  request: HttpRequest,
  action: Action,
  segment: string | undefined,
  proceed: (caller: Caller) => void,
  fail: (thrown: unknown) => void = (thrown) => refuse(request, thrown),
): void {
  const { connection, remoteAddress } = request
  const { credentials } = request.httpContext
  const { authorization = '' } = request.fields
  const isKnown = credentials.known(request.fields.authorization, remoteAddress) !== undefined
  // The credentials are missing, revoked or not checked yet, so the limits for unauthenticated
  // connections apply again. Otherwise a client with a revoked token would keep its user's share.
  if (!isKnown) connection.permit.logOut()
  // The authenticator delays each refusal. A client that has pipelined many requests with the same
  // wrong token would wait for that delay once per request, so only the first one is delayed.
  const refused = connection.refusedToken
  if (refused?.authorization === authorization && !isKnown) return fail(refused.error)
  credentials.verify(request.fields.authorization, remoteAddress, (error, caller) => {
    // Only the refusal of a token or a session is remembered. A password may be refused merely
    // because too many logins are waiting, and must then be checked again.
    if (error !== undefined && /^bearer /i.test(authorization)) connection.refusedToken = { authorization, error }
    // The client may have disconnected while its password waited for the check.
    if (request.over || request.gone) return request.drop()
    try {
      if (caller === undefined) throw error
      const wasUnauthenticated = connection.user === undefined
      if (!request.logIn(caller.requester)) {
        connection.dismiss()
        throw tooManyConnections
      }
      // An unauthenticated connection leaves the body in the socket (handover.ts). Wake the
      // connection, so that it reads the body now.
      if (wasUnauthenticated) request.httpContext.scheduler.add(connection)
      const bucket = segment === undefined ? undefined : bucketNameOf(segment)
      if (!caller.may(action, bucket)) throw forbidden(caller, action, bucket)
      proceed(caller)
    } catch (thrown) {
      fail(thrown)
    }
  })
}

/** Calls `use` with the caller of a request. It requires only `monitor`, which every user has. */
export function withCaller(request: HttpRequest, use: (caller: Caller) => void): void {
  authorize(request, 'monitor', undefined, use)
}
