/** Requests for keys. Keys always travel as `key64`, because a browser resolves `..` in a path. */
import type { ExplanationJson } from '../../../cluster/documents.ts'
import type { BucketJson } from '../../../cluster/metadata-documents.ts'
import { ApiError, errorOf, getJson, request } from '../../api.ts'
import { toast } from '../../state/toasts.ts'
import { sizeLimitsOf } from '../buckets/guarantees.ts'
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

export async function readKey(target: KeyTarget, signal?: AbortSignal): Promise<VersionJson> {
  const query = { key64: 1, siblings: 'all', receipt: 1 }
  const response = await request('GET', pathOf(target), { query, allow: [404], signal })
  const error = response.ok ? undefined : await errorOf(response)
  if (error !== undefined && error.code !== 'NOT_FOUND') throw error
  const listed: JsonValue[] = response.ok ? await response.json() : []
  const values = listed.map(({ value64, ...rest }) => ({ ...rest, bytes: decodeBase64(value64!) }))
  const receipt = JSON.parse(response.headers.get('Sunwise-Receipt') ?? 'null')
  return { values, context: response.headers.get('Sunwise-Context'), etag: etagOf(response), receipt }
}

/** Returns null if the key has no value. */
export async function readETag(target: KeyTarget, signal?: AbortSignal): Promise<string | null> {
  return etagOf(
    await request('HEAD', pathOf(target), { query: { key64: 1, siblings: 'winner' }, allow: [404], signal }),
  )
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

export type KeyWritten = {
  /** Another write came between the read and this one, and its value stays. */
  readonly keepsOther: boolean
  /** Fewer than a majority of the replicas have the write. */
  readonly isDegraded: boolean
}

const writtenBy = ({ headers }: Response): KeyWritten => ({
  keepsOther: headers.has('Sunwise-Siblings'),
  isDegraded: headers.has('Sunwise-Degraded'),
})

/** Replaces the values of `read`. */
export async function writeKey(target: KeyTarget, read: VersionJson, value: NewValue): Promise<KeyWritten> {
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
    headers: { ...conditionsOf(target, read), ...(contentType && { 'Content-Type': contentType }) },
    body: bytes,
  })
  return writtenBy(response)
}

/** Deletes the values of `read`. */
export async function deleteKey(target: KeyTarget, read: VersionJson): Promise<KeyWritten> {
  if (target.bucket.conflict === 'lww' && ![null, read.etag].includes(await readETag(target)))
    return { keepsOther: true, isDegraded: false }
  const options = { query: { key64: 1 }, headers: conditionsOf(target, read), allow: [412] }
  const response = await request('DELETE', pathOf(target), options)
  return { ...writtenBy(response), keepsOther: (await readETag(target)) !== null }
}

/** Confirms a write, and says if it has few copies. */
export function confirmWrite(text: string, { isDegraded }: KeyWritten): void {
  if (isDegraded) toast(`${text} Fewer than a majority of its replicas have this change yet.`, 'warning')
  else toast(text)
}

/** The changes of a set or a map in a merging bucket. */
export type ChangesJson = {
  readonly add?: readonly string[]
  readonly remove?: readonly string[]
  readonly increment?: Readonly<Record<string, number>>
}

function patchKey(target: KeyTarget, body: string): Promise<KeyWritten> {
  const headers = { 'Content-Type': 'application/json' }
  return request('PATCH', pathOf(target), { query: { key64: 1 }, headers, body }).then(writtenBy)
}

export const editKey = (target: KeyTarget, changes: ChangesJson): Promise<KeyWritten> =>
  patchKey(target, JSON.stringify(changes))

/** `json` is sent as it is, so a long number keeps its digits. */
export function setField(target: KeyTarget, name: string, json: string): Promise<KeyWritten> {
  return patchKey(target, `{"set":{${JSON.stringify(name)}:${json}}}`)
}

export function incrementKey(target: KeyTarget, increment: number): Promise<KeyWritten> {
  return request('POST', pathOf(target), { query: { key64: 1, increment } }).then(writtenBy)
}

/** `ttl` is a duration, or `none`. */
export function touchKey(target: KeyTarget, ttl: string): Promise<KeyWritten> {
  return request('POST', pathOf(target), { query: { key64: 1, ttl } }).then(writtenBy)
}

export const isPreconditionFailure = (error: unknown): boolean =>
  error instanceof ApiError && error.code === 'PRECONDITION_FAILED'

export function explainKey(target: KeyTarget, signal: AbortSignal): Promise<ExplanationJson> {
  return getJson(pathOf(target, 'explain'), { query: { key64: 1 }, signal })
}
