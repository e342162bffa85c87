/**
 * The state machine of this node's replica of one partition. It makes the decisions and does no
 * I/O: replica-manager.ts and anti-entropy.ts report events to it and carry out what it requests.
 *
 *            assigned           filled            unassigned            handedOver
 *     empty ---------> filling -------> complete ------------> leaving -----------> gone
 *       ^                 ^      lost      |                                         |
 *       |                 +----------------+                 dropped                 |
 *       +----------------------------------------------------------------------------+
 *
 *   state     reads            dot set counts     its data
 *   empty     no               no                 none, except hints
 *   filling   not in resync    not in resync      is completed from the other replicas
 *   complete  yes              yes                is compared with the other replicas in turn
 *   leaving   no               no                 is handed over to the new replicas
 *   gone      no               no                 is being deleted
 *
 * A replica fills for one of two reasons. If it is new, the topology sends no reads to it until the
 * move, which brings a partition to new replicas in stages, has filled it. If it lost data, the
 * topology still counts it as a reader, and it would report lost keys as absent. So it resyncs: it
 * responds only to repair requests, reports no writes as stored (stability-rounds.ts), and does not
 * count toward a move. The shard starts the resync, because it must empty the dot set at the
 * same moment (engine/storage/partitions/shard-partitions.ts).
 *
 * Once a compaction has removed damaged blocks, the damage is handled like any other loss: see
 * `maySalvage`. docs/design/partitions.md gives the reasons.
 */
import { assert } from '../../base/assert.ts'
import { handOverTo, type MoveWork, workOf } from '../../cluster/topology/moves.ts'
import { majorityOf } from '../../cluster/topology/paxos.ts'
import { type Group, readSet, replicasOf } from '../../cluster/topology/replica-sets.ts'
import { everySite, groupsIn, siteLookupOf, strongScope } from '../../cluster/topology/sites.ts'
import type { PartitionState, Topology } from '../../cluster/topology/topology.ts'

export type ReplicaState = 'empty' | 'filling' | 'complete' | 'leaving' | 'gone'

type ReplicaEvent =
  | 'assigned' // The topology gives the partition to this node.
  | 'filled' // The replica is among the readers and is not resyncing.
  | 'lost' // The replica began a resync, or is new to the partition again.
  | 'unassigned' // The topology takes the partition away.
  | 'withdrawn' // The same, before the shard is known to have a dot set for it.
  | 'found' // The shard may have data of a partition that this node does not hold.
  | 'handedOver' // A majority of the new replicas has all data of this one.
  | 'dropped' // The drop is on stable storage.

const transitions: Record<ReplicaState, Partial<Record<ReplicaEvent, ReplicaState>>> = {
  empty: { assigned: 'filling', found: 'leaving' },
  filling: { filled: 'complete', unassigned: 'leaving', withdrawn: 'empty' },
  complete: { lost: 'filling', unassigned: 'leaving', withdrawn: 'empty' },
  leaving: { handedOver: 'gone', assigned: 'filling', found: 'leaving' },
  gone: { dropped: 'empty', assigned: 'filling' },
}

/** The facts that the state machine reads from other parts of the node. */
export type ReplicaInputs = {
  readonly self: string
  /** Whether the catalog lists the partition for a resync (resync-list.ts). */
  readonly isOnResyncList: (partition: number) => boolean
  /** Whether the shard is resyncing the partition. */
  readonly isResyncing: (partition: number) => boolean
  readonly isAlive: (node: string) => boolean
  /**
   * Returns the epoch in which the last complete exchange with a peer began, or 0. With `isSent`,
   * the peer must have received all data of this node. Otherwise the reverse.
   */
  readonly exchangedIn: (partition: number, peer: string, isSent: boolean) => number
}

/** The part of a topology that concerns every replica. */
export type TopologySummary = Pick<Topology, 'epoch' | 'members' | 'removedWithData'>

/**
 * How a dot set starts. `all`: it covers all data here. `nothing`: it is empty. `resync`: it is
 * empty, and the replica resyncs.
 */
export type InitialDotSet = 'all' | 'nothing' | 'resync'

/** Exchanges that a move or hand-over waits for. Only those since epoch `since` count. */
export type WantedPartition = {
  readonly partition: number
  readonly work: readonly MoveWork[]
  readonly since: number
  /** Whether the other nodes must get this node's data. Otherwise this node must get theirs. */
  readonly isHandingOver: boolean
}

/** A complete exchange with a peer: the epoch in which it began, and whether the peer was complete. */
type Source = { readonly epoch: number; readonly isComplete: boolean }

export class PartitionReplica {
  readonly partition: number
  readonly #inputs: ReplicaInputs
  #state: ReplicaState = 'empty'
  #topology!: TopologySummary
  #assignment!: PartitionState
  /** Whether a move is still bringing the partition here. */
  #isNew = false
  /**
   * Whether the shard keeps a dot set. `stale`: it did, but needs a new **track command**, which
   * tells a shard to start one.
   */
  #tracked: 'no' | 'yes' | 'stale' = 'no'
  /**
   * The generation of the resync, and the exchanges since it began, by peer. Each loss of data gets
   * a new **generation**, so that exchanges from before that loss do not count.
   */
  #resync: { readonly generation: number; readonly sources: Map<string, Source> } | undefined

  /** The other nodes that hold the partition. Empty if this node does not hold it. */
  others: readonly string[] = []
  /** The dot set that the shard must start before it accepts data from other nodes, if any. */
  initialDotSet: InitialDotSet | undefined
  wanted: WantedPartition | undefined
  /**
   * Number of drops and of completed resyncs in this process run. Each invalidates this node's
   * earlier responses about the partition.
   */
  resets = 0

  constructor(partition: number, inputs: ReplicaInputs) {
    this.partition = partition
    this.#inputs = inputs
  }

  /** The current state. Checks for a resync first, because the shard starts it from another thread. */
  get state(): ReplicaState {
    if (!this.isHeld) return this.#state
    const lacksData = this.#isNew || this.isResyncing
    if (this.#state === 'complete' && lacksData) this.#on('lost')
    if (this.#state === 'filling' && !lacksData) this.#on('filled')
    return this.#state
  }

  get isHeld(): boolean {
    return this.#state === 'filling' || this.#state === 'complete'
  }

  get isAlone(): boolean {
    return this.isHeld && this.others.length === 0
  }

  get isTracked(): boolean {
    return this.#tracked === 'yes'
  }

  /** Whether the replica may lack writes that it acknowledged. A missing key proves nothing. */
  get isResyncing(): boolean {
    return this.initialDotSet === 'resync' || this.#inputs.isResyncing(this.partition)
  }

  #on(event: ReplicaEvent): void {
    const next = transitions[this.#state][event]
    assert(next !== undefined, 'A replica must follow its table of transitions')
    this.#state = next
  }

  // The topology and the shard.

  /** Adopts the partition's state in a new topology. */
  adopt(assignment: PartitionState, topology: TopologySummary): void {
    const { self } = this.#inputs
    this.#assignment = assignment
    this.#topology = topology
    this.others = []
    this.initialDotSet = undefined
    // `stability` selects all nodes that may have data: during a move, both the old and the new
    // replicas.
    const holders = replicasOf(assignment, 'stability')
    if (!holders.includes(self)) return this.#release()
    if (!this.isHeld) this.#on('assigned')
    this.others = holders.filter((other) => other !== self)
    this.#isNew = !assignment.old.includes(self) && !readSet(assignment).includes(self)
    // Without a dot set, the shard would purge tombstones that a removed node's data must still meet.
    const isShared = !this.isAlone || topology.removedWithData.length > 0
    if (isShared && !this.isTracked) this.initialDotSet = this.#chooseInitialDotSet()
    const work = this.isAlone ? [] : workOf(assignment, self, siteLookupOf(topology))
    // In `cleanUp`, the last stage of a move, the replicas that leave send their data. Before it,
    // the replicas that stay or arrive fetch theirs.
    const isHandingOver = assignment.stage === 'cleanUp'
    this.wanted =
      work.length === 0 ? undefined : { partition: this.partition, work, since: assignment.since, isHandingOver }
  }

  #chooseInitialDotSet(): InitialDotSet {
    const { self, isOnResyncList } = this.#inputs
    const { old } = this.#assignment
    // Only a replica that serves reads needs a resync, because a move fills any other before it is
    // read from. A sole reader cannot resync, because it has no replica to restore data from.
    const readers = readSet(this.#assignment)
    if (isOnResyncList(this.partition) && readers.length > 1 && readers.includes(self)) return 'resync'
    // The only replica has everything ever written to the partition.
    return old.length === 1 && old[0] === self ? 'all' : 'nothing'
  }

  /** Handles a topology in which this node does not hold the partition. */
  #release(): void {
    // The replicas may have changed again, so the targets of the hand-over are chosen again.
    if (this.#state === 'leaving') return this.#handOverSince(this.wanted!.since)
    if (!this.isHeld) return
    // A hand-over that began in the clean-up stage goes on. Any other replica has taken writes until
    // now, as an evicted node may have, so its earlier exchanges do not count.
    const since = this.wanted?.isHandingOver ? this.wanted.since : this.#topology.epoch
    this.wanted = undefined
    // A shard accepts no data from other nodes before it has a dot set, so there is nothing to hand
    // over.
    if (this.#tracked === 'no') return this.#on('withdrawn')
    this.#on('unassigned')
    this.#handOverSince(since)
  }

  /** Call when the shard has a dot set: one from a track command, or one from an earlier process run. */
  recordDotSet(started?: InitialDotSet): void {
    // The drop removes that dot set too, so a late response must not mark it as present.
    if (this.#state === 'gone') return
    // The loss became known after the command was sent, so the shard has started no resync yet.
    // Accepting this response would let the replica serve reads with data missing.
    const needsResync = this.initialDotSet === 'resync' && started !== 'resync'
    this.#tracked = needsResync ? 'stale' : 'yes'
    if (!needsResync) this.initialDotSet = undefined
    if (this.isHeld) return
    this.#on('found')
    this.#handOverSince(this.#topology.epoch)
  }

  /** Makes the next `adopt` request a new track command, because the shard restarted or its files are old. */
  invalidateDotSet(): void {
    if (this.isTracked) this.#tracked = 'stale'
  }

  // Filling after a loss.

  /**
   * Whether damaged blocks may be removed. That cannot be undone, so another holder must be alive.
   * On a sole holder they stay, and their keys fail instead of looking deleted.
   */
  get maySalvage(): boolean {
    const { self, isAlive } = this.#inputs
    if (this.#state === 'gone') return false
    return replicasOf(this.#assignment, 'stability').some((node) => node !== self && isAlive(node))
  }

  /**
   * Whether tables that cannot be opened or read may be removed. The error may be temporary, so
   * they stay as long as the resync cannot end anyway, because it needs a node that is down. That
   * node may have the only other copy of a write, and only an operator may give it up.
   */
  get mayDiscard(): boolean {
    const isGivenUp = (node: string): boolean =>
      this.#isBeingRemoved(node) && !this.#topology.members.some(({ nodeId, eviction }) => nodeId === node && eviction)
    return this.others.every((other) => this.#inputs.isAlive(other) || isGivenUp(other) || this.canResyncWithout(other))
  }

  #isBeingRemoved(node: string): boolean {
    return this.#topology.members.some(
      ({ nodeId, state, replaces }) => replaces === node || (nodeId === node && state === 'leaving'),
    )
  }

  /** Whether the replica is resyncing although no other node has data for it. */
  get isResyncingWithoutSource(): boolean {
    return (this.isAlone || this.#state === 'empty') && this.isResyncing
  }

  /** Records the generation of the shard's resync. Returns true if it is new: the resync starts over. */
  beginResync(generation: number): boolean {
    if (this.#resync?.generation === generation) return false
    this.#resync = { generation, sources: new Map() }
    return true
  }

  /**
   * Records an exchange that brought all data of a peer here. A resyncing peer counts too.
   * Otherwise two resyncing replicas would wait for each other forever.
   */
  recordSource(generation: number, peer: string, source: Source): void {
    if (this.#resync?.generation === generation) this.#resync.sources.set(peer, source)
  }

  /**
   * Whether the resync has received all data of a peer. Ignores exchanges from before the replicas
   * last changed: a new replica had no data then.
   */
  hasResyncedFrom(peer: string): boolean {
    const source = this.#resync?.sources.get(peer)
    return source !== undefined && source.epoch >= this.#assignment.since
  }

  /**
   * Generation of the resync that is complete, if any. That requires an exchange with every other
   * replica, since each may have the only other copy of a write. A resync without other replicas
   * never completes here: replica-manager.ts ends it.
   */
  get completedResync(): number | undefined {
    if (this.#resync === undefined || this.others.length === 0) return undefined
    const isDone = this.others.every((other) => this.hasResyncedFrom(other) || this.canResyncWithout(other))
    return isDone ? this.#resync.generation : undefined
  }

  endResync(generation: number): void {
    if (this.#resync?.generation === generation) this.#resync = undefined
  }

  /**
   * Returns whether the resync may end without an exchange with a node that is down. That node may
   * have the only other copy of a write, so the resync waits for it, with two exceptions:
   *
   * - The node shares no quorum with this node, and another replica that does is complete or may
   *   still turn out to be. Otherwise a network partition between two sites would block the resyncs
   *   in both.
   * - The node is being removed, and every majority that contains it also contains a complete
   *   replica that this one has resynced from. Otherwise the node could never be replaced, because
   *   its replacement waits for complete replicas.
   */
  canResyncWithout(dead: string): boolean {
    const { self, isAlive } = this.#inputs
    if (isAlive(dead)) return false
    const isComplete = (peer: string): boolean =>
      this.hasResyncedFrom(peer) && this.#resync!.sources.get(peer)!.isComplete
    const mayBeComplete = (peer: string): boolean => isComplete(peer) || (!this.hasResyncedFrom(peer) && isAlive(peer))
    const neighbours = this.#groups.flatMap((group) => (group.includes(self) ? group : []))
    if (!neighbours.includes(dead) && neighbours.some((peer) => peer !== self && mayBeComplete(peer))) return true
    if (!this.#isBeingRemoved(dead)) return false
    return this.#groups
      .filter((group) => group.includes(dead))
      .every((group) => group.filter(isComplete).length > group.length - majorityOf(group.length))
  }

  /** All groups of old and of new replicas in which requests count a majority. */
  get #groups(): readonly Group[] {
    const { old, new: added, oldSpans = false, newSpans = false } = this.#assignment
    const siteOf = siteLookupOf(this.#topology)
    return [everySite, strongScope].flatMap((scope) => [
      ...groupsIn(old, oldSpans, scope, siteOf),
      ...groupsIn(added, newSpans, scope, siteOf),
    ])
  }

  // Moving and leaving.

  #handOverSince(since: number): void {
    const work = [handOverTo(replicasOf(this.#assignment, 'write'), this.#inputs.self, siteLookupOf(this.#topology))]
    this.wanted = { partition: this.partition, work, since, isHandingOver: true }
  }

  /** Whether all exchanges in `wanted` are complete. */
  get hasExchanged(): boolean {
    if (this.wanted === undefined) return true
    const { work, since, isHandingOver } = this.wanted
    const isDone = (peer: string): boolean => this.#inputs.exchangedIn(this.partition, peer, isHandingOver) >= since
    return work.every(({ others, needed }) => others.filter(isDone).length >= needed)
  }

  /** Goes from `leaving` to `gone` if the data was handed over. Returns whether it did. */
  finishHandoff(): boolean {
    if (this.#state !== 'leaving' || !this.hasExchanged) return false
    assert(!replicasOf(this.#assignment, 'stability').includes(this.#inputs.self), 'A replica must keep its partition')
    this.#on('handedOver')
    // If this node gets the partition back before the drop ends, it starts from nothing.
    this.#tracked = 'no'
    this.wanted = undefined
    this.resets++
    return true
  }

  onDropped(): void {
    if (this.#state === 'gone') this.#on('dropped')
  }
}
