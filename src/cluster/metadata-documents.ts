/**
 * The documents about buckets, users and tokens. Requests have the same members, whose descriptions
 * are part of error messages. The console uses this file in the browser, which limits its imports.
 */
import {
  anyOf,
  enumOf,
  flag,
  integer,
  type JsonOf,
  listOf,
  named,
  type ObjectOf,
  objectOf,
  orNull,
  partial,
  positiveInteger,
  text,
} from '../base/json-schema.ts'
import { ClusterLimits } from '../config.ts'
import { bucketNameRule, levelNames, roles } from '../model/names.ts'

export const quorum = {
  ...anyOf(enumOf(levelNames), positiveInteger),
  description: `${levelNames.join(', ')} or a positive integer`,
}

/** In a request, `null` resets `durability`, `ttl` and `valueBytesMax` to the server's setting. */
export const bucketProperties = {
  consistency: { ...enumOf(['available', 'strong']), description: 'available or strong' },
  r: quorum,
  w: quorum,
  conflict: { ...enumOf(['siblings', 'lww', 'merge']), description: 'siblings, lww or merge' },
  durability: { ...enumOf(['sync', 'interval', 'os', null]), description: 'sync, interval, os or null' },
  ttl: { ...orNull(text), description: "a duration with its unit, such as '30s', or null", 'x-error': 'BAD_TTL' },
  valueBytesMax: { ...orNull(positiveInteger), description: 'a positive integer, or null' },
  nonAtomicMulti: flag,
  nonExclusiveNx: flag,
}
export const bucketSize = {
  keys: { ...integer, description: 'The estimated number of keys, without replicas. Missing without an estimate' },
  bytes: { ...integer, description: 'The estimated size of the keys and values, without replicas or compression' },
}

export type BucketJson = JsonOf<typeof bucketSchema>
export const bucketSchema = named(
  'Bucket',
  objectOf({
    name: text,
    ...bucketProperties,
    valueBytesMax: positiveInteger,
    etag: {
      ...text,
      description: 'For If-Match. It changes with the properties, and when the bucket is created again',
    },
    ...partial(bucketSize),
  }),
)

/** Release 0.1 names no `redisBucket`. */
export type BucketListJson = { readonly buckets: readonly BucketJson[]; readonly redisBucket?: string }

export const userMembers = {
  name: text,
  role: { ...enumOf(roles), description: `one of ${roles.join(', ')}` },
  buckets: {
    ...orNull(listOf<string>({ ...text, description: bucketNameRule })),
    minItems: 1,
    maxItems: ClusterLimits.userBucketsMax,
    description: `a list of 1 to ${ClusterLimits.userBucketsMax} bucket names, or null for all buckets`,
  },
}
export const userETag = {
  ...text,
  description:
    'For If-Match. It changes with the role, the buckets and the password, and when the user is created again',
}
export type UserJson = JsonOf<typeof userSchema>
export const userSchema = objectOf({ ...userMembers, etag: userETag })

export type TokenJson = ObjectOf<typeof tokenMembers>
export const tokenMembers = { id: text, user: text, description: orNull(text), createdAtMs: integer }

export type LoginLists = { readonly users: readonly UserJson[]; readonly tokens: readonly TokenJson[] }

/** The response to each change of a user or a token has these members. */
export type UsersChangedJson = ObjectOf<typeof confirmation>
export const confirmation = {
  unconfirmed: {
    ...listOf(text),
    description: 'Names of the members that have not applied the change yet. They apply it when they return',
  },
}
