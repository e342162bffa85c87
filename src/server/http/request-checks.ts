/** The checks that every request passes on both paths, except health checks and scrapes. */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { checkUnknownFields } from './field-checks.ts'
import { badHost } from './host-list.ts'
import type { HttpRequest } from './http-request.ts'

/**
 * Checks that a request is acceptable for any route.
 * @throws SunwiseError if not
 */
export function checkRequest(request: HttpRequest): void {
  const { fields, target } = request
  if (target.length > Limits.targetCharactersMax) {
    throw new SunwiseError('URI_TOO_LONG', `The request target is longer than ${Limits.targetCharactersMax} characters`)
  }
  if (!target.startsWith('/')) {
    throw new SunwiseError('BAD_REQUEST', 'The request target is not a path; this server is not a proxy')
  }
  if (fields.repeated !== undefined) {
    throw new SunwiseError('BAD_REQUEST', `The header field ${fields.repeated} is given twice`)
  }
  // The field is optional in HTTP/1.0. Browsers always send it, so this allows no DNS rebinding.
  const needsHost = fields.host !== undefined || request.needsHost
  if (needsHost && !request.front.hosts.allows(fields.host)) throw badHost(fields.host)
  const { method } = request
  if (fields.origin !== undefined && method !== 'GET' && method !== 'HEAD') {
    const { origin, host } = fields
    if (host === undefined || (origin !== `http://${host}` && origin !== `https://${host}`)) {
      throw new SunwiseError('ORIGIN_REFUSED', 'Cross-origin requests may not change data')
    }
  }
  // Node's parser would remove only the chunks, and leave the other codings in the value.
  if (fields.transferEncoding !== undefined && fields.transferEncoding.toLowerCase() !== 'chunked') {
    throw new SunwiseError('BAD_REQUEST', 'The Transfer-Encoding header supports only chunked')
  }
  if (fields.expect !== undefined && fields.expect.toLowerCase() !== '100-continue') {
    throw new SunwiseError('BAD_REQUEST', 'The Expect header supports only 100-continue')
  }
  checkUnknownFields(fields, request.safe)
}
