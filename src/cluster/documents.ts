/**
 * The documents about a cluster and its changes, which node/member/ writes. The console uses this
 * file in the browser, which limits its imports.
 */
import {
  anyOf,
  boolean,
  enumOf,
  integer,
  type JsonOf,
  listOf,
  named,
  number,
  type ObjectOf,
  objectOf,
  optional,
  orNull,
  partial,
  text,
} from '../base/json-schema.ts'
import { loadSchema } from './load.ts'
import { noteSchema, statusSchema } from './status.ts'

const nodeIds = listOf(text)
const identity = { nodeId: text, name: optional(text), address: text }
const place = { site: text, zone: text, weight: number }
export type NodeJson = ObjectOf<typeof node>
const node = { ...identity, ...place }
const etag = { ...text, description: 'Names the nodes, their states and the settings. A change takes it in If-Match' }
/** Partitions that cannot move until these nodes are up, or have space. */
const blocked = optional(objectOf({ partitions: integer, nodes: nodeIds, why: text }))

export type MemberJson = JsonOf<typeof member>
const member = objectOf({
  ...node,
  state: enumOf(['joining', 'normal', 'leaving']),
  isAlive: boolean,
  isVoter: boolean,
  partitions: integer,
  /** The epoch in which the node became a member. */
  joinedAt: integer,
  replaces: optional(text),
  evictedAtMs: optional(integer),
})

export type ClusterJson = JsonOf<typeof cluster>
const cluster = objectOf({
  clusterId: text,
  epoch: integer,
  etag,
  clusterVersion: integer,
  /** The serving node, and its site. */
  nodeId: text,
  site: text,
  home: text,
  spans: boolean,
  isHomeMoving: boolean,
  isAtRest: boolean,
  stage: text,
  movesLeft: integer,
  blocked,
  partitions: integer,
  replicationFactor: integer,
  healAfterMs: integer,
  isHealAfterSet: boolean,
  voters: nodeIds,
  barred: optional(objectOf({ voters: nodeIds, why: text })),
  members: listOf(member),
  waiting: listOf(objectOf({ ...node, replaces: optional(text), isAlive: boolean })),
  evicted: listOf(objectOf({ ...node, evictedAtMs: integer, rejoinsUntilMs: integer })),
  removed: listOf(objectOf({ nodeId: text, awaitedUntilMs: optional(integer) })),
  unreplaced: listOf(objectOf({ nodeId: text, name: optional(text), site: text })),
})

export type RingJson = JsonOf<typeof ring>
const ring = objectOf({
  epoch: integer,
  sites: listOf(objectOf({ name: text, nodeIds })),
  partitions: listOf(objectOf({ partition: integer, stage: text, replicas: nodeIds, planned: optional(nodeIds) })),
})

const quorumGroup = objectOf({
  level: anyOf(text, integer),
  needed: integer,
  mayDegrade: boolean,
  replicas: listOf(objectOf({ nodeId: text, site: text, isAlive: boolean })),
})
/** buckets/key-inspector.ts explains the fields. */
const inspected = { etag: optional(text), ...partial({ values: integer, isDurable: boolean, error: text }) }

export type ExplanationJson = JsonOf<typeof explanation>
const explanation = objectOf({
  epoch: integer,
  bucket: text,
  slot: integer,
  partition: integer,
  stage: text,
  site: text,
  read: listOf(quorumGroup),
  write: listOf(quorumGroup),
  versions: listOf(objectOf({ nodeId: text, site: text, ...inspected })),
})

const joiner = { ...identity, ...partial(place) }
const isDown = optional(boolean)

export type ChangeJson = JsonOf<typeof change>
const change = anyOf(
  objectOf({ type: enumOf(['join']), ...joiner }),
  objectOf({ type: enumOf(['leave', 'stay']), nodeId: text, isDown }),
  objectOf({ type: enumOf(['replace']), leaver: text, joiner: objectOf(joiner), isDown }),
  objectOf({ type: enumOf(['adjust']), nodeId: text, weight: optional(number), zone: optional(text) }),
)
const risks = listOf(objectOf({ risk: text, why: text }))

/** The plan of a forced removal has no changes, nodes or sizes. An impossible one has `why` instead of its effects. */
export type PlanJson = JsonOf<typeof plan>
const plan = objectOf({
  epoch: integer,
  isPossible: boolean,
  ...partial({
    etag,
    refused: text,
    why: text,
    changes: listOf(change),
    movesLeft: integer,
    /** The members that sent no report. */
    silent: nodeIds,
    isSafe: boolean,
    risks,
    notes: listOf(noteSchema),
    afterHomeMove: objectOf({ home: text, risks }),
    replicasToMove: integer,
    bytesToMove: orNull(integer),
    etaMs: orNull(integer),
    nodes: listOf(
      objectOf({ nodeId: text, before: integer, after: integer, receives: integer, bytes: orNull(integer) }),
    ),
  }),
})

/** A founding has the `clusterId`, and every other change the `etag`. */
export type CommittedJson = JsonOf<typeof committed>
const committed = objectOf({ epoch: integer, etag: optional(etag), clusterId: optional(text), blocked })

/** What a manual compaction is doing, in the order of its work. */
export const compactionSteps = ['prepare', 'hints', 'repair', 'merge', 'flush', 'tables', 'responses', 'files'] as const
export type CompactionStep = (typeof compactionSteps)[number]
export const compactionStates = ['running', 'succeeded', 'failed'] as const

export type CompactionJson = JsonOf<typeof compaction>
const compaction = objectOf({
  id: text,
  bucket: optional(text),
  state: enumOf(compactionStates),
  /** The step of the node that is furthest behind. */
  step: enumOf(compactionSteps),
  /** Every node counts all partitions, also those that it does not hold. */
  partitions: integer,
  partitionsTotal: integer,
  /** The size of all logs and tables. `bytesAfter` is complete only after a success. */
  bytesBefore: integer,
  bytesAfter: integer,
  /** Former members, and files that a salvage has set aside. Both may still have old values. */
  evicted: listOf(text),
  salvaged: listOf(text),
  error: optional(objectOf({ code: text, message: text })),
})

export type Documents = { readonly [Name in keyof typeof documents]: JsonOf<(typeof documents)[Name]> }
export const documents = {
  status: named('Status', statusSchema),
  load: named('Load', loadSchema),
  cluster: named('Cluster', cluster),
  ring: named('Ring', ring),
  explanation: named('Explanation', explanation),
  changed: anyOf(committed, named('ClusterPlan', plan)),
  repair: objectOf({ epoch: integer, silent: nodeIds }),
  compaction: named('Compaction', compaction),
  /** The cluster version before and after an upgrade. They are equal if it was the newest already. */
  upgrade: objectOf({ previous: integer, clusterVersion: integer }),
  version: objectOf({ name: text, version: text, api: text, nodeId: text }),
}

type Lacking<Document, Added extends keyof Document> = Omit<Document, Added> & Partial<Pick<Document, Added>>
/** The documents as a client gets them. A server of an earlier release lacks the fields that are named here. */
export type ReceivedDocuments = {
  readonly status: Lacking<Documents['status'], 'notes'>
  readonly load: Lacking<Documents['load'], 'refusals'>
  readonly cluster: Lacking<ClusterJson, 'etag' | 'isHealAfterSet' | 'removed'>
  readonly ring: Lacking<RingJson, 'sites'>
}
export type ReceivedCluster = ReceivedDocuments['cluster']
