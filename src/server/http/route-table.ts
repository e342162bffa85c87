/**
 * The table of all HTTP routes. The server registers these routes, and the OpenAPI document
 * describes them. It also defines the query parameters of each route. A route without a handler
 * does not compile.
 */
import type { ErrorCode } from '../../base/errors.ts'
import { type ClusterChangeName, changeFields } from './cluster-change.ts'
import type { QueryName } from './query.ts'

/** Request header fields that only some routes read. */
export type RequestFieldName =
  | 'Sunwise-Context'
  | 'Sunwise-Session'
  | 'If-Match'
  | 'If-None-Match'
  | 'Content-Type'
  | 'Prefer'
  | 'Accept'

/** Response header fields that a response may have in addition to Sunwise-Request-Id. */
export type ResponseFieldName =
  | 'ETag'
  | 'Sunwise-Context'
  | 'Sunwise-Session'
  | 'Sunwise-Siblings'
  | 'Sunwise-Expires'
  | 'Sunwise-Acks'
  | 'Sunwise-Sloppy'
  | 'Sunwise-Receipt'
  | 'Preference-Applied'
  | 'Location'

/** Schema names of the OpenAPI document. */
export type SchemaName =
  | 'Siblings'
  | 'ListPage'
  | 'ListLine'
  | 'BatchOperations'
  | 'BatchOperation'
  | 'BatchResults'
  | 'BatchResult'
  | 'Bucket'
  | 'Cluster'
  | 'Nodes'
  | 'Ring'
  | 'Explanation'
  | 'ClusterPlan'
  | 'Tasks'
  | 'Transfers'
  | 'Repair'
  | 'ClusterChange'
  | 'ClusterChanged'
  | 'Buckets'
  | 'BucketProperties'
  | 'Health'
  | 'Version'
  | 'LimitTable'
  | 'Text'
  | 'Bytes'
  | 'OpenApi'

export type RouteResponse = {
  readonly description: string
  readonly fields?: readonly ResponseFieldName[]
  /** Media types and their schemas. Missing for a response without a body. */
  readonly content?: Readonly<Record<string, SchemaName>>
}

export type Route = {
  readonly operationId: string
  readonly method: 'GET' | 'HEAD' | 'PUT' | 'DELETE' | 'POST'
  /** The path in OpenAPI form. `{key}` matches the rest of the path, slashes included. */
  readonly path: string
  readonly tag: 'keys' | 'buckets' | 'cluster' | 'node'
  readonly summary: string
  readonly query: readonly QueryName[]
  readonly fields: readonly RequestFieldName[]
  readonly body?: { readonly required: boolean; readonly content: Readonly<Record<string, SchemaName>> }
  readonly responses: Readonly<Record<number, RouteResponse>>
  /** Error codes of this route in addition to those that all routes have. */
  readonly errors: readonly ErrorCode[]
}

const readErrors = [
  'BAD_REQUEST',
  'BAD_KEY',
  'BAD_BUCKET',
  'BAD_QUORUM',
  'BAD_TIMEOUT',
  'BUCKET_NOT_FOUND',
  'URI_TOO_LONG',
  'OVERLOADED',
  'SHARD_UNAVAILABLE',
  'RESYNCING',
  'QUORUM_NOT_MET',
  'TIMEOUT',
] as const satisfies readonly ErrorCode[]

const writeErrors = [
  ...readErrors,
  'BAD_CONTEXT',
  'BAD_SESSION',
  'PRECONDITION_FAILED',
  'TOO_MANY_SIBLINGS',
  'VERSION_SET_TOO_LARGE',
  'STORE_FULL',
  'DISK_FULL',
  'DISK_FAILED',
  'CLOCK_UNSURE',
  'ORIGIN_REFUSED',
] as const satisfies readonly ErrorCode[]

const versionFields = [
  'ETag',
  'Sunwise-Context',
  'Sunwise-Session',
  'Sunwise-Siblings',
  'Sunwise-Acks',
  'Sunwise-Sloppy',
  'Sunwise-Receipt',
] as const
const readFields = [...versionFields, 'Sunwise-Expires'] as const

const readResponses = {
  200: { description: 'The value', fields: readFields, content: { '*/*': 'Bytes' } },
  300: {
    description: 'The key has siblings: all their values, the deterministic winner first',
    fields: readFields,
    content: { 'application/json': 'Siblings' },
  },
  304: { description: 'The ETag of the key matches If-None-Match', fields: versionFields },
} as const satisfies Route['responses']

export const getKeyRoute = {
  operationId: 'getKey',
  method: 'GET',
  path: '/v1/kv/{bucket}/{key}',
  tag: 'keys',
  summary: 'Reads a value',
  query: ['r', 'timeout', 'siblings', 'key64', 'receipt'],
  fields: ['If-Match', 'If-None-Match', 'Sunwise-Session'],
  responses: readResponses,
  errors: [...readErrors, 'NOT_FOUND', 'PRECONDITION_FAILED', 'BAD_SESSION', 'SESSION_NOT_MET'],
} as const satisfies Route

export const headKeyRoute = {
  ...getKeyRoute,
  operationId: 'headKey',
  method: 'HEAD',
  summary: 'Reads only the headers of a value',
} as const satisfies Route

export const putKeyRoute = {
  operationId: 'putKey',
  method: 'PUT',
  path: '/v1/kv/{bucket}/{key}',
  tag: 'keys',
  summary: 'Writes the body as the value',
  query: ['w', 'r', 'sloppy', 'ttl', 'expiresAtMs', 'timeout', 'durability', 'key64', 'receipt'],
  fields: ['Sunwise-Context', 'Sunwise-Session', 'If-Match', 'If-None-Match', 'Content-Type', 'Prefer'],
  body: { required: false, content: { '*/*': 'Bytes' } },
  responses: {
    200: {
      description: 'Written; the body is the value, because of Prefer: return=representation',
      fields: [...readFields, 'Preference-Applied'],
      content: { '*/*': 'Bytes' },
    },
    204: { description: 'Written', fields: readFields },
  },
  errors: [...writeErrors, 'BAD_TTL', 'VALUE_TOO_LARGE', 'UNSUPPORTED_MEDIA_TYPE'],
} as const satisfies Route

export const deleteKeyRoute = {
  operationId: 'deleteKey',
  method: 'DELETE',
  path: '/v1/kv/{bucket}/{key}',
  tag: 'keys',
  summary: 'Deletes a key. Deleting an absent key succeeds',
  query: ['w', 'r', 'sloppy', 'timeout', 'durability', 'key64', 'receipt'],
  fields: ['Sunwise-Context', 'Sunwise-Session', 'If-Match', 'If-None-Match'],
  responses: { 204: { description: 'Deleted, or the key did not exist', fields: versionFields } },
  errors: writeErrors,
} as const satisfies Route

export const listRoute = {
  operationId: 'listKeys',
  method: 'GET',
  path: '/v1/kv/{bucket}',
  tag: 'keys',
  summary: 'Lists keys, as a page or as a stream of lines',
  query: ['prefix', 'prefix64', 'limit', 'cursor', 'values', 'r', 'timeout'],
  fields: ['Accept'],
  responses: {
    200: {
      description: 'A page of keys, or one line per key; a stream that fails ends with a line {"problem":...}',
      fields: ['Sunwise-Acks'],
      content: { 'application/json': 'ListPage', 'application/x-ndjson': 'ListLine' },
    },
  },
  errors: [...readErrors, 'BAD_CURSOR'],
} as const satisfies Route

export const batchRoute = {
  operationId: 'batch',
  method: 'POST',
  path: '/v1/batch/{bucket}',
  tag: 'keys',
  summary: 'Runs up to 1,000 operations. Not atomic',
  query: ['timeout', 'r', 'w', 'sloppy', 'durability', 'receipt'],
  fields: ['Content-Type', 'Accept', 'Sunwise-Session'],
  body: {
    required: true,
    content: { 'application/json': 'BatchOperations', 'application/x-ndjson': 'BatchOperation' },
  },
  responses: {
    200: {
      description: 'One result per operation, each with its own status',
      fields: ['Sunwise-Session'],
      content: { 'application/json': 'BatchResults', 'application/x-ndjson': 'BatchResult' },
    },
  },
  errors: [
    ...writeErrors,
    'SESSION_NOT_MET',
    'REQUEST_TOO_LARGE',
    'UNSUPPORTED_MEDIA_TYPE',
    'BAD_TTL',
    'RESPONSE_LIMIT',
    'UNPROCESSABLE',
  ],
} as const satisfies Route

const health = {
  200: { description: 'Healthy', content: { 'application/json': 'Health' } },
  503: { description: 'Unhealthy, with the reasons', content: { 'application/json': 'Health' } },
} as const satisfies Route['responses']

/** Returns a route without parameters that responds with one document about the node. */
function plainRoute<Id extends string>(operationId: Id, path: string, summary: string, responses: Route['responses']) {
  return {
    operationId,
    method: 'GET',
    path,
    tag: 'node',
    summary,
    query: [],
    fields: [],
    responses,
    errors: [],
  } as const
}

const clusterErrors = ['CONFLICT', 'NOT_READY', 'OVERLOADED', 'TIMEOUT'] as const satisfies readonly ErrorCode[]
const changeErrors = [
  ...clusterErrors,
  'BAD_REQUEST',
  'UNPROCESSABLE',
  'UNSUPPORTED_MEDIA_TYPE',
  'REQUEST_TOO_LARGE',
  'ORIGIN_REFUSED',
] as const satisfies readonly ErrorCode[]

/** Returns a route without parameters that only cluster members serve. */
function clusterRoute<Id extends string>(operationId: Id, path: string, summary: string, schema: SchemaName) {
  const responses = { 200: { description: 'The current view of this node', content: { 'application/json': schema } } }
  const errors: readonly ErrorCode[] = clusterErrors
  return {
    operationId,
    method: 'GET',
    path,
    tag: 'cluster',
    summary,
    query: [],
    fields: [],
    responses,
    errors,
  } as const
}

/** Returns a route that changes the cluster. */
function changeRoute<Id extends string>(operationId: Id, name: ClusterChangeName, summary: string) {
  const responses = {
    200: {
      description: 'The change is committed and data starts to move. With mode "preview": its expected effects',
      content: { 'application/json': 'ClusterChanged' },
    },
  } as const
  return {
    operationId,
    method: 'POST',
    path: `/v1/cluster/${name}`,
    tag: 'cluster',
    summary,
    query: [],
    fields: ['Content-Type'],
    body: { required: changeFields[name].required.length > 0, content: { 'application/json': 'ClusterChange' } },
    responses,
    errors: changeErrors as readonly ErrorCode[],
  } as const
}

/** All routes. Each GET also serves HEAD, except that of a key, which has its own HEAD route. */
export const routes = [
  getKeyRoute,
  headKeyRoute,
  putKeyRoute,
  deleteKeyRoute,
  listRoute,
  batchRoute,
  {
    operationId: 'listBuckets',
    method: 'GET',
    path: '/v1/buckets',
    tag: 'buckets',
    summary: 'Lists buckets and their properties',
    query: [],
    fields: [],
    responses: { 200: { description: 'All buckets', content: { 'application/json': 'Buckets' } } },
    errors: [],
  },
  {
    operationId: 'getBucket',
    method: 'GET',
    path: '/v1/buckets/{bucket}',
    tag: 'buckets',
    summary: 'Returns the properties of a bucket',
    query: [],
    fields: [],
    responses: { 200: { description: 'The bucket', content: { 'application/json': 'Bucket' } } },
    errors: ['BAD_BUCKET', 'BUCKET_NOT_FOUND'],
  },
  {
    operationId: 'putBucket',
    method: 'PUT',
    path: '/v1/buckets/{bucket}',
    tag: 'buckets',
    summary: 'Creates a bucket, or changes its properties',
    query: [],
    fields: ['Content-Type'],
    body: { required: false, content: { 'application/json': 'BucketProperties' } },
    responses: {
      200: { description: 'Changed', content: { 'application/json': 'Bucket' } },
      201: { description: 'Created', fields: ['Location'], content: { 'application/json': 'Bucket' } },
    },
    errors: [
      'BAD_REQUEST',
      'BAD_BUCKET',
      'BAD_TTL',
      'CONFLICT',
      'TOO_MANY_BUCKETS',
      'UNPROCESSABLE',
      'UNSUPPORTED_MEDIA_TYPE',
      'REQUEST_TOO_LARGE',
      'ORIGIN_REFUSED',
    ],
  },
  {
    operationId: 'deleteBucket',
    method: 'DELETE',
    path: '/v1/buckets/{bucket}',
    tag: 'buckets',
    summary: 'Deletes a bucket with all its keys',
    query: [],
    fields: [],
    responses: { 204: { description: 'Deleted' } },
    errors: ['BAD_BUCKET', 'BUCKET_NOT_FOUND', 'CONFLICT', 'ORIGIN_REFUSED'],
  },
  clusterRoute('getCluster', '/v1/cluster', 'Returns the members, and whether data moves', 'Cluster'),
  clusterRoute('getNodes', '/v1/nodes', 'Returns the nodes, and whether they are alive', 'Nodes'),
  clusterRoute('getRing', '/v1/ring', 'Returns the replicas of every partition', 'Ring'),
  {
    operationId: 'explainKey',
    method: 'GET',
    path: '/v1/explain/{bucket}/{key}',
    tag: 'cluster',
    summary: 'Returns where a key is stored, and what each replica has',
    query: ['key64'],
    fields: [],
    responses: {
      200: { description: 'The partition and replicas of the key', content: { 'application/json': 'Explanation' } },
    },
    errors: [...clusterErrors, 'BAD_KEY', 'BAD_BUCKET', 'BUCKET_NOT_FOUND', 'URI_TOO_LONG'],
  },
  clusterRoute(
    'getClusterPlan',
    '/v1/cluster/plan',
    'Returns the staged changes, what they move, and their risks',
    'ClusterPlan',
  ),
  changeRoute('foundCluster', 'init', 'Founds a cluster at the receiving node, which must be waiting for one'),
  changeRoute('joinCluster', 'join', 'Adds a waiting node, or the node that gets the request'),
  changeRoute('leaveCluster', 'leave', 'Lets a node hand over its data and leave, or cancels its join'),
  changeRoute('stayInCluster', 'stay', 'Cancels the removal or replacement of a node'),
  changeRoute('replaceInCluster', 'replace', 'Replaces a node with a waiting node'),
  changeRoute('adjustInCluster', 'adjust', 'Changes the weight or the zone of a node'),
  changeRoute(
    'removeFromCluster',
    'remove',
    'Removes a lost node. With `force`, even if it had the only copy of some keys',
  ),
  changeRoute('recoverCluster', 'recover', 'Gives barred voters their votes back, and keeps all members'),
  changeRoute('commitClusterPlan', 'commit', 'Commits the staged changes'),
  changeRoute('clearClusterPlan', 'clear', 'Drops the staged changes, or those of one node'),
  clusterRoute('getTasks', '/v1/tasks', 'Returns the long-running work of all nodes', 'Tasks'),
  clusterRoute(
    'getTransfers',
    '/v1/transfers',
    'Returns the partitions and writes in transfer between nodes',
    'Transfers',
  ),
  clusterRoute('getRepair', '/v1/repair', 'Returns how far replicas differ, the worst first', 'Repair'),
  {
    operationId: 'repair',
    method: 'POST',
    path: '/v1/repair',
    tag: 'cluster',
    summary: 'Compares all replicas now',
    query: [],
    fields: [],
    responses: { 200: { description: 'The comparison has started', content: { 'application/json': 'Repair' } } },
    errors: [...clusterErrors, 'ORIGIN_REFUSED'],
  },
  plainRoute('getLiveness', '/healthz', 'Returns 200 if the process works', health),
  plainRoute('getReadiness', '/readyz', 'Returns 200 if the node should get requests', health),
  plainRoute('getMetrics', '/metrics', 'Returns metrics as Prometheus text', {
    200: { description: 'Prometheus exposition format 0.0.4', content: { 'text/plain': 'Text' } },
  }),
  plainRoute('getVersion', '/version', 'Returns the version and the id of the node', {
    200: { description: 'The version', content: { 'application/json': 'Version' } },
  }),
  plainRoute('getLimits', '/v1/limits', 'Returns the limits of keys, values and requests', {
    200: { description: 'The limits', content: { 'application/json': 'LimitTable' } },
  }),
  plainRoute('getOpenApi', '/openapi.json', 'Returns this description of the API', {
    200: { description: 'An OpenAPI 3.1 document', content: { 'application/json': 'OpenApi' } },
  }),
] as const satisfies readonly Route[]

/** The ids of all operations. */
export type OperationId = (typeof routes)[number]['operationId']

/**
 * The paths of health checks and scrapes. Balancers send them with no Host or their own name,
 * and some add parameters against caches. These routes show no data, so all of that is accepted.
 * A check without a configured path requests `/` or `*`, and haproxy asks with OPTIONS.
 */
export const probes: ReadonlyMap<string, OperationId> = new Map([
  ['/healthz', 'getLiveness'],
  ['/readyz', 'getReadiness'],
  ['/', 'getReadiness'],
  ['*', 'getReadiness'],
  ['/metrics', 'getMetrics'],
])

/** Returns whether a raw path matches the path of a route. */
function matches(path: string, routePath: string): boolean {
  const wanted = routePath.split('/')
  const actual = path.split('/')
  if (wanted.at(-1) === '{key}' ? actual.length < wanted.length : actual.length !== wanted.length) return false
  return wanted.every((part, index) => (part.startsWith('{') ? actual[index] !== '' : part === actual[index]))
}

/**
 * Returns the methods of a raw path without query, as in an Allow field. Returns undefined if there
 * is no such route.
 */
export function allowedMethods(path: string): string | undefined {
  const methods = routes.filter((route) => matches(path, route.path)).map((route) => route.method)
  if (methods.length === 0) return undefined
  const all = methods.includes('GET') && !methods.includes('HEAD') ? ['GET', 'HEAD', ...methods.slice(1)] : methods
  return (probes.has(path) ? [...all, 'OPTIONS'] : all).join(', ')
}
