/**
 * Checks the target and the headers of a request before its route runs, on the fast path and on
 * fastify's path. Routes with `isProbe`, such as health checks and metrics, are exempt.
 */
import { SunwiseError } from '../../base/errors.ts'
import { quote } from '../../base/suggestion.ts'
import { ConnectionLimits } from '../../config.ts'
import { checkUnknownFields } from './field-checks.ts'
import { badHost } from './parsing/host-list.ts'
import type { RequestFields } from './parsing/request-fields.ts'
import type { HttpRequest } from './requests/http-request.ts'

/**
 * Returns whether a browser says that a page of another origin caused the request. That includes
 * `same-site`, such as another port of localhost. It also includes links: the page that opens a
 * window can tell a download from an error page, and so learn whether a key exists.
 * Source: https://www.w3.org/TR/fetch-metadata/
 */
function isFromOtherOrigin({ fetchSite, origin, host }: RequestFields): boolean {
  if (fetchSite !== undefined && fetchSite !== 'same-origin' && fetchSite !== 'none') return true
  return origin !== undefined && (host === undefined || (origin !== `http://${host}` && origin !== `https://${host}`))
}

/**
 * Checks that a request is acceptable for any route.
 * @throws SunwiseError if not
 */
export function checkRequest(request: HttpRequest): void {
  const { fields, target } = request
  if (target.length > ConnectionLimits.targetCharactersMax) {
    throw new SunwiseError(
      'URI_TOO_LONG',
      `The request target is longer than ${ConnectionLimits.targetCharactersMax} characters`,
    )
  }
  if (!target.startsWith('/')) {
    throw new SunwiseError('BAD_REQUEST', 'The request target must be a path, or an http or https URL without a login')
  }
  if (fields.repeated !== undefined) {
    throw new SunwiseError('BAD_REQUEST', `The header field ${fields.repeated} is given twice`)
  }
  // HTTP/1.0 may omit the Host field. That allows no DNS rebinding, because browsers always send
  // it.
  const needsHost = fields.host !== undefined || request.needsHost
  if (needsHost && !request.httpContext.hosts.allows(fields.host)) throw badHost(fields.host)
  if (isFromOtherOrigin(fields)) {
    const advice = 'If you followed a link, enter its address in the address bar'
    throw new SunwiseError('ORIGIN_REFUSED', `Web pages of other origins may not use this server. ${advice}`)
  }
  // With `gzip, chunked`, Node's parser would decode only the chunks, and the value would be stored
  // compressed.
  if (fields.transferEncoding !== undefined && fields.transferEncoding.toLowerCase() !== 'chunked') {
    throw new SunwiseError('BAD_REQUEST', 'The Transfer-Encoding header supports only chunked')
  }
  if (fields.expect !== undefined && fields.expect.toLowerCase() !== '100-continue') {
    throw new SunwiseError('BAD_REQUEST', 'The Expect header supports only 100-continue')
  }
  if (fields.quorum !== undefined && fields.quorum !== 'required') {
    throw new SunwiseError('BAD_REQUEST', 'The Sunwise-Quorum header supports only required')
  }
  checkUnknownFields(fields, request.safe)
  if (fields.store !== undefined) checkStore(fields.store, request.httpContext.services.storeId())
}

/**
 * Refuses a request that is meant for another store. This precedes the login, because the client's
 * credentials are of that store too. A node without a store has no keys yet, and refuses nothing.
 */
function checkStore(wanted: string, storeId: string | undefined): void {
  if (storeId === undefined || storeId === wanted) return
  const message = `This node belongs to the store ${storeId}, not to ${quote(wanted)}; send the request to a node of that one`
  throw new SunwiseError('WRONG_STORE', message, { extra: { storeId } })
}
