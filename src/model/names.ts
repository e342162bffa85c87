/** The rules for names and ids. Clients check them too, so this file loads no library. */
import { ClusterLimits } from '../config.ts'

export const bucketNameRule = `1 to ${ClusterLimits.bucketNameBytesMax} of A-Z a-z 0-9 . _ -, without a dot at the end`

/**
 * Whether a bucket name is valid. The name is a segment of a URL path. Proxies resolve `.` and
 * `..`, and some remove a last dot.
 */
export function isBucketName(name: string): boolean {
  return (
    typeof name === 'string' &&
    name.length <= ClusterLimits.bucketNameBytesMax &&
    /^[A-Za-z0-9._-]*[A-Za-z0-9_-]$/.test(name)
  )
}

/** Whether this text is a valid node id. */
export function isNodeId(text: string): boolean {
  return /^[0-9a-f]{16}$/.test(text) && text !== '0000000000000000'
}

/** Whether this text is a valid member name. */
export function isMemberName(text: string): boolean {
  return /^[A-Za-z0-9._-]+$/.test(text) && text.length <= ClusterLimits.memberNameBytesMax
}

/** The site of a node that was started without one. */
export const defaultSiteName = 'default'
export const siteNameRule = `1 to ${ClusterLimits.siteNameBytesMax} of A-Z a-z 0-9 . _ -`

/** Whether this text is a valid name for a site. */
export function isSiteName(text: string): boolean {
  return /^[A-Za-z0-9._-]+$/.test(text) && text.length <= ClusterLimits.siteNameBytesMax
}

/** The levels of requests that are not numbers, from the weakest to the strictest. */
export const levelNames = ['one', 'prefer-quorum', 'quorum', 'each', 'all'] as const

/** Orders names for people: db2 comes before db10. */
export function compareNames(a: string, b: string): number {
  const padded = (name: string): string => name.toLowerCase().replace(/\d+/g, (digits) => digits.padStart(20, '0'))
  return padded(a) < padded(b) ? -1 : Number(padded(a) > padded(b))
}

/** The roles of users. Each one includes those before it. */
export const roles = ['monitor', 'read', 'write', 'admin'] as const
export type Role = (typeof roles)[number]

export const userNameRule = `1 to ${ClusterLimits.userNameBytesMax} of A-Z a-z 0-9 . _ - @, without a dot at the end`

/**
 * Whether a user name is valid. The name is a segment of a URL path, and ends at the first colon of
 * `Basic` credentials.
 */
export function isUserName(name: string): boolean {
  return name.length <= ClusterLimits.userNameBytesMax && /^[A-Za-z0-9._@-]*[A-Za-z0-9_@-]$/.test(name)
}

export const defaultBucketName = 'default'
export const strongBucketName = 'strong'
/** Redis database 0 of a new store. Only Redis clients use it by default, so their FLUSHDB deletes nothing else. */
export const redisBucketName = 'db0'

/** The buckets that always exist, in the order of their ids. */
export const builtInBucketNames: readonly string[] = [defaultBucketName, strongBucketName]
