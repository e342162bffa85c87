/**
 * Routes that show and change the cluster. A change responds once the members have agreed on it,
 * before any data moves. A node without a cluster returns 409.
 */
import { copyOf } from '../../../base/bytes.ts'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import type { Schema } from '../../../base/json-schema.ts'
import { flag } from '../../../base/json-schema.ts'
import {
  type ChangeMode,
  type ClusterChange,
  type ClusterChangeName,
  type ClusterRequests,
  type ClusterSubject,
  changeModes,
  type MemberIntent,
} from '../../../cluster/admin-requests.ts'
import { documents } from '../../../cluster/documents.ts'
import { ClusterLimits, Limits } from '../../../config.ts'
import { siteNameRule } from '../../../model/names.ts'
import { parseEntityTags } from '../parsing/request-fields.ts'
import { KeyDecoder } from '../parsing/target.ts'
import { bodySchema } from '../requests/json-body.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { jsonResponse, type Route, responding, respondTagged } from '../route.ts'
import { parametersOf } from '../schemas/query.ts'
import { findBucket } from './key-routes.ts'

const errors: readonly ErrorCode[] = ['CONFLICT', 'NOT_READY', 'OVERLOADED', 'TIMEOUT']

function clusterOf(request: NodeHttpRequest): ClusterRequests {
  const { cluster, storeId } = request.httpContext.services
  if (cluster !== undefined) return cluster
  // A client with several endpoints compares their stores.
  const extra = { storeId: storeId() }
  throw new SunwiseError('CONFLICT', 'This node is not part of a cluster; start it with --peer', { extra })
}

const tagging = (request: NodeHttpRequest) =>
  responding<unknown>(request, (result) => respondTagged(request, result as object))

/**
 * Declares a route that returns a document about the whole cluster. Clients need the members and
 * the ring to find replicas, so every user may read these documents. They must therefore not name a
 * bucket or a key, which a user without a role in that bucket would see.
 */
function queryRoute(operationId: string, about: ClusterSubject, summary: string): Route {
  return {
    operationId,
    method: 'GET',
    path: `/v1/${about}`,
    access: 'monitor',
    summary,
    responses: { 200: jsonResponse('The current view of this node', documents[about]) },
    errors,
    handle: (request) => clusterOf(request).query({ about }, tagging(request)),
  }
}

const decoder = new KeyDecoder()

const explainKey: Route = {
  operationId: 'explainKey',
  method: 'GET',
  path: '/v1/explain/{bucket}/{key}',
  // The response shows whether the key has values, and their etags.
  access: 'read',
  summary: 'Returns where a key is stored, and what each replica has',
  query: parametersOf('inspect'),
  responses: { 200: jsonResponse('The partition and replicas of the key', documents.explanation) },
  errors: [...errors, 'BAD_KEY', 'BUCKET_NOT_FOUND'],
  handle(request, { params, query }) {
    const cluster = clusterOf(request)
    const bucket = findBucket(request.httpContext, params.bucket)
    const text = params.key
    const key = query.key64 ? decoder.decode64(text, 0, text.length) : decoder.decode(text, 0, text.length)
    // Copy the key, because the decoder overwrites its buffer with the next request.
    cluster.query({ about: 'key', bucketId: bucket.id, key: copyOf(key) }, responding(request))
  },
}

type Fields = {
  readonly nodeId: string
  readonly nodeIds: readonly string[]
  readonly by: string
  readonly force?: boolean
  readonly weight?: number
  readonly zone?: string
  readonly site: string
  readonly spans?: boolean
  readonly replicationFactor: number
  readonly healAfterMs: number
  readonly mode?: ChangeMode
}

const nodeIdSchema = {
  type: 'string',
  pattern: '^(?!0{16})[0-9a-f]{16}$',
  description: 'the id of a node: sixteen hexadecimal digits',
}
const fieldSchemas: Readonly<Record<keyof Fields, Schema>> = {
  nodeId: nodeIdSchema,
  nodeIds: {
    type: 'array',
    items: nodeIdSchema,
    minItems: 1,
    maxItems: ClusterLimits.clusterMembersMax,
    description: 'a list of node ids, each of sixteen hexadecimal digits',
  },
  by: nodeIdSchema,
  force: flag,
  weight: { type: 'number', minimum: 0.01, maximum: 100, description: 'a number from 0.01 to 100' },
  zone: {
    type: 'string',
    pattern: `^[A-Za-z0-9._-]{0,${ClusterLimits.zoneBytesMax}}$`,
    description: `up to ${ClusterLimits.zoneBytesMax} of A-Z a-z 0-9 . _ -`,
  },
  site: { type: 'string', pattern: `^[A-Za-z0-9._-]{1,${ClusterLimits.siteNameBytesMax}}$`, description: siteNameRule },
  spans: flag,
  replicationFactor: {
    type: 'integer',
    minimum: 1,
    maximum: Limits.replicasMax,
    description: `an integer from 1 to ${Limits.replicasMax}`,
  },
  healAfterMs: {
    type: 'integer',
    minimum: 0,
    maximum: ClusterLimits.healAfterMsMax,
    description: `an integer from ${ClusterLimits.healAfterMsMin} to ${ClusterLimits.healAfterMsMax}, or 0 for off`,
  },
  mode: { enum: changeModes, description: changeModes.join(', ') },
}

/** `*` is no condition, because a node without a cluster refuses the change anyway. */
function conditionOf({ fields: { ifMatch = '*' } }: NodeHttpRequest): Pick<ClusterChange, 'ifMatch'> {
  const etags = parseEntityTags('If-Match', ifMatch)
  return etags === '*' ? {} : { ifMatch: etags }
}

/** Declares `POST /v1/cluster/{name}`. */
function changeRoute(route: {
  readonly operationId: string
  readonly name: ClusterChangeName
  readonly summary: string
  readonly required?: readonly (keyof Fields)[]
  readonly optional?: readonly (keyof Fields)[]
  readonly changeOf: (body: Fields) => ClusterChange
}): Route<Fields> {
  const { operationId, name, summary, required = [], optional = [], changeOf } = route
  const fields = [...required, ...optional].map((field) => [field, fieldSchemas[field]])
  const description = 'The change is committed and data starts to move. With mode "preview": its expected effects'
  return {
    operationId,
    method: 'POST',
    path: `/v1/cluster/${name}`,
    access: 'admin',
    summary,
    body: bodySchema(Object.fromEntries(fields), required),
    responses: { 200: jsonResponse(description, documents.changed) },
    errors: [...errors, 'QUORUM_NOT_MET'],
    // Before it is founded, a cluster has no etag. A second founding fails without one.
    ...(name !== 'init' && { headers: ['If-Match'], errors: [...errors, 'QUORUM_NOT_MET', 'PRECONDITION_FAILED'] }),
    handle(request, { body }) {
      const change = { ...changeOf(body), ...conditionOf(request) }
      clusterOf(request).change(change, request.requester, tagging(request))
    },
  }
}

function memberChange(intent: MemberIntent, mode: ChangeMode = 'now'): ClusterChange {
  return { type: 'member', intent, mode }
}

export const clusterRoutes: readonly Route[] = [
  queryRoute('getCluster', 'cluster', 'Returns the members, and whether data moves'),
  queryRoute('getRing', 'ring', 'Returns the replicas of every partition'),
  explainKey,
  changeRoute({
    operationId: 'foundCluster',
    name: 'init',
    summary: 'Founds a cluster at the receiving node, which must be waiting for one',
    changeOf: () => ({ type: 'init' }),
  }),
  changeRoute({
    operationId: 'joinCluster',
    name: 'join',
    summary: 'Adds waiting nodes, or the node that gets the request',
    optional: ['nodeIds', 'mode'],
    changeOf: ({ nodeIds, mode }) => memberChange({ type: 'join', nodeIds }, mode),
  }),
  changeRoute({
    operationId: 'leaveCluster',
    name: 'leave',
    summary: 'Lets nodes hand over their data and leave, or cancels their joins',
    required: ['nodeIds'],
    optional: ['mode'],
    changeOf: ({ nodeIds, mode }) => memberChange({ type: 'leave', nodeIds }, mode),
  }),
  changeRoute({
    operationId: 'stayInCluster',
    name: 'stay',
    summary: 'Cancels the removal or replacement of a node',
    required: ['nodeId'],
    optional: ['mode'],
    changeOf: ({ nodeId, mode }) => memberChange({ type: 'stay', nodeId }, mode),
  }),
  changeRoute({
    operationId: 'replaceInCluster',
    name: 'replace',
    summary: 'Replaces a node with a waiting node',
    required: ['nodeId', 'by'],
    optional: ['mode'],
    changeOf: ({ nodeId, by, mode }) => memberChange({ type: 'replace', nodeId, by }, mode),
  }),
  changeRoute({
    operationId: 'adjustInCluster',
    name: 'adjust',
    summary: 'Changes the weight or the zone of a node',
    required: ['nodeId'],
    optional: ['weight', 'zone', 'mode'],
    changeOf: ({ nodeId, weight, zone, mode }) => memberChange({ type: 'adjust', nodeId, weight, zone }, mode),
  }),
  changeRoute({
    operationId: 'removeFromCluster',
    name: 'remove',
    summary:
      'Removes lost, evicted or waiting nodes. With `force` at once, even if they had the only copy of some keys',
    required: ['nodeIds'],
    optional: ['force', 'mode'],
    changeOf: ({ nodeIds, force = false, mode }) => memberChange({ type: 'remove', nodeIds, force }, mode),
  }),
  changeRoute({
    operationId: 'addSite',
    name: 'add-site',
    summary: 'Adds all waiting nodes of a site',
    required: ['site'],
    optional: ['mode'],
    changeOf: ({ site, mode }) => memberChange({ type: 'addSite', site }, mode),
  }),
  changeRoute({
    operationId: 'removeSite',
    name: 'remove-site',
    summary: 'Lets all nodes of a site leave. With `force` it removes a lost site, and the writes that only it has',
    required: ['site'],
    optional: ['force', 'mode'],
    changeOf: ({ site, force = false, mode }) => memberChange({ type: 'removeSite', site, force }, mode),
  }),
  changeRoute({
    operationId: 'setHomeSite',
    name: 'home',
    summary: 'Moves the home of strong buckets to a site. With `spans` their quorums span all sites',
    required: ['site'],
    optional: ['spans', 'mode'],
    changeOf: ({ site, spans = false, mode = 'now' }) => ({ type: 'home', site, spans, mode }),
  }),
  changeRoute({
    operationId: 'setReplicationFactor',
    name: 'replicas',
    summary: 'Sets the number of replicas of each key',
    required: ['replicationFactor'],
    optional: ['mode'],
    changeOf: ({ replicationFactor, mode = 'now' }) => ({ type: 'replicas', replicationFactor, mode }),
  }),
  changeRoute({
    operationId: 'setHealAfter',
    name: 'heal-after',
    summary: 'Sets how long a member is down before it is evicted. 0 turns healing off',
    required: ['healAfterMs'],
    changeOf: ({ healAfterMs }) => ({ type: 'healAfter', healAfterMs }),
  }),
  changeRoute({
    operationId: 'recoverCluster',
    name: 'recover',
    summary: 'Gives barred voters their votes back, and keeps all members',
    changeOf: () => ({ type: 'recover' }),
  }),
  {
    operationId: 'upgradeCluster',
    method: 'POST',
    path: '/v1/cluster/upgrade',
    access: 'admin',
    summary: 'Raises the cluster version to the newest that all nodes support. Also for a single node',
    body: bodySchema({}, []),
    responses: { 200: jsonResponse('The version before and now. No node can be rolled back', documents.upgrade) },
    errors,
    handle: (request) => request.httpContext.services.upgrade(request.requester, responding(request)),
  },
  {
    operationId: 'repair',
    method: 'POST',
    path: '/v1/repair',
    access: 'admin',
    summary: 'Compares all replicas now',
    responses: {
      200: jsonResponse('The comparison has started. `/v1/status` lists it until it ends', documents.repair),
    },
    errors,
    handle: (request) => clusterOf(request).change({ type: 'repair' }, request.requester, responding(request)),
  },
]
