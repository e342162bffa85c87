/**
 * Routes about the cluster, completed in JSON:
 *
 * - `/v1/cluster`, `/v1/nodes`, `/v1/ring` and `/v1/explain/{bucket}/{key}` show what this node
 *   knows.
 * - `/v1/tasks`, `/v1/transfers` and `/v1/repair` show the pending work of all members.
 * - `POST` routes change the cluster for an operator.
 *
 * A node without a cluster returns 409.
 */
import { copyOf } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { ClusterQuery, ClusterRequests } from '../../cluster/admin-requests.ts'
import { Limits } from '../../config.ts'
import type { Callback } from '../../replication/requests.ts'
import { type ClusterChangeName, clusterChangeOf } from './cluster-change.ts'
import type { Front } from './front.ts'
import { parseJson } from './json-elements.ts'
import { findBucket } from './key-routes.ts'
import type { NodeRequest } from './node-request.ts'
import { parseQuery } from './query.ts'
import { checkBodyEncoding, collectBody } from './request-body.ts'
import { mediaTypeOf } from './request-fields.ts'
import { KeyDecoder } from './target.ts'

/** Start of the paths that explain a key. */
export const explainPathStart = '/v1/explain/'

/** Maximum number of JSON members. A change has a few short fields. */
const changeMembersMax = 8
const decoder = new KeyDecoder()

function clusterOf({ cluster }: Front): ClusterRequests {
  if (cluster !== undefined) return cluster
  throw new SunwiseError('CONFLICT', 'This node is not part of a cluster; start it with --peer')
}

function responding(request: NodeRequest): Callback<unknown> {
  return (error, response) => {
    try {
      if (error === undefined) request.respondJson(200, [], JSON.stringify(response))
      else request.crash(error)
    } catch (thrown) {
      request.crash(thrown)
    }
  }
}

/** The subjects of queries about the whole cluster. */
export type ClusterSubject = Exclude<ClusterQuery['about'], 'key'>

/** Handles a GET about the cluster as a whole. */
export function handleClusterQuery(front: Front, request: NodeRequest, about: ClusterSubject): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  clusterOf(front).query({ about }, responding(request))
}

/** Handles `GET /v1/explain/{bucket}/{key}`. */
export function handleExplain(front: Front, request: NodeRequest): void {
  const { target } = request
  const questionMark = target.indexOf('?')
  const query = parseQuery(target, questionMark, ['key64'])
  const end = questionMark === -1 ? target.length : questionMark
  const slash = target.indexOf('/', explainPathStart.length)
  const member = clusterOf(front)
  const bucket = findBucket(front, target.slice(explainPathStart.length, slash))
  const decoded = query.key64 ? decoder.decode64(target, slash + 1, end) : decoder.decode(target, slash + 1, end)
  member.query({ about: 'key', bucketId: bucket.id, key: copyOf(decoded) }, responding(request))
}

/**
 * Handles `POST /v1/cluster/...`. Sends 200 once the members have agreed on the change, before any
 * data moves. A preview returns the change's expected effects.
 */
export function handleClusterChange(front: Front, request: NodeRequest, name: ClusterChangeName): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  const member = clusterOf(front)
  checkBodyEncoding(request)
  if (request.hasBody && mediaTypeOf(request.fields.contentType) !== 'application/json')
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'A cluster change must be application/json')
  collectBody(request, Limits.propertiesBytesMax, 'REQUEST_TOO_LARGE', (body) => {
    const limits = {
      bytesMax: Limits.propertiesBytesMax,
      depthMax: Limits.jsonDepthMax,
      membersMax: changeMembersMax,
    }
    const content = body.length === 0 ? {} : parseJson(body, limits)
    member.change(clusterChangeOf(name, content), responding(request))
  })
}

/** Handles `POST /v1/repair`, which starts a comparison of all replicas. */
export function handleRepair(front: Front, request: NodeRequest): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  clusterOf(front).change({ type: 'repair' }, responding(request))
}
