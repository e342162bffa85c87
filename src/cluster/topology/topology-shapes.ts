/**
 * The records of a topology. A field that is declared here is typed, checked, encoded, compared and
 * part of the digest and of deltas. A change needs a new cluster version (CONTRIBUTING.md). Rules
 * that relate several records are in invariants.ts.
 */
import * as v from 'valibot'
import {
  flag,
  hex64,
  hexId,
  integer,
  list,
  maybe,
  oneOf,
  text,
  textWhere,
  u32,
  uint,
  versionNumber,
} from '../../base/shape.ts'
import { ClusterLimits } from '../../config.ts'
import { bucketName, bucketShape, replicaCount } from '../../model/bucket-shape.ts'
import {
  isMemberName,
  isSiteName,
  isUserName,
  roles,
  siteNameRule,
  strongBucketName,
  userNameRule,
} from '../../model/names.ts'
import { etagBaseMax } from '../../model/versions/strong/etag-base.ts'

const isWeight = (weight: unknown): boolean =>
  typeof weight === 'number' && weight >= 0.01 && weight <= 100 && Math.round(weight * 100) / 100 === weight

const siteName = textWhere(isSiteName, `use ${siteNameRule}`)

/** The fields that members and waiting nodes share. */
export const nodeShape = v.object({
  nodeId: hexId,
  address: text(1, ClusterLimits.memberAddressBytesMax),
  /** The node's share of the data, relative to other members: a whole number of hundredths. */
  weight: v.custom<number>(isWeight, 'it must be 0.01 to 100, in hundredths'),
  /** Each site has its own replicas of every key (sites.ts). A node never changes its site. */
  site: siteName,
  zone: text(0, ClusterLimits.zoneBytesMax),
  /**
   * The id under which the node votes and proposes (topology-log.ts). A member that may have
   * forgotten its votes takes a new one. Undefined: it has not announced one yet.
   */
  acceptor: maybe(hexId),
  /** A name for people. Unique among the members that are not leaving. */
  name: v.exactOptional(textWhere(isMemberName, 'it is not a valid name')),
})

/** Marks a node that the cluster has removed by itself, because it stayed down (../healing/). */
export const evictionShape = v.object({
  /** The store time of the eviction. */
  atMs: uint,
  /** The intended size of its site when it went down. While the site is smaller, it is not replaced. */
  siteSize: u32,
  wasJoining: flag,
})

export const memberShape = v.object({
  ...nodeShape.entries,
  /** The epoch in which the node became a member. */
  joinedAt: u32,
  /**
   * A member is `joining` until all data planned for it has moved. A `leaving` member is removed
   * after its data has moved.
   */
  state: oneOf(['joining', 'normal', 'leaving']),
  /** The leaving member whose replicas this member takes over. */
  replaces: maybe(hexId),
  /** Set while the member is leaving because it was evicted. */
  eviction: v.exactOptional(evictionShape),
})

/** A node that has left after its eviction, and may still return. */
export const evictedNodeShape = v.object({ ...nodeShape.entries, eviction: evictionShape })

/** `downAtMs` is the store time at which the node was first down after its removal. */
const removedNodeShape = v.object({ nodeId: hexId, downAtMs: v.exactOptional(uint) })

const unreplacedNodeShape = v.object({ nodeId: hexId, site: siteName, name: nodeShape.entries.name })

/** A node that joins when an operator adds it (waiting-nodes.ts). */
export const waitingNodeShape = v.object({
  ...nodeShape.entries,
  /** The member whose place the node has asked for. */
  replaces: maybe(hexId),
})

const userName = textWhere(isUserName, `use ${userNameRule}`)

export const userShape = v.object({
  name: userName,
  role: oneOf(roles),
  /** Names of the buckets that the role is limited to. They need not exist. Undefined: all. */
  buckets: maybe(v.pipe(list(bucketName, ClusterLimits.userBucketsMax), v.minLength(1, 'it must name a bucket'))),
  /** The scrypt hash and the secret of the user's sessions, as one text. server/auth/ defines the format. */
  passwordHash: text(1, 160),
})

/** A token has the rights of its user. */
export const tokenShape = v.object({
  /** Identifies the token in lists and when it is revoked. The id is not secret. */
  id: hex64,
  user: userName,
  description: maybe(
    v.pipe(
      text(1, ClusterLimits.tokenDescriptionBytesMax),
      v.regex(/^\P{Cc}*$/u, 'it must not have control characters'),
    ),
  ),
  createdAtMs: uint,
  /** The SHA-256 hash of the secret, as text. server/auth/ defines the format. */
  hash: text(1, 64),
})

/** The fields of a topology in cluster version 1. */
export const topologyShape1 = v.object({
  clusterId: hex64,
  epoch: integer(1, 0xffff_ffff),
  /** The active cluster version (../cluster-version.ts). */
  clusterVersion: versionNumber,
  /** Ordered by the epoch in which they joined, then by id. */
  members: list(memberShape, ClusterLimits.clusterMembersMax),
  /** The members that decide the next epoch. */
  voters: list(hexId, 5),
  /**
   * The number of replicas that each partition should have in each site. A partition has another
   * number until it has moved, or while there are too few members. Quorums count the replicas that
   * it has.
   */
  replicationFactor: replicaCount,
  /** The site that should lead the strong buckets. A partition follows when it has moved. */
  home: siteName,
  /** Whether the quorums of strong buckets should count the replicas of all sites, and not only the home's. */
  spans: flag,
  /** Ordered by id. */
  buckets: list(bucketShape, ClusterLimits.bucketsMax),
  /** Lower ids without a bucket are retired: all nodes drop their data. */
  nextBucketId: u32,
  /** Ordered by name. Without users, the store is open. */
  users: list(userShape, ClusterLimits.usersMax),
  /** In the order of their creation. */
  tokens: list(tokenShape, ClusterLimits.tokensMax),
  /** The nodes that wait for an operator to add them. None is a member. */
  waiting: list(waitingNodeShape, ClusterLimits.waitingNodesMax),
  /** How long a member is down before it is evicted. 0: never. */
  healAfterMs: integer(0, ClusterLimits.healAfterMsMax),
  /** The former members whose data is still accepted, the earliest first (former-members.ts). */
  evicted: list(evictedNodeShape, ClusterLimits.evictedNodesMax),
  removed: list(hexId, ClusterLimits.removedNodesMax),
  /** The evicted nodes whose place no node has taken, the earliest first (unreplaced-nodes.ts). */
  unreplaced: list(unreplacedNodeShape, ClusterLimits.evictedNodesMax),
  /** The epoch in which the current moves began, or 0 without moves. All are at the same stage. */
  wave: u32,
  /**
   * The members or the replication factor have changed since `wave` began. The remaining moves are
   * planned again when the current ones end.
   */
  isPlanDue: flag,
  /** Ids of the changes that made the latest epochs. The last one made the current epoch. */
  changes: list(hex64, ClusterLimits.topologyChangesMax),
})

/**
 * A topology without its partition table. No field may become undefined, because a delta leaves out
 * the fields that have not changed.
 */
export const topologyShape = v.object({
  ...topologyShape1.entries,
  /** The bucket of Redis database 0. It need not exist. */
  redisBucket: bucketName,
  /** Set by the latest restore (model/versions/strong/etag-base.ts), and never removed. */
  etagBase: v.exactOptional(integer(1, etagBaseMax)),
  /** The epoch that set `etagBase`, unless the founder had it. It begins a stage in every partition. */
  etagEpoch: v.exactOptional(u32),
  /** An operator has set `healAfterMs`, so a restore keeps it even if it is the default. */
  isHealAfterSet: v.exactOptional(flag),
  /** The removed nodes that have not handed over all their data, the earliest first (former-members.ts). */
  removedWithData: list(removedNodeShape, ClusterLimits.evictedNodesMax),
})

/** The values that the later fields always have in cluster version 1. */
export const impliedInVersion1 = { redisBucket: strongBucketName, removedWithData: [] } as const
