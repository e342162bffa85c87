/** The routes that describe a node: its health checks, status, metrics, version and limits. */

import { flag, integer, listOf, named, objectOf, optional, text } from '../../../base/json-schema.ts'
import { documents } from '../../../cluster/documents.ts'
import { BucketLimits, ClusterLimits, Limits, transactionBytesMax } from '../../../config.ts'
import { pipelineDepthMax } from '../../reply-queue.ts'
import { missingQuorum, reasonsNotReady } from '../../services.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { jsonResponse, type Route, responding, respondWith } from '../route.ts'
import { parametersOf } from '../schemas/query.ts'

const health = named('Health', objectOf({ ok: flag, reasons: listOf(text), warnings: optional(listOf(text)) }))
// `isProbe` skips the checks of Host and query, which the requests of load balancers would fail.
const healthCheck = {
  method: 'GET',
  access: 'public',
  isProbe: true,
  responses: { 200: jsonResponse('Healthy', health), 503: jsonResponse('Unhealthy, with the reasons', health) },
} as const

/**
 * Responds with the reasons why the node is not healthy: 200 if there are none, otherwise 503.
 * Warnings do not change the status.
 */
function respondWithHealth(
  request: NodeHttpRequest,
  reasons: readonly string[],
  warnings: readonly string[] = [],
  headers: string[] = [],
): void {
  const ok = reasons.length === 0
  request.respondJson(
    ok ? 200 : 503,
    ok ? headers : [...headers, 'Retry-After', '1'],
    JSON.stringify({ ok, reasons, ...(warnings.length > 0 ? { warnings } : {}) }),
  )
}

/** Leaves out the series of other buckets for a user that is limited to some, as the status does. */
function withBuckets(metrics: string, buckets: readonly string[] | undefined): string {
  if (buckets === undefined) return metrics
  return metrics.replace(/^\w+\{bucket="([^"]*)".*\n/gm, (line, name: string) => (buckets.includes(name) ? line : ''))
}

export const nodeRoutes: readonly Route[] = [
  {
    ...healthCheck,
    operationId: 'getLiveness',
    path: '/healthz',
    summary: 'Returns 200 if the process works',
    handle: (request) => respondWithHealth(request, request.httpContext.health.liveProblems()),
  },
  {
    ...healthCheck,
    operationId: 'getReadiness',
    path: '/readyz',
    summary: 'Returns 200 if the node should get requests',
    handle(request) {
      // Tells the client library how many requests it may pipeline. Keep-Alive is a hop-by-hop
      // header, so a proxy removes it. A client thus does not pipeline through a proxy, which would
      // serve the requests one by one. `snapshots`: transactions that only read run concurrently too.
      const headers = ['Keep-Alive', `pipeline=${pipelineDepthMax}, snapshots=1`]
      const warnings = request.httpContext.health.readyWarnings?.()
      respondWithHealth(request, reasonsNotReady(request.httpContext), warnings, headers)
    },
  },
  {
    ...healthCheck,
    operationId: 'getQuorumReadiness',
    path: '/readyz/quorum',
    summary: 'Returns 200 if the node is ready, and reaches a quorum for all keys',
    handle(request) {
      const missing = missingQuorum(request.httpContext.health)
      respondWithHealth(request, [...reasonsNotReady(request.httpContext), ...(missing ? [missing.message] : [])])
    },
  },
  {
    operationId: 'getStatus',
    method: 'GET',
    path: '/v1/status',
    access: 'monitor',
    summary: 'Returns the health, problems, tasks and figures of all nodes',
    query: parametersOf('status'),
    responses: { 200: jsonResponse('The status, as this node sees it', documents.status) },
    errors: ['OVERLOADED'],
    handle: (request, { query }) =>
      request.httpContext.services.status(query.sinceMs, request.requester, responding(request)),
  },
  {
    operationId: 'getLoad',
    method: 'GET',
    path: '/v1/load',
    access: 'monitor',
    summary: 'Returns the busiest buckets, users and keys of the last minute, and the slow requests',
    responses: { 200: jsonResponse('The load of all nodes, as far as the caller may see it', documents.load) },
    errors: ['OVERLOADED'],
    handle: (request) => request.httpContext.services.load.gather(request.requester, responding(request)),
  },
  {
    operationId: 'getMetrics',
    method: 'GET',
    path: '/metrics',
    access: 'monitor',
    isProbe: true,
    summary: 'Returns metrics as Prometheus text',
    responses: { 200: { description: 'Prometheus exposition format 0.0.4', content: { 'text/plain': text } } },
    handle(request) {
      const headers = ['Content-Type', 'text/plain; version=0.0.4; charset=utf-8']
      request.httpContext.services
        .metrics()
        .then((metrics) => request.respond(200, headers, Buffer.from(withBuckets(metrics, request.requester.buckets))))
        .catch((error: unknown) => request.crash(error))
    },
  },
  {
    operationId: 'getVersion',
    method: 'GET',
    path: '/version',
    access: 'monitor',
    summary: 'Returns the version and the id of the node',
    responses: { 200: jsonResponse('The version', documents.version) },
    handle(request) {
      const { version, nodeId } = request.httpContext.services
      respondWith(request, { name: 'sunwise', version, api: 'v1', nodeId })
    },
  },
  {
    operationId: 'getLimits',
    method: 'GET',
    path: '/v1/limits',
    access: 'monitor',
    summary: 'Returns the limits of keys, values and requests',
    responses: {
      200: jsonResponse('Bytes, milliseconds and counts', { type: 'object', additionalProperties: integer }),
    },
    handle: (request) =>
      respondWith(request, {
        keyBytesMax: Limits.keyBytesMax,
        valueBytesMax: request.httpContext.limits.valueBytesMax,
        contentTypeBytesMax: Limits.contentTypeBytesMax,
        contextBytesMax: Limits.contextBytesMax,
        siblingsMax: BucketLimits.siblingsMax,
        ttlMsMax: Limits.ttlMsMax,
        timeoutMsDefault: Limits.timeoutMsDefault,
        timeoutMsMax: Limits.timeoutMsMax,
        batchOperationsMax: Limits.batchOperationsMax,
        batchBytesMax: Limits.batchBytesMax,
        responseBytesMax: Limits.responseBytesMax,
        transactionOperationsMax: Limits.transactionOperationsMax,
        transactionBytesMax: transactionBytesMax(request.httpContext.limits.valueBytesMax),
        transactionResponseBytesMax: BucketLimits.transactionResponseBytesMax,
        listLimitDefault: Limits.listLimitDefault,
        listLimitMax: Limits.listLimitMax,
        bucketsMax: ClusterLimits.bucketsMax,
        bucketNameBytesMax: ClusterLimits.bucketNameBytesMax,
      }),
  },
]
