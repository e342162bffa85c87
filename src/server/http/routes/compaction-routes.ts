/** Routes that start, show and cancel a manual compaction. Every member of a cluster serves them. */

import { documents } from '../../../cluster/documents.ts'
import type { CompactionCall } from '../../../model/compaction.ts'
import { bodySchema } from '../requests/json-body.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { jsonResponse, type Route, responding } from '../route.ts'

function forward(request: NodeHttpRequest, call: CompactionCall): void {
  request.httpContext.services.compaction(call, request.requester, responding(request))
}

const start: Route<{ readonly bucket?: string }> = {
  operationId: 'startCompaction',
  method: 'POST',
  path: '/v1/compactions',
  access: 'admin',
  summary: 'Starts to remove deleted and replaced values from the files of all members',
  body: bodySchema({ bucket: { type: 'string', maxLength: 128, description: 'Default: all buckets' } }, []),
  responses: {
    200: jsonResponse('The compaction has started. Get it by its `id` until it ends', documents.compaction),
  },
  errors: ['BUCKET_NOT_FOUND', 'CONFLICT', 'NOT_READY', 'OVERLOADED', 'SHARD_UNAVAILABLE'],
  handle: (request, { body }) => forward(request, { verb: 'start', bucket: body.bucket }),
}

function routeOf(verb: 'get' | 'cancel', method: Route['method'], summary: string): Route {
  return {
    operationId: `${verb}Compaction`,
    method,
    path: '/v1/compactions/{compaction}',
    access: 'admin',
    summary,
    responses: { 200: jsonResponse('The compaction', documents.compaction) },
    errors: ['NOT_FOUND', 'OVERLOADED'],
    handle: (request, { params }) => forward(request, { verb, id: params.compaction }),
  }
}

export const compactionRoutes: readonly Route[] = [
  start as Route,
  routeOf('get', 'GET', 'Returns the progress or the result of a recent compaction'),
  routeOf('cancel', 'DELETE', 'Cancels a compaction, unless it has ended'),
]
