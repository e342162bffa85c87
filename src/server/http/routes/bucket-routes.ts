/**
 * The routes that list, create, change and delete buckets. The schema here checks the names and
 * types of a bucket's properties. The node thread checks that their values are consistent.
 */
import { formatDurationMs } from '../../../base/duration.ts'
import { integer, listOf, objectOf, text } from '../../../base/json-schema.ts'
import { type BucketJson, bucketProperties, bucketSchema, bucketSize } from '../../../cluster/metadata-documents.ts'
import { hasProperties } from '../../../cluster/topology/buckets.ts'
import { errorOfRefusal } from '../../../cluster/topology/topology.ts'
import type { RequestedBucketProperties } from '../../../model/bucket-shape.ts'
import { redisBucketName, strongBucketName } from '../../../model/names.ts'
import type { ResolvedBucket } from '../../../model/requests.ts'
import { etagBaseMax } from '../../../model/versions/strong/etag-base.ts'
import { checkBucket, etagOfBucket, storedBucketOf } from '../../metadata-conditions.ts'
import type { HttpContext } from '../http-context.ts'
import { metadataConditionOf } from '../parsing/request-fields.ts'
import { forbidden, withCaller } from '../requests/access.ts'
import { bodySchema, ignored } from '../requests/json-body.ts'
import { jsonResponse, type Route, responding, respondTagged, respondWith } from '../route.ts'
import { parseTtlMs } from '../schemas/query.ts'
import { findBucket } from './key-routes.ts'

const path = '/v1/buckets/{bucket}'

/** Returns a bucket as clients see it, without its internal id. */
function bucketJson(bucket: ResolvedBucket): Omit<BucketJson, 'etag'> {
  return {
    name: bucket.name,
    consistency: bucket.consistency,
    r: bucket.r,
    w: bucket.w,
    conflict: bucket.conflict,
    durability: bucket.durability ?? null,
    ttl: bucket.ttlMs === undefined ? null : formatDurationMs(bucket.ttlMs),
    valueBytesMax: bucket.valueBytesMax,
    nonAtomicMulti: bucket.nonAtomicMulti,
    nonExclusiveNx: bucket.nonExclusiveNx,
  }
}

/** Returns a function like `bucketJson` that adds the etag and the size. A bucket that is newer than the estimates is empty. */
function withSizes({ services }: HttpContext): (bucket: ResolvedBucket) => BucketJson {
  const sizes = services.bucketSizes()
  const empty = sizes.size > 0 ? { keys: 0, bytes: 0 } : undefined
  return (bucket) => ({
    ...bucketJson(bucket),
    etag: etagOfBucket(storedBucketOf(bucket)),
    ...(sizes.get(bucket.name) ?? empty),
  })
}

const listMembers = {
  buckets: listOf(bucketSchema),
  redisBucket: { ...text, description: 'the bucket of Redis database 0' },
}
const etagBase = { ...integer, minimum: 0, maximum: etagBaseMax, description: 'the ETag base, as in a backup, or 0' }

const listBuckets: Route = {
  operationId: 'listBuckets',
  method: 'GET',
  path: '/v1/buckets',
  access: 'monitor',
  summary: 'Lists buckets with their properties and estimated sizes',
  responses: {
    200: jsonResponse('The buckets that the user has a role in', objectOf(listMembers)),
  },
  handle: listing(withSizes, ({ services, buckets }) => ({
    redisBucket: services.redisBucket ?? buckets.redisBucket,
  })),
}

const backUpBuckets: Route = {
  ...listBuckets,
  operationId: 'backUpBuckets',
  path: '/v1/backup/buckets',
  summary: 'Lists buckets for a backup: valueBytesMax is null unless a bucket sets it, and --redis-bucket is ignored',
  responses: {
    200: jsonResponse(
      'The buckets, and the settings of the store',
      objectOf({ ...listMembers, buckets: listOf(objectOf({ name: text, ...bucketProperties })), etagBase }),
    ),
  },
  handle: listing(
    () => (bucket) => ({ ...bucketJson(bucket), valueBytesMax: bucket.ownValueBytesMax ?? null }),
    ({ buckets: { redisBucket, etagBase } }) => ({ redisBucket, etagBase }),
  ),
}

const restoreSettings: Route<{ readonly redisBucket: string }> = {
  operationId: 'restoreSettings',
  method: 'PUT',
  path: '/v1/backup/settings',
  access: 'admin',
  summary: 'Gives the store the settings of a backup: the bucket of Redis database 0',
  body: bodySchema(
    {
      redisBucket: {
        enum: [redisBucketName, strongBucketName],
        description: `${redisBucketName} or ${strongBucketName}`,
      },
    },
    ['redisBucket'],
  ),
  responses: { 200: jsonResponse('The settings', objectOf({ redisBucket: text })) },
  errors: ['CONFLICT', 'QUORUM_NOT_MET'],
  handle(request, { body: { redisBucket } }) {
    const respond = responding(request, () => respondWith(request, { redisBucket }))
    request.httpContext.buckets.setRedisBucket(redisBucket, request.requester, respond)
  },
}

const raiseETags: Route<{ readonly etagBase: number }> = {
  operationId: 'raiseETags',
  method: 'POST',
  path: '/v1/backup/etags',
  access: 'admin',
  summary: 'Makes all later ETags of strong keys exceed those of the store of a backup, and of earlier restores',
  body: bodySchema({ etagBase }, ['etagBase']),
  responses: { 200: jsonResponse('The new base', objectOf({ etagBase })) },
  errors: ['CONFLICT', 'QUORUM_NOT_MET'],
  handle(request, { body }) {
    const { buckets } = request.httpContext
    const respond = responding(request, () => respondWith(request, { etagBase: buckets.etagBase }))
    buckets.raiseETags(body.etagBase, request.requester, respond)
  },
}

function listing(
  formatOf: (context: HttpContext) => (bucket: ResolvedBucket) => object,
  settingsOf: (context: HttpContext) => object,
): Route['handle'] {
  return (request) =>
    withCaller(request, (caller) => {
      const buckets = request.httpContext.buckets.all().filter(({ name }) => caller.may('monitor', name))
      respondWith(request, { buckets: buckets.map(formatOf(request.httpContext)), ...settingsOf(request.httpContext) })
    })
}

const getBucket: Route = {
  operationId: 'getBucket',
  method: 'GET',
  path,
  access: 'monitor',
  summary: 'Returns the properties and the estimated size of a bucket',
  responses: { 200: { ...jsonResponse('The bucket', bucketSchema), headers: ['ETag'] } },
  errors: ['BUCKET_NOT_FOUND'],
  handle: (request, { params }) =>
    respondTagged(request, withSizes(request.httpContext)(findBucket(request.httpContext, params.bucket))),
}

const putBucket: Route<
  Omit<RequestedBucketProperties, 'ttlMs'> & {
    readonly ttl?: string | null
    readonly etag?: string
    readonly keys?: number
    readonly bytes?: number
  }
> = {
  operationId: 'putBucket',
  method: 'PUT',
  path,
  access: 'monitor',
  summary: 'Creates a bucket, or changes its properties. Needs the role admin, unless nothing changes',
  headers: ['If-Match', 'If-None-Match'],
  body: bodySchema({ ...bucketProperties, ...ignored({ etag: text, ...bucketSize }) }),
  responses: {
    200: { ...jsonResponse('Changed', bucketSchema), headers: ['ETag'] },
    201: { ...jsonResponse('Created', bucketSchema), headers: ['Location', 'ETag'] },
  },
  errors: ['BAD_TTL', 'CONFLICT', 'PRECONDITION_FAILED', 'QUORUM_NOT_MET', 'TOO_MANY_BUCKETS'],
  handle(request, { params, body: { ttl, etag: _etag, keys: _keys, bytes: _bytes, ...others } }) {
    const changed =
      ttl === undefined ? others : { ...others, ttlMs: ttl === null || ttl === 'none' ? null : parseTtlMs(ttl) }
    const respond = ({ created, bucket }: { readonly created: boolean; readonly bucket: ResolvedBucket }): void => {
      // A relative reference stays valid if a proxy serves the API below a path.
      const headers = created ? ['Location', `./${bucket.name}`] : []
      respondTagged(request, withSizes(request.httpContext)(bucket), created ? 201 : 200, headers)
    }
    const { buckets } = request.httpContext
    const condition = metadataConditionOf(request.fields)
    withCaller(request, (caller) => {
      if (caller.may('admin', params.bucket))
        return buckets.put(params.bucket, changed, request.requester, responding(request, respond), condition)
      // An application declares its buckets at every start, and should not need the role `admin`
      // for that. So a PUT that changes nothing succeeds. Its response reveals no more than a GET.
      const bucket = buckets.find(params.bucket)
      if (bucket === undefined || !hasProperties(bucket, changed)) throw forbidden(caller, 'admin', params.bucket)
      const refused = checkBucket([storedBucketOf(bucket)], bucket.name, condition)
      if (refused !== undefined) throw errorOfRefusal(refused)
      respond({ created: false, bucket })
    })
  },
}

const deleteBucket: Route = {
  operationId: 'deleteBucket',
  method: 'DELETE',
  path,
  access: 'admin',
  summary: 'Deletes a bucket with all its keys',
  headers: ['If-Match'],
  responses: { 204: { description: 'Deleted' } },
  errors: ['BUCKET_NOT_FOUND', 'CONFLICT', 'PRECONDITION_FAILED', 'QUORUM_NOT_MET'],
  handle(request, { params }) {
    const condition = metadataConditionOf(request.fields)
    // This thread's copy of the buckets may be behind, so it does not decide a condition.
    if (condition === undefined) findBucket(request.httpContext, params.bucket)
    request.httpContext.buckets.delete(
      params.bucket,
      request.requester,
      responding(request, () => request.respond(204, [], undefined)),
      condition,
    )
  },
}

export const bucketRoutes: readonly Route[] = [
  listBuckets,
  getBucket,
  putBucket,
  deleteBucket,
  backUpBuckets,
  restoreSettings,
  raiseETags,
]
