/** A server with enough of a cluster member's API for a backup and a restore. */
import type { ServerResponse } from 'node:http'
import { ByteWriter } from '../../../src/base/bytes.ts'
import { hashedRowsContentType } from '../../../src/cluster/bulk/hashed-rows.ts'
import { compareRows, visitRows, writeRow } from '../../../src/cluster/bulk/rows.ts'
import { decodeScanCursor } from '../../../src/cluster/bulk/scan-cursor.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { type FakeRequest, FakeServer } from '../../client/fake-server.ts'
import { hashedRowsOf } from '../../support/rows.ts'

export const settings = {
  name: 'default',
  r: 'quorum',
  w: 'one',
  consistency: 'available',
  conflict: 'siblings',
  durability: null,
  ttl: null,
  valueBytesMax: 1024,
  nonAtomicMulti: false,
  nonExclusiveNx: false,
} as const

/** Starts a member of a cluster of three. `onData` may respond to a request for keys instead of the server. */
export async function startMember(keys: number, clusterId = 'c1') {
  const server = await FakeServer.start()
  for (let index = 0; index < keys; index++)
    server.values.set(`k${index}`, [{ value: Buffer.from('v'), contentType: 'a/b', etag: '1' }])
  const member = Object.assign(server, {
    env: { SUNWISE_ENDPOINT: server.origin },
    valueBytesMax: 1024,
    /** What a backup gets. To a restore, the store is open to all. */
    users: [] as object[],
    urls: [] as string[],
    /** The site of each of `urls`. The first is this server. */
    sites: [] as string[],
    /** The tasks in the status. */
    tasks: [] as object[],
    onData: undefined as FakeServer['intercept'],
    lists: () => server.requests.filter(({ path }) => path === '/v1/rows/default').map(({ query }) => query),
  })
  server.clusterDocument = { clusterId, replicationFactor: 3, members: Array(3).fill({ isAlive: true }) }
  server.intercept = async (request, response) => {
    const documents: Record<string, object> = {
      '/v1/status': {
        node: 'n0',
        tasks: member.tasks,
        nodes: member.urls.map((url, at) => ({ name: `n${at}`, url, site: member.sites[at] })),
      },
      '/v1/buckets': {
        buckets: [...server.buckets.keys()].map((name) => ({
          ...settings,
          name,
          consistency: server.isStrong ? 'strong' : 'available',
        })),
      },
      '/v1/limits': { valueBytesMax: member.valueBytesMax },
      '/v1/backup/etags': { etagBase: 1 },
      '/v1/users': { users: [] },
      '/v1/backup/users': { users: member.users, tokens: [] },
    }
    documents['/v1/backup/buckets'] = documents['/v1/buckets']!
    const bucket = /^\/v1\/buckets\/(.+)/.exec(request.path)?.[1]
    if (bucket !== undefined) {
      if (request.method === 'DELETE') server.buckets.delete(bucket)
      else if (!server.buckets.has(bucket)) server.buckets.set(bucket, new Map())
      documents[request.path] = { ...settings, name: bucket }
    }
    const document = documents[request.path]
    if (document === undefined)
      return (
        (await member.onData?.(request, response)) ||
        scanChanges(server, request, response) ||
        writeRows(server, request, response)
      )
    response.end(JSON.stringify(document))
    return true
  }
  return member
}

/** Serves `POST /v1/changed-rows`, with one page for each segment. */
function scanChanges(server: FakeServer, { path, query, body }: FakeRequest, response: ServerResponse): boolean {
  if (!path.startsWith('/v1/changed-rows/')) return false
  const bucket = server.buckets.get(path.split('/')[3]!)
  if (bucket === undefined) return Boolean(FakeServer.problem(response, 'BUCKET_NOT_FOUND'))
  const { partitions } = decodeScanCursor(Buffer.from(query.get('cursor')!, 'base64url'))!
  const prefix = Buffer.from(query.get('prefix64') ?? '', 'base64url').toString()
  const found = [...bucket]
    .filter(([name]) => name.startsWith(prefix))
    .map(([name, values]) => ({ key: Buffer.from(name), partition: partitionOfKey(Buffer.from(name)), values }))
    .filter(({ partition }) => partitions.includes(partition))
  const rows = new ByteWriter()
  for (const { key, values } of found.sort(compareRows))
    writeRow(
      rows,
      key,
      values.map((value) => ({ expiresAtMs: undefined, ...value })),
    )
  response.setHeader('sunwise-bucket', `available siblings ${server.bucketId}`)
  response.setHeader('content-type', hashedRowsContentType).end(hashedRowsOf(rows.written, body))
  return true
}

/** Serves `POST /v1/rows`, and refuses each key that has siblings. */
function writeRows({ buckets }: FakeServer, { method, path, body }: FakeRequest, response: ServerResponse): boolean {
  if (method !== 'POST' || !path.startsWith('/v1/rows/')) return false
  const refused = { problem: { code: 'TOO_MANY_SIBLINGS', status: 409 }, rows: [] as number[] }
  const bucket = buckets.get(path.split('/')[3]!)!
  let [count, deleted] = [0, 0]
  visitRows(body, ({ key }, values) => {
    const stored = values.map((each) => ({ ...each, value: Buffer.from(each.value), etag: '1' }))
    const name = Buffer.from(key).toString('latin1')
    if (values.length > 1) refused.rows.push(count)
    else if (values.length === 0) bucket.delete(name)
    else bucket.set(name, stored)
    if (values.length === 0) deleted++
    count++
  })
  response.end(
    JSON.stringify({ loaded: 0, put: count - deleted - refused.rows.length, deleted, expired: 0, failures: [refused] }),
  )
  return true
}
