/**
 * Builds the OpenAPI 3.1 document from the route table, the error table and the limits, so that it
 * always matches the code.
 */
import { formatDurationMs } from '../../base/duration.ts'
import { type ErrorCode, ErrorTable } from '../../base/errors.ts'
import { changeModes } from '../../cluster/admin-requests.ts'
import { Limits } from '../../config.ts'
import type { QueryName } from './query.ts'
import { type RequestFieldName, type ResponseFieldName, type Route, routes, type SchemaName } from './route-table.ts'

type Json = Record<string, unknown>

const text = { type: 'string' }
const integer = { type: 'integer', minimum: 0 }
const base64 = { type: 'string', contentEncoding: 'base64' }
const base64url = { type: 'string', contentEncoding: 'base64url' }
const quorum = { oneOf: [{ enum: ['one', 'quorum', 'all'] }, { type: 'integer', minimum: 1 }] }
const duration = { type: 'string', pattern: '^[0-9]{1,15}(\\.[0-9]{1,20})?(ms|s|m|h|d)$' }
const ttl = { oneOf: [duration, { const: 'none' }] }
const ref = (name: SchemaName | 'Problem'): Json => ({ $ref: `#/components/schemas/${name}` })

const queryParameters: Readonly<Record<QueryName, { readonly schema: Json; readonly description: string }>> = {
  r: { schema: quorum, description: 'Replicas that must respond to a read, also the one that checks a precondition' },
  w: { schema: quorum, description: 'Replicas that must acknowledge a write' },
  ttl: {
    schema: ttl,
    description:
      'Time to live with its unit (250ms, 30s, 5m, 2h, 7d); none disables expiry, even if the bucket has a default',
  },
  expiresAtMs: {
    schema: { type: 'integer' },
    description: 'When the value expires, in milliseconds since 1970; an alternative to ttl',
  },
  timeout: {
    schema: duration,
    description: `Time limit with its unit; the default is ${formatDurationMs(Limits.timeoutMsDefault)}`,
  },
  siblings: {
    schema: { enum: ['winner', 'all'] },
    description:
      'winner returns only the deterministic winner among siblings; all always returns a list, with status 200',
  },
  sloppy: {
    schema: { enum: ['0', '1'] },
    description:
      'Whether other nodes may act as fallbacks for unreachable replicas; defaults to the setting of the bucket',
  },
  receipt: {
    schema: { const: '1' },
    description: 'Reports which nodes responded, as JSON in the Sunwise-Receipt header or in each result of a batch',
  },
  key64: {
    schema: { const: '1' },
    description: 'The key in the path is base64url. Use it for keys that a client or a proxy may rewrite',
  },
  durability: {
    schema: { enum: ['sync', 'interval', 'os'] },
    description:
      'When the write is acknowledged. sync: after fdatasync. interval: after write, with a periodic fdatasync. os: after write',
  },
  prefix: { schema: text, description: 'Only keys that begin with these percent-encoded bytes' },
  prefix64: { schema: base64url, description: 'The prefix as base64url, instead of prefix' },
  limit: {
    schema: { type: 'integer', minimum: 1, maximum: Limits.listLimitMax },
    description: `Maximum number of keys; the default is ${Limits.listLimitDefault} for a page, and unlimited for a stream`,
  },
  cursor: { schema: base64url, description: 'Cursor of the previous page. Repeat prefix, values and r with it' },
  values: { schema: { const: '1' }, description: 'Also returns values, etags and contexts' },
}

const requestFields: Readonly<Record<RequestFieldName, string>> = {
  'Sunwise-Context':
    'Causal context from an earlier response. The write replaces only the versions that it covers. ' +
    'A stale context does not fail the write',
  'Sunwise-Session':
    'Session token from the last response, or "new". ' +
    'A read reflects all earlier reads and writes of the session, or fails with 503 SESSION_NOT_MET',
  'If-Match': 'The request applies only if the key has one of these etags',
  'If-None-Match':
    'A read returns 304 if the key has one of these etags. A write supports only *, which requires that the key has no value',
  'Content-Type': 'Content type of the value; it is stored, and returned by reads',
  Prefer: 'return=representation makes a write return the value',
  Accept: 'application/x-ndjson returns one JSON object per line',
}

const responseFields: Readonly<Record<ResponseFieldName | 'Sunwise-Request-Id', string>> = {
  ETag: 'Digest of the versions of the key. After a write that left siblings, it covers only the written version',
  'Sunwise-Context': 'Causal context, opaque base64url; a deleted key has one, too',
  'Sunwise-Session': 'Token for the next request of the session, opaque base64url. Present if the request had a token',
  'Sunwise-Siblings': 'Number of values of the key, if there is more than one',
  'Sunwise-Expires': 'When the value expires, in milliseconds since 1970',
  'Sunwise-Acks': 'Replicas that responded in time, of those that hold the key',
  'Sunwise-Sloppy': '1 if a fallback node counted toward the quorum',
  'Sunwise-Receipt':
    'With receipt=1: JSON with acks, replicas, sloppy, durable, epoch and siblings. ' +
    'Also lists the nodes if there are several replicas',
  'Preference-Applied': 'The preference that was honoured',
  Location: 'The new bucket, relative to the URL of the request',
  'Sunwise-Request-Id': 'Id of the request in logs and problems',
}

const object = (properties: Json, required: readonly string[] = []): Json => ({
  type: 'object',
  properties,
  required,
})

const storedMembers = { value: text, value64: base64, contentType: text, expiresAtMs: integer }
const versionMembers = { etag: text, context: base64url, siblings: integer }
const receipt = object(
  {
    acks: integer,
    replicas: integer,
    sloppy: { type: 'boolean' },
    durable: { type: 'boolean' },
    epoch: integer,
    siblings: integer,
    repaired: integer,
    nodes: {
      type: 'array',
      items: object({ node: text, isFallback: { type: 'boolean' }, isDurable: { type: 'boolean' } }),
    },
  },
  ['acks', 'replicas', 'sloppy', 'durable', 'epoch'],
)
const bucketMembers = {
  n: integer,
  r: quorum,
  w: quorum,
  sloppy: { type: 'boolean' },
  conflict: { enum: ['siblings', 'lww'] },
  durability: { enum: ['sync', 'interval', 'os', null] },
  ttl: { oneOf: [duration, { type: 'null' }] },
  valueBytesMax: integer,
}
const node = object({
  nodeId: text,
  name: text,
  address: text,
  zone: text,
  weight: { type: 'number' },
  state: { enum: ['joining', 'normal', 'leaving'] },
  isAlive: { type: 'boolean' },
  isVoter: { type: 'boolean' },
  partitions: integer,
  joinedAt: integer,
  protocol: integer,
  replaces: text,
})
const integerOrNull = { type: ['integer', 'null'] }
const objects = { type: 'array', items: { type: 'object' } }
const nodeIds = { type: 'array', items: text }
const blocked = object({ partitions: integer, nodes: nodeIds, why: text }, ['partitions', 'nodes', 'why'])
const task = object(
  {
    task: { enum: ['moves', 'repair', 'resync', 'hints', 'leftOver'] },
    about: text,
    unit: text,
    done: integer,
    total: integer,
    left: integer,
    beganMs: integer,
    ratePerSecond: { type: ['number', 'null'] },
    etaMs: integerOrNull,
    waitsOn: { type: 'array', items: object({ nodeId: text, name: text, why: text }, ['nodeId', 'why']) },
  },
  ['task', 'about', 'unit', 'left', 'waitsOn'],
)
const listedKey = object({
  key: text,
  key64: base64url,
  ...versionMembers,
  ...storedMembers,
  values: { type: 'array', items: object(storedMembers) },
})

const schemas: Readonly<Record<SchemaName, Json>> = {
  Siblings: {
    type: 'array',
    items: object({ value64: base64, contentType: text, expiresAtMs: integer }, ['value64', 'contentType']),
  },
  ListPage: object({ keys: { type: 'array', items: listedKey }, cursor: base64url, complete: { type: 'boolean' } }, [
    'keys',
    'complete',
  ]),
  ListLine: listedKey,
  BatchOperation: object(
    {
      op: { enum: ['get', 'put', 'delete'] },
      key: text,
      key64: base64url,
      value: text,
      value64: base64,
      context: base64url,
      ttl,
      contentType: text,
      ifMatch: { oneOf: [text, { type: 'array', items: text }] },
      ifNoneMatch: { const: '*' },
    },
    ['op'],
  ),
  BatchOperations: { type: 'array', items: ref('BatchOperation'), maxItems: Limits.batchOperationsMax },
  BatchResult: object(
    {
      status: integer,
      acks: { type: 'string', description: responseFields['Sunwise-Acks'] },
      sloppy: { const: true, description: 'Present if a fallback node counted toward the quorum' },
      receipt,
      ...versionMembers,
      ...storedMembers,
      values: { type: 'array', items: object(storedMembers) },
      problem: ref('Problem'),
    },
    ['status'],
  ),
  BatchResults: { type: 'array', items: ref('BatchResult') },
  Bucket: object({ name: text, ...bucketMembers }, ['name', ...Object.keys(bucketMembers)]),
  Cluster: object(
    {
      clusterId: text,
      epoch: integer,
      nodeId: text,
      isAtRest: { type: 'boolean' },
      stage: text,
      movesLeft: integer,
      blocked,
      partitions: integer,
      voters: { type: 'array', items: text },
      barred: object({ voters: { type: 'array', items: text }, why: text }, ['voters', 'why']),
      members: { type: 'array', items: node },
      planned: objects,
    },
    ['clusterId', 'epoch', 'nodeId', 'isAtRest', 'voters', 'members'],
  ),
  Nodes: object({ epoch: integer, nodes: { type: 'array', items: node } }, ['epoch', 'nodes']),
  Ring: object({ epoch: integer, partitions: { type: 'array', items: { type: 'object' } } }, ['epoch', 'partitions']),
  Explanation: object({
    epoch: integer,
    bucket: text,
    slot: integer,
    partition: integer,
    stage: text,
    read: { type: 'object' },
    write: { type: 'array', items: { type: 'object' } },
    versions: {
      type: 'array',
      items: object({ nodeId: text, etag: text, values: integer, isDurable: { type: 'boolean' }, error: text }, [
        'nodeId',
      ]),
    },
  }),
  ClusterPlan: object(
    {
      epoch: integer,
      plan: text,
      changes: { type: 'array', items: { type: 'object' } },
      isPossible: { type: 'boolean' },
      isSafe: { type: 'boolean' },
      risks: { type: 'array', items: object({ risk: text, why: text }, ['risk', 'why']) },
      replicasToMove: integer,
      bytesToMove: integerOrNull,
      etaMs: integerOrNull,
      nodes: { type: 'array', items: { type: 'object' } },
    },
    ['epoch', 'isPossible'],
  ),
  Tasks: object({ epoch: integer, silent: nodeIds, tasks: { type: 'array', items: task } }, [
    'epoch',
    'silent',
    'tasks',
  ]),
  Transfers: object(
    { epoch: integer, silent: nodeIds, stage: text, transfers: objects, hints: objects, leftOver: objects },
    ['epoch', 'silent', 'transfers'],
  ),
  Repair: object(
    {
      epoch: integer,
      silent: nodeIds,
      pairs: { type: 'object', additionalProperties: integer },
      resyncing: integer,
      oldestEqualMs: integerOrNull,
      run: { type: ['object', 'null'] },
      worst: objects,
    },
    ['epoch', 'silent', 'pairs'],
  ),
  ClusterChange: {
    ...object({
      nodeId: text,
      by: text,
      force: { type: 'boolean' },
      weight: { type: 'number' },
      zone: text,
      mode: { enum: changeModes },
      plan: text,
    }),
    additionalProperties: false,
  },
  ClusterChanged: { oneOf: [object({ epoch: integer, clusterId: text, blocked }, ['epoch']), ref('ClusterPlan')] },
  Buckets: object({ buckets: { type: 'array', items: ref('Bucket') } }, ['buckets']),
  BucketProperties: { ...object(bucketMembers), additionalProperties: false },
  Health: object(
    { ok: { type: 'boolean' }, reasons: { type: 'array', items: text }, warnings: { type: 'array', items: text } },
    ['ok', 'reasons'],
  ),
  Version: object({ name: text, version: text, api: text, nodeId: text }, ['name', 'version', 'api', 'nodeId']),
  LimitTable: { type: 'object', additionalProperties: integer },
  Text: text,
  Bytes: { description: 'Any bytes' },
  OpenApi: { type: 'object' },
}

const problemSchema = object(
  {
    type: text,
    title: text,
    status: integer,
    code: { enum: Object.keys(ErrorTable) },
    detail: text,
    outcome: {
      enum: ['none', 'partial', 'unknown'],
      description: 'Whether the failed request changed data: not at all, partly, or unknown',
    },
    retryable: { type: 'boolean', description: 'The same request may succeed later without being changed' },
    requestId: text,
    instance: text,
  },
  ['type', 'title', 'status', 'code', 'detail', 'outcome', 'retryable'],
)

function parametersOf(route: Route): Json[] {
  const parameters: Json[] = []
  for (const match of route.path.matchAll(/\{([a-z]+)\}/g)) {
    const name = match[1]!
    parameters.push({
      name,
      in: 'path',
      required: true,
      description:
        name === 'key'
          ? `1 to ${Limits.keyBytesMax} bytes, percent-encoded; the rest of the path, slashes included`
          : `1 to ${Limits.bucketNameBytesMax} of A-Z a-z 0-9 . _ -`,
      schema: text,
    })
  }
  for (const name of route.query) parameters.push({ name, in: 'query', ...queryParameters[name] })
  for (const name of route.fields) {
    parameters.push({ name, in: 'header', description: requestFields[name], schema: text })
  }
  return parameters
}

function contentOf(content: Readonly<Record<string, SchemaName>>): Json {
  return Object.fromEntries(Object.entries(content).map(([type, schema]) => [type, { schema: ref(schema) }]))
}

function fieldsOf(names: readonly (ResponseFieldName | 'Sunwise-Request-Id')[]): Json {
  return Object.fromEntries(names.map((name) => [name, { description: responseFields[name], schema: text }]))
}

/** Error codes that any route can return. */
const commonErrors: readonly ErrorCode[] = [
  'BAD_REQUEST',
  'BAD_HOST',
  'METHOD_NOT_ALLOWED',
  'REQUEST_TIMEOUT',
  'HEADERS_TOO_LARGE',
  'INTERNAL',
]

function responsesOf(route: Route): Json {
  const responses: Json = {}
  for (const [status, response] of Object.entries(route.responses)) {
    const withBody = response.content !== undefined && route.method !== 'HEAD'
    responses[status] = {
      description: response.description,
      headers: fieldsOf(['Sunwise-Request-Id', ...(response.fields ?? [])]),
      ...(withBody ? { content: contentOf(response.content) } : {}),
    }
  }
  const byStatus = new Map<number, ErrorCode[]>()
  for (const code of new Set([...route.errors, ...commonErrors])) {
    const codes = byStatus.get(ErrorTable[code].status) ?? []
    byStatus.set(ErrorTable[code].status, [...codes, code])
  }
  for (const [status, codes] of [...byStatus].sort(([a], [b]) => a - b)) {
    if (responses[status] !== undefined) continue
    responses[status] = {
      description: codes.map((code) => `${code}: ${ErrorTable[code].title}`).join('; '),
      headers: fieldsOf(['Sunwise-Request-Id']),
      ...(route.method === 'HEAD' ? {} : { content: { 'application/problem+json': { schema: ref('Problem') } } }),
    }
  }
  return responses
}

/** Returns the document for this version of the program as a plain object. */
export function openApiDocument(version: string): Json {
  const paths: Record<string, Json> = {}
  for (const route of routes as readonly Route[]) {
    const path = paths[route.path] ?? {}
    path[route.method.toLowerCase()] = {
      operationId: route.operationId,
      tags: [route.tag],
      summary: route.summary,
      parameters: parametersOf(route),
      ...(route.body === undefined
        ? {}
        : { requestBody: { required: route.body.required, content: contentOf(route.body.content) } }),
      responses: responsesOf(route),
    }
    paths[route.path] = path
  }
  return {
    openapi: '3.1.0',
    // Relative to this document, because a proxy may serve the API below a path.
    servers: [{ url: '.' }],
    info: {
      title: 'Sunwise',
      version,
      license: { name: 'Apache-2.0', identifier: 'Apache-2.0' },
      description:
        'A key-value store. Values are raw bodies; errors are problem documents (RFC 9457) with a code and an outcome. ' +
        'Every GET serves HEAD, too. Unknown query parameters are refused.',
    },
    paths,
    components: { schemas: { ...schemas, Problem: problemSchema } },
  }
}
