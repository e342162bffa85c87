/**
 * `/healthz`, `/readyz`, `/metrics`, `/version`, `/v1/limits` and `/openapi.json`: information
 * about the node itself.
 */
import { Limits } from '../../config.ts'
import type { Front } from './front.ts'
import type { NodeRequest } from './node-request.ts'
import { openApiDocument } from './openapi.ts'
import { parseQuery } from './query.ts'

/**
 * Responds with the reasons why the node is not healthy: 200 if there are none, otherwise 503.
 * Warnings do not change the status.
 */
export function handleHealth(request: NodeRequest, reasons: readonly string[], warnings: readonly string[] = []): void {
  const ok = reasons.length === 0
  request.respondJson(
    ok ? 200 : 503,
    ok ? [] : ['Retry-After', '1'],
    JSON.stringify({ ok, reasons, ...(warnings.length > 0 ? { warnings } : {}) }),
  )
}

/** Responds with all metrics as text. */
export function handleMetrics(request: NodeRequest, metrics: string): void {
  request.respond(200, ['Content-Type', 'text/plain; version=0.0.4; charset=utf-8'], Buffer.from(metrics))
}

/** Responds with a JSON document that does not change while the node runs. */
export function handleDocument(request: NodeRequest, document: string): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  request.respondJson(200, [], document)
}

/** Returns the document of `/version`. */
export function versionDocument(version: string, nodeId: string): string {
  return JSON.stringify({ name: 'sunwise', version, api: 'v1', nodeId })
}

/** Returns the document of `/v1/limits`: bytes, milliseconds and counts. */
export function limitsDocument(front: Front): string {
  return JSON.stringify({
    keyBytesMax: Limits.keyBytesMax,
    valueBytesMax: front.limits.valueBytesMax,
    contentTypeBytesMax: Limits.contentTypeBytesMax,
    contextBytesMax: Limits.contextBytesMax,
    sessionBytesMax: Limits.sessionBytesMax,
    sessionTokensMax: Limits.sessionTokensMax,
    siblingsMax: Limits.siblingsMax,
    ttlMsMax: Limits.ttlMsMax,
    timeoutMsDefault: Limits.timeoutMsDefault,
    timeoutMsMax: Limits.timeoutMsMax,
    batchOperationsMax: Limits.batchOperationsMax,
    batchBytesMax: Limits.batchBytesMax,
    responseBytesMax: Limits.responseBytesMax,
    listLimitDefault: Limits.listLimitDefault,
    listLimitMax: Limits.listLimitMax,
    bucketsMax: Limits.bucketsMax,
    bucketNameBytesMax: Limits.bucketNameBytesMax,
  })
}

/** Returns the document of `/openapi.json`. */
export function openApiText(version: string): string {
  return JSON.stringify(openApiDocument(version))
}
