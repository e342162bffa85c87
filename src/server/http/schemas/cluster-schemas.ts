/** The JSON Schemas of the responses about the cluster and its status, for the OpenAPI document. */
import { waitCauses } from '../../../cluster/load.ts'
import { slowCauses } from '../../../cluster/membership/member-state.ts'
import {
  healingChanges,
  healingStates,
  healthLevels,
  impactEffects,
  impactOperations,
  taskKinds,
} from '../../../cluster/status.ts'
import {
  anyObject,
  base64url,
  integer,
  listOf,
  named,
  type ObjectSchema,
  object,
  type Schema,
  text,
  whole,
} from './schemas.ts'

const nodeFields = { nodeId: text, name: text, address: text, site: text, zone: text, weight: { type: 'number' } }
const node = object({
  ...nodeFields,
  state: { enum: ['joining', 'normal', 'leaving'] },
  isAlive: { type: 'boolean' },
  isVoter: { type: 'boolean' },
  partitions: integer,
  joinedAt: integer,
  replaces: text,
  evictedAtMs: integer,
})
const evictedNode = object({ ...nodeFields, evictedAtMs: integer, rejoinsUntilMs: integer })
const integerOrNull = { type: ['integer', 'null'] }
const objects = listOf(anyObject)
const nodeIds = { type: 'array', items: text }
const blocked = whole({ partitions: integer, nodes: nodeIds, why: text })

const etag = { ...text, description: 'Names the nodes, their states and the settings. A change takes it in If-Match' }

const cluster = named(
  'Cluster',
  object(
    {
      clusterId: text,
      epoch: integer,
      etag,
      clusterVersion: integer,
      nodeId: text,
      site: text,
      home: text,
      spans: { type: 'boolean' },
      isHomeMoving: { type: 'boolean' },
      isAtRest: { type: 'boolean' },
      stage: text,
      movesLeft: integer,
      blocked,
      partitions: integer,
      replicationFactor: integer,
      healAfterMs: integer,
      isHealAfterSet: { type: 'boolean' },
      voters: { type: 'array', items: text },
      barred: object({ voters: { type: 'array', items: text }, why: text }, ['voters', 'why']),
      members: { type: 'array', items: node },
      waiting: objects,
      evicted: listOf(evictedNode),
      removed: listOf(object({ nodeId: text, awaitedUntilMs: integer }, ['nodeId'])),
      unreplaced: listOf(object({ nodeId: text, name: text, site: text })),
    },
    ['clusterId', 'epoch', 'nodeId', 'isAtRest', 'voters', 'members'],
  ),
)

const ring = named(
  'Ring',
  object({ epoch: integer, sites: listOf(whole({ name: text, nodeIds })), partitions: objects }, [
    'epoch',
    'partitions',
  ]),
)

const explanation = named(
  'Explanation',
  object({
    epoch: integer,
    bucket: text,
    slot: integer,
    partition: integer,
    stage: text,
    site: text,
    read: objects,
    write: objects,
    versions: listOf(
      object({ nodeId: text, site: text, etag: text, values: integer, isDurable: { type: 'boolean' }, error: text }, [
        'nodeId',
      ]),
    ),
  }),
)

const risks = listOf(whole({ risk: text, why: text }))

const notes = listOf(
  object({ kind: text, site: text, copies: integer, message: text, advice: text }, ['kind', 'message', 'advice']),
)

const plan = named(
  'ClusterPlan',
  object(
    {
      epoch: integer,
      etag,
      changes: objects,
      isPossible: { type: 'boolean' },
      isSafe: { type: 'boolean' },
      risks,
      notes,
      afterHomeMove: whole({ home: text, risks }),
      replicasToMove: integer,
      bytesToMove: integerOrNull,
      etaMs: integerOrNull,
      nodes: objects,
    },
    ['epoch', 'isPossible'],
  ),
)

const repair = whole({ epoch: integer, silent: nodeIds })

/** Returns the schema of a list of objects with these required and optional fields. */
function rows(required: ObjectSchema['properties'], optional: ObjectSchema['properties'] = {}): Schema {
  return listOf(object({ ...required, ...optional }, Object.keys(required)))
}

/** cluster/status.ts explains the fields. */
const statusFields = {
  atMs: integer,
  node: text,
  epoch: integer,
  clusterVersion: integer,
  replicationFactor: integer,
  health: { enum: healthLevels },
  summary: text,
  partitionsLackingCopy: integer,
  impacts: rows({
    effect: { enum: impactEffects },
    sites: listOf(text),
    operations: listOf({ enum: impactOperations }),
    buckets: listOf(text),
    partitions: listOf(integer),
    share: { type: 'number' },
    message: text,
  }),
  buckets: rows({ name: text, keys: integer, bytes: integer, expiringKeys: integer, meanTtlMs: integer }),
  problems: rows(
    { kind: text, severity: text, sinceMs: integer, message: text, advice: text },
    { node: text, site: text },
  ),
  notes,
  tasks: rows(
    { kind: { enum: taskKinds }, about: text, done: integer, total: integer, unit: text, waitsOn: listOf(text) },
    { node: text, site: text, sinceMs: integer, etaMs: integer },
  ),
  sites: rows({ name: text, isHome: { type: 'boolean' }, nodes: integer, nodesUp: integer }, { lagMs: integer }),
  nodes: rows(
    {
      name: text,
      nodeId: text,
      state: text,
      liveness: { enum: ['up', 'down'] },
      sinceMs: integer,
      site: text,
      zone: text,
    },
    {
      problems: listOf(text),
      condition: object({ text, severity: text }),
      healing: object(
        {
          state: { enum: healingStates },
          change: { enum: healingChanges },
          dueInMs: integer,
          afterJoin: { type: 'boolean' },
          reason: text,
          why: text,
          advice: text,
          blocked: text,
          lacksNodes: { type: 'boolean' },
        },
        ['state'],
      ),
      version: text,
      clusterVersions: whole({ oldest: integer, newest: integer }),
      url: text,
      samples: objects,
      events: objects,
    },
  ),
}
const status = named('Status', whole(statusFields))

const number = { type: 'number' }
const rates = { readsPerSecond: number, writesPerSecond: number, bytesPerSecond: number }
const shownKey = { key: text, key64: base64url, keyBytes: integer }

/** cluster/load.ts explains the fields. */
const load = named(
  'Load',
  whole({
    atMs: integer,
    node: text,
    causes: rows({ kind: text, message: text, advice: text }, { nodes: { type: 'array', items: text } }),
    summary: text,
    nodes: rows(
      { name: text, site: text, hasResponded: { type: 'boolean' } },
      {
        ...rates,
        slowRequests: integer,
        periodMs: integer,
        slowness: whole({ cause: { enum: slowCauses }, ownMs: number, peersMs: number, sinceMs: integer }),
        slowDiskShare: number,
        nodeThreadShare: number,
        shardShare: number,
        coreWaitShare: number,
      },
    ),
    buckets: rows({ name: text, ...rates }),
    users: rows({ name: text, ...rates }),
    keys: rows({ bucket: text, ...shownKey, ...rates }),
    tags: rows({ bucket: text, ...shownKey, ...rates }),
    slowRequests: rows(
      {
        atMs: integer,
        node: text,
        bucket: text,
        operation: text,
        bytes: integer,
        durationMs: integer,
        waitsMs: whole(Object.fromEntries(waitCauses.map((cause) => [cause, integer]))),
        cause: { enum: waitCauses },
        waitedFor: text,
      },
      { user: text, client: text, replica: text, skippedKeys: integer, ...shownKey },
    ),
    refusals: rows(
      {
        command: text,
        reason: text,
        why: text,
        advice: text,
        count: integer,
        atMs: integer,
        nodes: { type: 'array', items: text },
      },
      { bucket: text, user: text },
    ),
  }),
)

const changed = { anyOf: [object({ epoch: integer, etag, clusterId: text, blocked }, ['epoch']), plan] }

const upgrade = whole({ previous: integer, clusterVersion: integer })

export const documents = { cluster, ring, explanation, status, load, repair, changed, upgrade }
