/**
 * `GET|PUT|DELETE /v1/buckets[/{bucket}]`: buckets and their properties as JSON. This file checks
 * the names and types of fields. The node thread checks that the values are consistent.
 */

import { formatDurationMs } from '../../base/duration.ts'
import { SunwiseError } from '../../base/errors.ts'
import { quote, suggest } from '../../base/suggestion.ts'
import type { BucketProperties } from '../../cluster/topology/buckets.ts'
import { type Durability, Limits } from '../../config.ts'
import type { Bucket, QuorumLevel } from '../../replication/requests.ts'
import { ttlMsOf } from './batch-operation.ts'
import type { Front } from './front.ts'
import { parseJson } from './json-elements.ts'
import { findBucket } from './key-routes.ts'
import type { NodeRequest } from './node-request.ts'
import { parseQuery } from './query.ts'
import { checkBodyEncoding, collectBody } from './request-body.ts'
import { mediaTypeOf } from './request-fields.ts'
import { bucketNameOf } from './target.ts'

/** Maximum number of JSON members. Properties are a few short fields. */
const propertiesMembersMax = 64

const propertyNames = ['n', 'r', 'w', 'sloppy', 'conflict', 'durability', 'ttl', 'valueBytesMax'] as const
type PropertyName = (typeof propertyNames)[number]

/** Returns a bucket as clients see it, without its internal id. */
function bucketJson(bucket: Bucket): Record<string, unknown> {
  return {
    name: bucket.name,
    n: bucket.n,
    r: bucket.r,
    w: bucket.w,
    sloppy: bucket.sloppy,
    conflict: bucket.conflict,
    durability: bucket.durability ?? null,
    ttl: bucket.ttlMs === undefined ? null : formatDurationMs(bucket.ttlMs),
    valueBytesMax: bucket.valueBytesMax,
  }
}

function refuse(name: string, expected: string): never {
  throw new SunwiseError('UNPROCESSABLE', `The property ${name} is not ${expected}`, { extra: { property: name } })
}

function positiveInteger(name: string, value: unknown): number {
  return typeof value === 'number' && Number.isSafeInteger(value) && value > 0
    ? value
    : refuse(name, 'a positive integer')
}

function quorumLevel(name: string, value: unknown): QuorumLevel {
  if (value === 'one' || value === 'quorum' || value === 'all') return value
  if (typeof value === 'number' && Number.isSafeInteger(value) && value > 0) return value
  return refuse(name, 'one, quorum, all or a positive integer')
}

function durabilityOf(value: unknown): Durability | null {
  if (value === null) return null
  return value === 'sync' || value === 'interval' || value === 'os'
    ? value
    : refuse('durability', 'sync, interval, os or null')
}

function propertyOf(name: PropertyName, value: unknown): BucketProperties {
  switch (name) {
    case 'n':
      return { n: positiveInteger(name, value) }
    case 'r':
      return { r: quorumLevel(name, value) }
    case 'w':
      return { w: quorumLevel(name, value) }
    case 'sloppy':
      return { sloppy: typeof value === 'boolean' ? value : refuse(name, 'true or false') }
    case 'conflict':
      return { conflict: value === 'siblings' || value === 'lww' ? value : refuse(name, 'siblings or lww') }
    case 'durability':
      return { durability: durabilityOf(value) }
    case 'ttl': {
      const ttlMs = value === null ? null : ttlMsOf(value)
      return { ttlMs: ttlMs === Number.POSITIVE_INFINITY ? null : ttlMs }
    }
    case 'valueBytesMax':
      return { valueBytesMax: positiveInteger(name, value) }
  }
}

/**
 * Returns the properties in a parsed JSON object. `null` resets `durability` and `ttl` to the
 * server's setting.
 * @throws SunwiseError `UNPROCESSABLE`, `BAD_TTL`
 */
export function bucketPropertiesOf(value: unknown): BucketProperties {
  if (typeof value !== 'object' || value === null || Array.isArray(value)) {
    throw new SunwiseError('UNPROCESSABLE', 'The properties of a bucket must be a JSON object')
  }
  let properties: BucketProperties = {}
  for (const [name, property] of Object.entries(value)) {
    const known = propertyNames.find((candidate) => candidate === name)
    if (known === undefined) {
      throw new SunwiseError(
        'UNPROCESSABLE',
        `${quote(name)} is not a property of buckets${suggest(name, propertyNames)}`,
        { extra: { property: name.slice(0, 64) } },
      )
    }
    properties = { ...properties, ...propertyOf(known, property) }
  }
  return properties
}

/** Handles `GET /v1/buckets`. */
export function handleBuckets(front: Front, request: NodeRequest): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  request.respondJson(200, [], JSON.stringify({ buckets: front.buckets.all().map(bucketJson) }))
}

/** Handles `GET /v1/buckets/{bucket}`. */
export function handleBucket(front: Front, request: NodeRequest, segment: string): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  request.respondJson(200, [], JSON.stringify(bucketJson(findBucket(front, segment))))
}

/** Handles `PUT /v1/buckets/{bucket}`: 201 if the bucket was created, 200 if it was changed. */
export function handleBucketPut(front: Front, request: NodeRequest, segment: string): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  const name = bucketNameOf(segment)
  checkBodyEncoding(request)
  if (request.hasBody && mediaTypeOf(request.fields.contentType) !== 'application/json') {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'The properties of a bucket must be application/json')
  }
  collectBody(request, Limits.propertiesBytesMax, 'REQUEST_TOO_LARGE', (body) => {
    const limits = {
      bytesMax: Limits.propertiesBytesMax,
      depthMax: Limits.jsonDepthMax,
      membersMax: propertiesMembersMax,
    }
    const properties = body.length === 0 ? {} : bucketPropertiesOf(parseJson(body, limits))
    front.buckets.put(name, properties, (error, response) => {
      try {
        if (response === undefined) request.crash(error)
        else {
          // A relative reference stays valid if a proxy serves the API below a path.
          const headers = response.created ? ['Location', `./${name}`] : []
          request.respondJson(response.created ? 201 : 200, headers, JSON.stringify(bucketJson(response.bucket)))
        }
      } catch (thrown) {
        request.crash(thrown)
      }
    })
  })
}

/** Handles `DELETE /v1/buckets/{bucket}`. */
export function handleBucketDelete(front: Front, request: NodeRequest, segment: string): void {
  parseQuery(request.target, request.target.indexOf('?'), [])
  const bucket = findBucket(front, segment)
  front.buckets.delete(bucket.name, (error) => {
    try {
      if (error === undefined) request.respond(204, [], undefined)
      else request.crash(error)
    } catch (thrown) {
      request.crash(thrown)
    }
  })
}
