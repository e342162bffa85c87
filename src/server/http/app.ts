/** Serves every request that the fast path does not take. */
import { handleBatch } from './batch-route.ts'
import { handleBucket, handleBucketDelete, handleBucketPut, handleBuckets } from './bucket-routes.ts'
import { handleClusterChange, handleClusterQuery, handleExplain, handleRepair } from './cluster-routes.ts'
import type { Front } from './front.ts'
import { KeyRoutes, keyPathStart } from './key-routes.ts'
import { handleList } from './list-route.ts'
import type { NodeRequest } from './node-request.ts'
import {
  handleDocument,
  handleHealth,
  handleMetrics,
  limitsDocument,
  openApiText,
  versionDocument,
} from './node-routes.ts'
import { checkRequest } from './request-checks.ts'
import { type OperationId, probes } from './route-table.ts'
import { createRouter, type Handlers } from './router.ts'

/** Responds to a request, also with errors. Never throws. */
export type App = (request: NodeRequest) => void

export async function createApp(front: Front): Promise<App> {
  const handlers = createHandlers(front)
  const route = await createRouter(handlers)
  const keys = new KeyRoutes(front)
  return (request) => {
    try {
      const probe = probeOf(request)
      if (probe !== undefined) return handlers[probe](request)
      checkRequest(request)
      const { target } = request
      const questionMark = target.indexOf('?')
      const slash = target.startsWith(keyPathStart) ? target.indexOf('/', keyPathStart.length) : -1
      if (slash !== -1 && (questionMark === -1 || slash < questionMark)) keys.handle(request, slash, questionMark)
      else route(request)
    } catch (thrown) {
      request.crash(thrown)
    }
  }
}

/** Returns the operation of a health check or scrape. */
function probeOf({ safe, method, target }: NodeRequest): OperationId | undefined {
  if (target.startsWith('/v1/') || !(safe || method === 'OPTIONS')) return undefined
  return probes.get(segmentAfter(target, ''))
}

/** Returns the raw part of the target between `start` and the query. */
function segmentAfter(target: string, start: string): string {
  const questionMark = target.indexOf('?')
  return target.slice(start.length, questionMark === -1 ? target.length : questionMark)
}

function createHandlers(front: Front): Handlers {
  const { health, metrics, version, nodeId } = front
  const versionText = versionDocument(version, nodeId)
  const limitsText = limitsDocument(front)
  let openApi: string | undefined
  const key = (request: NodeRequest): void => {
    // Requests for single keys bypass the router.
    request.failWith('ROUTE_NOT_FOUND', 'There is no such route')
  }
  return {
    getKey: key,
    headKey: key,
    putKey: key,
    deleteKey: key,
    listKeys: (request) => handleList(front, request, segmentAfter(request.target, keyPathStart)),
    batch: (request) => handleBatch(front, request, segmentAfter(request.target, '/v1/batch/')),
    listBuckets: (request) => handleBuckets(front, request),
    getBucket: (request) => handleBucket(front, request, segmentAfter(request.target, '/v1/buckets/')),
    putBucket: (request) => handleBucketPut(front, request, segmentAfter(request.target, '/v1/buckets/')),
    deleteBucket: (request) => handleBucketDelete(front, request, segmentAfter(request.target, '/v1/buckets/')),
    getCluster: (request) => handleClusterQuery(front, request, 'cluster'),
    getNodes: (request) => handleClusterQuery(front, request, 'nodes'),
    getRing: (request) => handleClusterQuery(front, request, 'ring'),
    explainKey: (request) => handleExplain(front, request),
    getClusterPlan: (request) => handleClusterQuery(front, request, 'plan'),
    foundCluster: (request) => handleClusterChange(front, request, 'init'),
    joinCluster: (request) => handleClusterChange(front, request, 'join'),
    leaveCluster: (request) => handleClusterChange(front, request, 'leave'),
    stayInCluster: (request) => handleClusterChange(front, request, 'stay'),
    replaceInCluster: (request) => handleClusterChange(front, request, 'replace'),
    adjustInCluster: (request) => handleClusterChange(front, request, 'adjust'),
    removeFromCluster: (request) => handleClusterChange(front, request, 'remove'),
    recoverCluster: (request) => handleClusterChange(front, request, 'recover'),
    commitClusterPlan: (request) => handleClusterChange(front, request, 'commit'),
    clearClusterPlan: (request) => handleClusterChange(front, request, 'clear'),
    getTasks: (request) => handleClusterQuery(front, request, 'tasks'),
    getTransfers: (request) => handleClusterQuery(front, request, 'transfers'),
    getRepair: (request) => handleClusterQuery(front, request, 'repair'),
    repair: (request) => handleRepair(front, request),
    getLiveness: (request) => handleHealth(request, health.liveProblems()),
    getReadiness: (request) =>
      handleHealth(
        request,
        front.draining ? ['The node is stopping', ...health.readyProblems()] : health.readyProblems(),
        health.readyWarnings?.(),
      ),
    getMetrics: (request) => handleMetrics(request, metrics()),
    getVersion: (request) => handleDocument(request, versionText),
    getLimits: (request) => handleDocument(request, limitsText),
    getOpenApi: (request) => {
      openApi ??= openApiText(version)
      handleDocument(request, openApi)
    },
  }
}
