/**
 * `GET /v1/count/{bucket}`: returns the number of keys that a list would show. A large count takes
 * several requests, as a list does. Each responds with the number of its own keys and a cursor, and
 * the client adds up the numbers.
 */
import { checkQuorum } from '../../../cluster/quorum.ts'
import { Limits } from '../../../config.ts'
import type { ListPage } from '../../../model/requests.ts'
import { Operation } from '../../client-counters.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { pushReceipt } from '../responses/stored-value.ts'
import { jsonResponse, type Route, readErrors, responding } from '../route.ts'
import { parametersOf } from '../schemas/query.ts'
import { base64url, flag, integer, object } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'
import { listOptionsOf, requestPage } from './list-page.ts'

const counted = object({ count: integer, cursor: base64url, complete: flag, degraded: flag }, ['count', 'complete'])

export const countRoute: Route = {
  operationId: 'countKeys',
  method: 'GET',
  path: '/v1/count/{bucket}',
  access: 'read',
  summary: 'Counts the keys that a list would show',
  query: parametersOf('count'),
  responses: {
    200: {
      ...jsonResponse('A number of keys. Unless it is complete, repeat with the cursor and add the numbers', counted),
      headers: ['Sunwise-Acks', 'Sunwise-Degraded'],
    },
  },
  errors: [...readErrors, 'BAD_CURSOR'],
  handle(request, { params, query }) {
    request.operation = Operation.list
    const bucket = findBucket(request.httpContext, params.bucket)
    request.bucket = bucket
    checkQuorum('r', query.r, bucket)
    if (request.failWithoutQuorum()) return
    const respond = ({ count, cursor, receipt }: ListPage): void => {
      const headers: string[] = []
      if (receipt !== undefined) pushReceipt(headers, receipt)
      const progress = { count, cursor: cursor && encodeBase64Url(cursor), complete: cursor === undefined }
      request.respondJson(200, headers, JSON.stringify({ ...progress, degraded: receipt?.degraded || undefined }))
    }
    const options = { ...listOptionsOf(query, Limits.countPageKeys, query.cursor), counts: true, wholePartitions: true }
    requestPage(request, bucket, options, responding(request, respond))
  },
}
