/** Describes the cluster as plain data for documents, as this node knows it in its current epoch. */

import type { InspectedReplica } from '../../buckets/key-inspector.ts'
import type { ChangeJson, ClusterJson, ExplanationJson, MemberJson, RingJson } from '../../cluster/documents.ts'
import type { GatheredReports } from '../../cluster/reports.ts'
import type { BarredVoters } from '../../cluster/topology/barred-voters.ts'
import { explainedWithNames } from '../../cluster/topology/member-names.ts'
import {
  type BlockedMoves,
  blockedMovesOf,
  movesLeft,
  stageOfMoves,
  unsettledOf,
} from '../../cluster/topology/moves.ts'
import { ackGroups, acksNeeded, readGroups, scopeOfLevel } from '../../cluster/topology/replica-sets.ts'
import { siteLookupOf, siteNamesOf, strongScope } from '../../cluster/topology/sites.ts'
import type { Topology, TopologyMember } from '../../cluster/topology/topology.ts'
import { isHealAfterSet, type MemberChange } from '../../cluster/topology/transitions.ts'
import { awaitingReplacement } from '../../cluster/topology/unreplaced-nodes.ts'
import { ClusterLimits } from '../../config.ts'
import { compareNames } from '../../model/names.ts'
import type { ResolvedBucket } from '../../model/requests.ts'
import { partitionOfSlot, slotOfKey } from '../../model/slots.ts'
import { clusterETagOf } from './cluster-etag.ts'
import { movesWithoutSpace } from './member-healing.ts'

type IsAlive = (nodeId: string) => boolean

/** Returns the document of `/v1/cluster`: members, voters and moves. */
export function clusterDocument(
  topology: Topology,
  self: Pick<TopologyMember, 'nodeId' | 'site'>,
  isAlive: IsAlive,
  barred: BarredVoters | undefined,
  reports: GatheredReports = new Map(),
): ClusterJson {
  return {
    clusterId: topology.clusterId,
    epoch: topology.epoch,
    etag: clusterETagOf(topology, isAlive),
    clusterVersion: topology.clusterVersion,
    nodeId: self.nodeId,
    site: self.site,
    home: topology.home,
    spans: topology.spans,
    isHomeMoving: isHomeMoving(topology),
    isAtRest: isAtRest(topology) && barred === undefined,
    stage: stageOfMoves(topology),
    movesLeft: movesLeft(topology),
    ...blockedPart(topology, isAlive, reports),
    partitions: topology.partitions.length,
    replicationFactor: topology.replicationFactor,
    healAfterMs: topology.healAfterMs,
    isHealAfterSet: isHealAfterSet(topology),
    voters: topology.voters,
    ...(barred === undefined ? {} : { barred: { voters: barred.voters, why: barred.why } }),
    members: nodesOf(topology, isAlive),
    waiting: topology.waiting.map(({ acceptor: _, ...node }) => ({ ...node, isAlive: isAlive(node.nodeId) })),
    evicted: topology.evicted.map(({ nodeId, name, address, site, zone, weight, eviction: { atMs } }) => ({
      nodeId,
      ...(name === undefined ? {} : { name }),
      address,
      site,
      zone,
      weight,
      evictedAtMs: atMs,
      rejoinsUntilMs: atMs + ClusterLimits.rejoinMsMax,
    })),
    removed: topology.removedWithData.map(({ nodeId, downAtMs }) => ({
      nodeId,
      ...(downAtMs !== undefined && { awaitedUntilMs: downAtMs + ClusterLimits.rejoinMsMax }),
    })),
    unreplaced: awaitingReplacement(topology),
  }
}

/** Returns the part of a document about moves that wait for nodes that are down, or else for space. May be empty. */
export function blockedPart(
  topology: Topology,
  isAlive: IsAlive,
  reports: GatheredReports = new Map(),
): { readonly blocked?: BlockedMoves } {
  const blocked = blockedMovesOf(topology, isAlive) ?? blockedBySpace(topology, reports)
  return blocked === undefined ? {} : { blocked: explainedWithNames(blocked, topology) }
}

function blockedBySpace(topology: Topology, reports: GatheredReports): BlockedMoves | undefined {
  const waiting = movesWithoutSpace(unsettledOf(topology), reports)
  if (waiting === undefined) return undefined
  const { partitions, nodes, advice } = waiting
  const why = `${partitions} of ${topology.partitions.length} partitions cannot move for lack of space. ${advice}`
  return { partitions, nodes, why }
}

/**
 * Returns the document of `/v1/ring`: the replicas of each partition, preferred first, and the
 * planned ones. Also the nodes of each site.
 */
export function ringDocument(topology: Topology): RingJson {
  const partitions = topology.partitions.map(({ stage, old, new: planned }, partition) => ({
    partition,
    stage,
    replicas: old,
    ...(planned === old ? {} : { planned }),
  }))
  const sites = siteNamesOf(topology).map((name) => ({
    name,
    nodeIds: topology.members.flatMap(({ nodeId, site }) => (site === name ? nodeId : [])),
  }))
  return { epoch: topology.epoch, sites, partitions }
}

/**
 * Returns the document of `/v1/explain/{bucket}/{key}`: the key's partition, the replicas needed to
 * read and to write it from `site`, and the versions on each replica.
 */
export function keyDocument(
  topology: Topology,
  site: string,
  bucket: ResolvedBucket,
  key: Uint8Array,
  isAlive: IsAlive,
  inspected: readonly InspectedReplica[],
): ExplanationJson {
  const slot = slotOfKey(key, 0, key.length)
  const partition = partitionOfSlot(slot)
  const state = topology.partitions[partition]!
  const siteOf = siteLookupOf(topology)
  const needs = (level: ResolvedBucket['r'], groupsOf: typeof readGroups): ExplanationJson['read'] =>
    groupsOf(state, bucket.consistency === 'strong' ? strongScope : scopeOfLevel(level, site), siteOf).map((group) => ({
      level,
      needed: acksNeeded(level, group.length),
      mayDegrade: level === 'prefer-quorum' && bucket.consistency !== 'strong' && group.length > 1,
      replicas: group.map((nodeId) => ({ nodeId, site: siteOf(nodeId), isAlive: isAlive(nodeId) })),
    }))
  return {
    epoch: topology.epoch,
    bucket: bucket.name,
    slot,
    partition,
    stage: state.stage,
    site,
    read: needs(bucket.r, readGroups),
    write: needs(bucket.w, ackGroups),
    versions: inspected.map((replica) => ({ ...replica, site: siteOf(replica.nodeId) })),
  }
}

/** Returns whether no member joins or leaves, and no partition moves. */
export function isAtRest(topology: Topology): boolean {
  return movesLeft(topology) === 0 && topology.members.every(({ state }) => state === 'normal')
}

/** Returns whether the strong buckets of some partition have yet to follow the topology's home. */
function isHomeMoving(topology: Topology): boolean {
  const { partitions, home, spans } = topology
  const siteOf = siteLookupOf(topology)
  return partitions.some(({ old, oldSpans = false }) => oldSpans !== spans || siteOf(old[0]!) !== home)
}

/** Returns a member change without the acceptor id, which operators do not need. */
export function changeDocument(change: MemberChange): ChangeJson {
  if (change.type === 'replace') {
    const { acceptor: _, ...joiner } = change.joiner
    return { ...change, joiner }
  }
  if (change.type !== 'join') return change
  const { acceptor: _, ...fields } = change
  return fields
}

/** Returns how many partitions each node holds. */
export function partitionCountsOf({ partitions }: Topology): ReadonlyMap<string, number> {
  const held = new Map<string, number>()
  for (const { old } of partitions) for (const nodeId of old) held.set(nodeId, (held.get(nodeId) ?? 0) + 1)
  return held
}

function nodesOf(topology: Topology, isAlive: IsAlive): readonly MemberJson[] {
  const { members, voters } = topology
  const held = partitionCountsOf(topology)
  const sorted = members.toSorted((a, b) => compareNames(a.name ?? '', b.name ?? ''))
  return sorted.map(({ nodeId, name, address, site, zone, weight, state, joinedAt, replaces, eviction }) => ({
    nodeId,
    ...(name === undefined ? {} : { name }),
    address,
    site,
    zone,
    weight,
    state,
    isAlive: isAlive(nodeId),
    isVoter: voters.includes(nodeId),
    partitions: held.get(nodeId) ?? 0,
    joinedAt,
    ...(replaces === undefined ? {} : { replaces }),
    ...(eviction === undefined ? {} : { evictedAtMs: eviction.atMs }),
  }))
}
