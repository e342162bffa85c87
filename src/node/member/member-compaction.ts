/** Gives the compactions of a node (../compaction/compactions.ts) its cluster: members, hints and repair. */
import { SunwiseError } from '../../base/errors.ts'
import { firstVersionWith, needsVersion } from '../../cluster/cluster-version.ts'
import { type CompactionRequest, compactionCodec, type PartReport } from '../../cluster/compaction-messages.ts'
import type { SideCalls } from '../../cluster/replica/peer-calls.ts'
import { afterChannel, Channel, type Peer } from '../../cluster/replica/peer-network.ts'
import { unsettledOf } from '../../cluster/topology/moves.ts'
import type { Topology } from '../../cluster/topology/topology.ts'
import type { ClusterMember } from '../../member/member.ts'
import type { CompactionScope } from '../compaction/compaction-coordinator.ts'
import type { CompactedCluster } from '../compaction/compactions.ts'
import { type MergeParts, mergeKeys } from '../compaction/merge-stage.ts'
import type { Node } from '../node.ts'
import type { AppliedMetadata } from './applied-metadata.ts'

const responseTimeoutMs = 1000

export class MemberCompaction implements CompactedCluster {
  readonly #node: Node
  /** It has a topology. */
  readonly #member: ClusterMember
  readonly #metadata: AppliedMetadata
  readonly #calls: SideCalls<PartReport>

  constructor(node: Node, member: ClusterMember, metadata: AppliedMetadata) {
    this.#node = node
    this.#member = member
    this.#metadata = metadata
    this.#calls = member.peers.calls.side()
  }

  scope(): CompactionScope {
    const member = this.#member
    const topology = member.topology!
    const refusal = (code: 'CONFLICT' | 'NOT_READY', why: string): SunwiseError =>
      new SunwiseError(code, `Cannot compact the cluster: ${why}`)
    const named = ({ nodeId, name }: { nodeId: string; name?: string | undefined }) => ({
      nodeId,
      name: name ?? nodeId,
    })
    const nodes = topology.members.map(named)
    const version = firstVersionWith.manualCompaction
    if (topology.clusterVersion < version) throw refusal('CONFLICT', needsVersion(version))
    if (!nodes.some(({ nodeId }) => nodeId === this.#node.identity.nodeId))
      throw refusal('CONFLICT', 'this node is not a member. Run the command at a member')
    const down = nodes.filter(({ nodeId }) => !member.isAlive(nodeId)).map(({ name }) => name)
    if (down.length > 0)
      throw refusal('NOT_READY', `cannot reach ${down.join(', ')}. Start every member, or remove those that are lost`)
    if (unsettledOf(topology).length > 0)
      throw refusal('NOT_READY', 'data is moving. Run it again after "sunwise status --wait 1h"')
    const placement = placementOf(topology)
    return {
      nodes,
      epoch: topology.epoch,
      evicted: [...topology.evicted, ...topology.removedWithData].map((each) => named(each).name),
      hasChanged: () => member.topology !== topology && placementOf(member.topology!) !== placement,
    }
  }

  ask(nodeId: string, request: CompactionRequest): Promise<PartReport | undefined> {
    const send = (requestId: number): void => this.#send(nodeId, { type: 'request', requestId, request })
    return new Promise((resolve) => this.#calls.request(nodeId, responseTimeoutMs, send, (_, part) => resolve(part)))
  }

  /** Handles a message of another member. Returns false if it is unreadable. */
  receive({ nodeId }: Peer, bytes: Uint8Array): boolean {
    const message = compactionCodec.decode(afterChannel(bytes))
    if (message === undefined) return false
    const { requestId } = message
    if (message.type === 'response') this.#calls.receive(nodeId, requestId, message.part)
    else this.#send(nodeId, { type: 'response', requestId, part: this.#node.compactions.receive(message.request) })
    return true
  }

  #send(nodeId: string, message: Parameters<typeof compactionCodec.encode>[0]): void {
    this.#member.peers.network.send(nodeId, Channel.compaction, compactionCodec.encode(message))
  }

  hasEpoch(epoch: number): boolean {
    return this.#metadata.epoch >= epoch
  }

  hasPendingRequests(): boolean {
    return this.#member.pendingCount > 0
  }

  watchHints(): () => number {
    const { hints } = this.#member.repair
    let countLeft: (() => number) | undefined
    return () => {
      if (!hints.isLoading) countLeft ??= hints.watchCopies()
      return countLeft?.() ?? Math.max(1, hints.count)
    }
  }

  beginRepair(): () => number {
    const { backlogs, replicaManager } = this.#member.repair
    backlogs.repairAll()
    this.#member.wake()
    // A node is not at rest while it has partitions that have moved away, or that lack data.
    return () => (backlogs.list().find(({ kind }) => kind === 'repair')?.left ?? 0) + Number(!replicaManager.isAtRest)
  }

  async merge(bucketId: number | undefined, check: () => void): Promise<void> {
    const member = this.#member
    const { replicaManager } = member.repair
    // All replicas have the same records by now, so one of them is enough.
    const isOwn = (partition: number): boolean => {
      const holders = replicaManager.holdersOf(partition).toSorted()
      return holders[partition % holders.length] === this.#node.identity.nodeId
    }
    const partitions = [...member.topology!.partitions.keys()].filter(isOwn)
    const parts: MergeParts = {
      list: (...given) => member.localShards.list(...given),
      mutate: (...given) => member.router.mutate(...given),
      epochMs: () => this.#node.time.clock.epochMs(),
      check: () => {
        check()
        member.wake()
      },
    }
    for (const bucket of this.#node.metadata.inForce.buckets)
      if (bucket.conflict === 'merge' && (bucketId ?? bucket.id) === bucket.id)
        await mergeKeys(parts, bucket, partitions)
  }
}

/** Returns a text that changes with the members, and with each stage of a move. */
function placementOf({ members, partitions }: Topology): string {
  return `${members.map(({ nodeId }) => nodeId)} ${Math.max(...partitions.map(({ since }) => since))}`
}
