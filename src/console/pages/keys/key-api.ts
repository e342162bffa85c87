/** Requests for keys. Keys always travel as `key64`, because a browser resolves `..` in a path. */
import { ApiError, errorOf, getJson, request } from '../../api.ts'
import { type BucketJson, sizeLimitsOf } from '../buckets/guarantees.ts'
import { type Bytes, decodeBase64, formatKey, key64Of, parseKey, utf8Of } from './bytes.ts'

/** `key` is in the notation of `formatKey`. */
export type KeyTarget = { readonly bucket: BucketJson; readonly key: string }

export type LoadedValue = {
  readonly bytes: Bytes
  readonly contentType: string
  readonly expiresAtMs?: number | undefined
}

/** What a read returned. A key without a value may still have a context. */
export type VersionJson = {
  readonly values: readonly LoadedValue[]
  readonly context: string | null
  readonly etag: string | null
  readonly receipt: { readonly acks: number; readonly replicas: number; readonly linearizable?: boolean } | null
}

export type ListedKeyJson = {
  readonly key: string
  readonly siblings: number
  readonly bytes: number
  readonly expiresAtMs: number | undefined
}

type JsonValue = { value?: string; value64?: string; contentType: string; expiresAtMs?: number }
type JsonKey = JsonValue & { key?: string; key64?: string; values?: JsonValue[] }

const pageKeys = 100

const toBytes = (text: string | undefined, base64: string | undefined): Bytes =>
  text === undefined ? decodeBase64(base64!) : utf8Of(text)

/**
 * Returns one sorted page of keys. It also fetches the values, because only they show which keys
 * have siblings. The node limits the size of the page.
 */
export async function listKeys(bucket: string, prefix: string, cursor: string | undefined, signal: AbortSignal) {
  const query = { prefix64: key64Of(parseKey(prefix)) || undefined, cursor, limit: pageKeys, values: 1 }
  const page = await getJson<{ keys: JsonKey[]; cursor?: string }>(`/v1/kv/${bucket}`, { query, signal })
  const keys = page.keys.map(
    (listed): ListedKeyJson => ({
      key: formatKey(toBytes(listed.key, listed.key64)),
      siblings: listed.values?.length ?? 1,
      bytes: (listed.values ?? [listed]).reduce((sum, { value, value64 }) => sum + toBytes(value, value64).length, 0),
      expiresAtMs: listed.expiresAtMs,
    }),
  )
  const { compare } = new Intl.Collator('en', { numeric: true })
  return { keys: keys.sort((a, b) => compare(a.key, b.key)), cursor: page.cursor }
}

const pathOf = ({ bucket, key }: KeyTarget, route = 'kv'): string =>
  `/v1/${route}/${bucket.name}/${key64Of(parseKey(key))}`

const etagOf = ({ headers }: Response): string | null => headers.get('ETag')?.replace(/^W\/|"/g, '') ?? null

export async function readKey(target: KeyTarget, signal: AbortSignal): Promise<VersionJson> {
  const query = { key64: 1, siblings: 'all', receipt: 1 }
  const response = await request('GET', pathOf(target), { query, allow: [404], signal })
  const error = response.ok ? undefined : await errorOf(response)
  if (error !== undefined && error.code !== 'NOT_FOUND') throw error
  const listed: JsonValue[] = response.ok ? await response.json() : []
  const values = listed.map(({ value64, ...rest }) => ({ ...rest, bytes: decodeBase64(value64!) }))
  const receipt = JSON.parse(response.headers.get('Sunwise-Receipt') ?? 'null')
  return { values, context: response.headers.get('Sunwise-Context'), etag: etagOf(response), receipt }
}

export async function hasChanged(target: KeyTarget, { etag }: VersionJson): Promise<boolean> {
  const query = { key64: 1, siblings: 'winner' }
  return etagOf(await request('HEAD', pathOf(target), { query, allow: [404] })) !== etag
}

export const keepsSiblings = ({ consistency, conflict }: BucketJson): boolean =>
  consistency === 'available' && conflict === 'siblings'

/** Returns the headers with which a write replaces only what was read. `lww` and `merge` have none. */
function conditionsOf({ bucket }: KeyTarget, { context, etag }: VersionJson): Record<string, string> {
  if (bucket.consistency === 'strong') return etag === null ? { 'If-None-Match': '*' } : { 'If-Match': `"${etag}"` }
  return context !== null && keepsSiblings(bucket) ? { 'Sunwise-Context': context } : {}
}

/** `ttl` replaces `expiresAtMs`. It is a duration, `none`, or empty for the bucket's default. */
export type NewValue = LoadedValue & { readonly ttl?: string | undefined }

/**
 * Replaces the values of `read`, or all values if `read` is undefined. Returns whether the key has
 * siblings afterwards.
 */
export async function writeKey(target: KeyTarget, read: VersionJson | undefined, value: NewValue): Promise<boolean> {
  const { bytes, contentType, expiresAtMs } = value
  // Without `none`, a value that never expired would get the bucket's time to live.
  const { ttl = expiresAtMs === undefined ? 'none' : undefined } = value
  if (ttl === undefined && expiresAtMs! <= Date.now())
    throw new Error('The value has expired meanwhile. Choose a new expiry to save it')
  const bytesMax = sizeLimitsOf(target.bucket).put
  if (bytes.length > bytesMax)
    throw new Error(`The value has ${bytes.length} bytes, and this bucket takes at most ${bytesMax}`)
  const response = await request('PUT', pathOf(target), {
    query: { key64: 1, ...(ttl === undefined ? { expiresAtMs } : { ttl: ttl || undefined }) },
    headers: { ...(read && conditionsOf(target, read)), ...(contentType && { 'Content-Type': contentType }) },
    body: bytes,
  })
  return response.headers.has('Sunwise-Siblings')
}

/** Deletes the values of `read`. Returns whether a newer value has survived. */
export async function deleteKey(target: KeyTarget, read: VersionJson): Promise<boolean> {
  await request('DELETE', pathOf(target), { query: { key64: 1 }, headers: conditionsOf(target, read), allow: [412] })
  return hasChanged(target, { ...read, etag: null })
}

/** The changes of a set or a map in a merging bucket. */
type ChangesJson = {
  readonly add?: readonly string[]
  readonly remove?: readonly string[]
  readonly set?: Readonly<Record<string, string>>
  readonly increment?: Readonly<Record<string, number>>
}

export function editKey(target: KeyTarget, changes: ChangesJson): Promise<unknown> {
  const headers = { 'Content-Type': 'application/json' }
  return request('PATCH', pathOf(target), { query: { key64: 1 }, headers, body: JSON.stringify(changes) })
}

export function incrementKey(target: KeyTarget, increment: number): Promise<unknown> {
  return request('POST', pathOf(target), { query: { key64: 1, increment } })
}

/** `ttl` is a duration, or `none`. */
export function touchKey(target: KeyTarget, ttl: string): Promise<unknown> {
  return request('POST', pathOf(target), { query: { key64: 1, ttl } })
}

export const isPreconditionFailure = (error: unknown): boolean =>
  error instanceof ApiError && error.code === 'PRECONDITION_FAILED'

export type ReplicaJson = {
  readonly nodeId: string
  readonly etag?: string
  readonly values?: number
  readonly isDurable?: boolean
  readonly error?: string
}

export type Explanation = {
  readonly partition: number
  readonly read: readonly { readonly needed: number }[]
  readonly write: readonly { readonly needed: number }[]
  readonly versions: readonly ReplicaJson[]
}

export function explainKey(target: KeyTarget, signal: AbortSignal): Promise<Explanation> {
  return getJson(pathOf(target, 'explain'), { query: { key64: 1 }, signal })
}
