/**
 * Describes the cluster as plain data for documents, as this node knows it in its current epoch.
 */

import { compareNames } from '../../cluster/names.ts'
import { partitionOfSlot, slotOfKey } from '../../cluster/slots.ts'
import type { BarredVoters } from '../../cluster/topology/barred-voters.ts'
import { type BlockedMoves, blockedMovesOf, movesLeft, stageOfMoves } from '../../cluster/topology/moves.ts'
import { ackGroups, readSet } from '../../cluster/topology/replica-sets.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import type { MemberChange } from '../../cluster/topology/transitions.ts'
import type { InspectedReplica } from '../../replication/coordinator/key-inspector.ts'
import { acksNeeded } from '../../replication/quorum.ts'
import type { ResolvedBucket } from '../../replication/requests.ts'
import { explainedWithNames } from './member-names.ts'

type IsAlive = (nodeId: string) => boolean

/** What this node observes about other nodes. */
export type PeerObservations = {
  readonly isAlive: IsAlive
  /**
   * Returns the peer protocol version used with the node at an address. Undefined while not
   * connected.
   */
  readonly protocolWith: (address: string) => number | undefined
}

/** Returns the document of `/v1/cluster`: members, voters and moves. */
export function clusterDocument(
  topology: Topology,
  self: string,
  known: PeerObservations,
  barred: BarredVoters | undefined,
): Record<string, unknown> {
  return {
    clusterId: topology.clusterId,
    epoch: topology.epoch,
    nodeId: self,
    isAtRest: isAtRest(topology) && barred === undefined,
    stage: stageOfMoves(topology),
    movesLeft: movesLeft(topology),
    ...blockedPart(topology, known.isAlive),
    partitions: topology.partitions.length,
    replicationFactor: topology.replicationFactor,
    voters: topology.voters,
    ...(barred === undefined ? {} : { barred: { voters: barred.voters, why: barred.why } }),
    members: nodesOf(topology, known),
    waiting: topology.waiting.map(({ acceptor: _, ...node }) => node),
  }
}

/**
 * Returns the part of a document about moves that wait for nodes that are down. Empty if there are
 * none.
 */
export function blockedPart(topology: Topology, isAlive: IsAlive): { readonly blocked?: BlockedMoves } {
  const blocked = blockedMovesOf(topology, isAlive)
  return blocked === undefined ? {} : { blocked: explainedWithNames(blocked, topology) }
}

/**
 * Returns the document of `/v1/ring`: the replicas of each partition, preferred first, and the
 * planned ones.
 */
export function ringDocument(topology: Topology): Record<string, unknown> {
  const partitions = topology.partitions.map(({ stage, old, new: planned }, partition) => ({
    partition,
    stage,
    replicas: old,
    ...(planned === old ? {} : { planned }),
  }))
  return { epoch: topology.epoch, partitions }
}

/**
 * Returns the document of `/v1/explain/{bucket}/{key}`: the key's partition, the replicas needed to
 * read and to write it, and the versions on each replica.
 */
export function keyDocument(
  topology: Topology,
  bucket: ResolvedBucket,
  key: Uint8Array,
  isAlive: IsAlive,
  inspected: readonly InspectedReplica[],
): Record<string, unknown> {
  const slot = slotOfKey(key, 0, key.length)
  const partition = partitionOfSlot(slot)
  const state = topology.partitions[partition]!
  const readers = readSet(state)
  const groups = ackGroups(state)
  const describe = (nodeId: string): Record<string, unknown> => ({ nodeId, isAlive: isAlive(nodeId) })
  return {
    epoch: topology.epoch,
    bucket: bucket.name,
    slot,
    partition,
    stage: state.stage,
    read: { level: bucket.r, needed: acksNeeded(bucket.r, readers.length), replicas: readers.map(describe) },
    write: groups.map((group) => ({
      level: bucket.w,
      needed: acksNeeded(bucket.w, group.length),
      replicas: group.map(describe),
    })),
    versions: inspected,
  }
}

/** Returns whether no member joins or leaves, and no partition moves. */
export function isAtRest(topology: Topology): boolean {
  return movesLeft(topology) === 0 && topology.members.every(({ state }) => state === 'normal')
}

/** Returns a member change without the acceptor id, which operators do not need. */
export function changeDocument(change: MemberChange): Record<string, unknown> {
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

function nodesOf(topology: Topology, { isAlive, protocolWith }: PeerObservations): readonly Record<string, unknown>[] {
  const { members, voters } = topology
  const held = partitionCountsOf(topology)
  const sorted = members.toSorted((a, b) => compareNames(a.name ?? '', b.name ?? ''))
  return sorted.map(({ nodeId, name, address, zone, weight, state, joinedAt, replaces }) => {
    const protocol = protocolWith(address)
    return {
      nodeId,
      ...(name === undefined ? {} : { name }),
      address,
      zone,
      weight,
      state,
      isAlive: isAlive(nodeId),
      isVoter: voters.includes(nodeId),
      partitions: held.get(nodeId) ?? 0,
      joinedAt,
      ...(protocol === undefined ? {} : { protocol }),
      ...(replaces === undefined ? {} : { replaces }),
    }
  })
}
