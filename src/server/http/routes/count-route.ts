/**
 * `GET /v1/count/{bucket}`: returns the number of keys that a list would show. A large count takes
 * several requests, as a list does. Each responds with the number of its own keys and a cursor, and
 * the client adds up the numbers.
 */

import { integer, objectOf } from '../../../base/json-schema.ts'
import { Limits } from '../../../config.ts'
import type { ListPage } from '../../../model/requests.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { pushReceipt } from '../responses/stored-value.ts'
import { jsonResponse, type Route, readErrors, responding } from '../route.ts'
import { parametersOf } from '../schemas/query.ts'
import { pageMembers } from '../schemas/schemas.ts'
import { listOptionsOf, requestPage } from './list-page.ts'
import { beginList } from './list-route.ts'

const counted = objectOf({ count: integer, ...pageMembers })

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
    const bucket = beginList(request, params.bucket, query)
    if (bucket === undefined) return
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
