/** All routes of the API, and the route that describes them. */

import { jsonResponse, type Route, respondWith } from '../route.ts'
import { anyObject } from '../schemas/schemas.ts'
import { batchRoute } from './batch-route.ts'
import { bucketRoutes } from './bucket-routes.ts'
import { clearRoute } from './clear-route.ts'
import { clusterRoutes } from './cluster-routes.ts'
import { compactionRoutes } from './compaction-routes.ts'
import { consoleRoutes } from './console-routes.ts'
import { countRoute } from './count-route.ts'
import { listRoute } from './list-route.ts'
import { nodeRoutes } from './node-routes.ts'
import { changedRowsRoute, scanRoute } from './scan-route.ts'
import { transactionRoute } from './transaction-route.ts'
import { userRoutes } from './user-routes.ts'
import { valueRoutes } from './value-routes.ts'
import { watchRoute } from './watch-route.ts'
import { writeRowsRoute } from './write-rows-route.ts'

let openApi: Promise<unknown> | undefined

const getOpenApi: Route = {
  operationId: 'getOpenApi',
  method: 'GET',
  path: '/openapi.json',
  access: 'monitor',
  summary: 'Returns this description of the API',
  responses: { 200: jsonResponse('An OpenAPI 3.1 document', anyObject) },
  handle(request) {
    openApi ??= import('../api-document.ts').then(({ apiDocument }) =>
      apiDocument(routesByTag, request.httpContext.services.version),
    )
    openApi.then((document) => respondWith(request, document)).catch((thrown) => request.crash(thrown))
  },
}

const routesByTag: Readonly<Record<string, readonly Route[]>> = {
  keys: [
    ...valueRoutes,
    listRoute,
    countRoute,
    scanRoute,
    changedRowsRoute,
    watchRoute,
    clearRoute,
    batchRoute,
    transactionRoute,
    writeRowsRoute,
  ],
  buckets: bucketRoutes,
  users: userRoutes,
  cluster: [...clusterRoutes, ...compactionRoutes],
  node: [...nodeRoutes, getOpenApi],
  console: consoleRoutes,
}

export const routes: readonly Route[] = Object.values(routesByTag).flat()
