/** Checks the credentials and the role of a request. */
import { SunwiseError } from '../../base/errors.ts'
import { tooManyConnections } from '../admission.ts'
import type { Action, Caller } from '../auth/caller.ts'
import { challenge } from './credentials.ts'
import type { HttpRequest } from './http-request.ts'
import type { NodeHttpRequest } from './node-request.ts'
import { bucketNameOf } from './target.ts'

/** Returns the error for a caller that lacks a role in a bucket, or in the whole store. */
export function forbidden(caller: Caller, action: Action, bucket: string | undefined): SunwiseError {
  const scope = bucket === undefined ? 'for all buckets' : `for the bucket "${bucket}"`
  const detail = `The user "${caller.name}" does not have the role "${action}" ${scope}. Ask an admin for it`
  return new SunwiseError('FORBIDDEN', detail, { extra: { role: action, bucket } })
}

/** Responds with an error, and with the challenge if the credentials were at fault. */
export function refuse(request: HttpRequest, thrown: unknown): void {
  if (!(thrown instanceof SunwiseError) || thrown.code !== 'UNAUTHENTICATED') request.crash(thrown)
  else request.failWith(thrown.code, thrown.message, 'none', undefined, ['WWW-Authenticate', challenge])
}

/**
 * Calls `proceed` if the request's credentials allow an action now. `segment` is the bucket's
 * segment of the path, or undefined for the whole store. Refusals and the exceptions of `proceed` go
 * to `fail`.
 *
 * For credentials that were accepted before, this costs one lookup. So a request calls it again
 * after each wait that its client controls, and cannot outlast a revocation.
 */
export function authorize(
  request: NodeHttpRequest,
  action: Action,
  segment: string | undefined,
  proceed: (caller: Caller) => void,
  fail: (thrown: unknown) => void = (thrown) => refuse(request, thrown),
): void {
  const { connection, remoteAddress } = request
  const { credentials } = request.httpContext
  const { authorization = '' } = request.fields
  const isKnown = credentials.known(request.fields.authorization, remoteAddress) !== undefined
  if (!isKnown) connection.permit.logOut()
  // Refuse a token at once if it was just refused on this connection. Each checked refusal is
  // delayed, so a client with a full pipeline would otherwise wait too long.
  const refused = connection.refusedToken
  if (refused?.authorization === authorization && !isKnown) return fail(refused.error)
  credentials.verify(request.fields.authorization, remoteAddress, (error, caller) => {
    if (error !== undefined && /^bearer /i.test(authorization)) connection.refusedToken = { authorization, error }
    // The check may have taken long.
    if (request.over || request.gone) return request.abandon()
    try {
      if (caller === undefined) throw error
      const wasUnauthenticated = connection.user === undefined
      if (!request.logIn(caller.requester)) {
        connection.dismiss()
        throw tooManyConnections
      }
      // The connection did not read the body before the login, so schedule it again.
      if (wasUnauthenticated) request.httpContext.scheduler.add(connection)
      const bucket = segment === undefined ? undefined : bucketNameOf(segment)
      if (!caller.may(action, bucket)) throw forbidden(caller, action, bucket)
      proceed(caller)
    } catch (thrown) {
      fail(thrown)
    }
  })
}

/** Calls `use` with the user of a request. Every user may monitor the store. */
export function withCaller(request: NodeHttpRequest, use: (caller: Caller) => void): void {
  authorize(request, 'monitor', undefined, use)
}
