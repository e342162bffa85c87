/**
 * The lifecycle of a cluster member, as a state machine: how a node founds or joins a cluster,
 * serves, and leaves. It creates the `ClusterMember` once it knows its cluster.
 *
 *   starting ---- no topology, --join ----> seeking ---- a member responds ----> admitted
 *      |                                       |                                    |
 *      | a stored topology, or no --join       | `cluster init` wins the vote       | cluster stored
 *      v                                       |                                    |
 *   opening <----------------------------------+------------------------------------+
 *      | has a topology
 *      v
 *   joining <---- needs approval, or no longer ----> awaitingApproval
 *      | is in the topology
 *      v
 *   entering ---- reaches its quorums, or 5 s ----> serving
 *      ^   ^ is in the topology again                  | is no longer in the topology
 *      |   |                                           v
 *      | rejoining <-- was evicted, has no data --- handingOver <----> forgotten
 *      | an operator adds it                           |
 *   removed <--------- was removed, has no data -------+
 *
 * What a former member does depends on its standing (cluster/topology/former-members.ts). An
 * evicted one joins again by itself, and a forgotten one waits for an operator.
 *
 * A member serves while partitions move to it or away from it (cluster/topology/move-driver.ts).
 * Replacing is joining with another proposal (registration.ts). Every state can end in `stopped`.
 *
 * The state is not stored. After a crash the node begins at `starting`, and its catalog decides:
 *
 *   nothing            It seeks again. Without --join it founds a cluster of one, with its data.
 *   the row `founder`  It seeks again, and its vote for that founder still binds it.
 *   the row `joining`  It seeks again, and refuses to found a cluster.
 *   a topology         It catches up with the members (epoch-gate.ts). If its proposal was decided
 *                      meanwhile, it passes through `joining`. Otherwise it proposes itself again.
 *   the row `member`   Likewise, but it does not propose itself. If the topology lacks it, it was
 *                      removed or evicted, and it goes from `joining` to `handingOver`.
 *
 * A node that another cluster has stopped does not start (empty-founding.ts).
 *
 * The object has no thread, clock or socket of its own: `receive` and `tick` drive it.
 */

import { SunwiseError } from '../../base/errors.ts'
import {
  firstVersionWith,
  unreleasedDirectory,
  type VersionRange,
  versionsText,
} from '../../cluster/cluster-version.ts'
import { admissionCodec, type ClusterIdentity, MemberAdmission } from '../../cluster/membership/admission.ts'
import {
  admissionMessage,
  afterChannel,
  Channel,
  channelOfMessage,
  type Peer,
  type Respond,
} from '../../cluster/replica/peer-network.ts'
import { isRemovedWithData, type Standing, standingOf } from '../../cluster/topology/former-members.ts'
import { quorumsMissing } from '../../cluster/topology/replica-sets.ts'
import { siteNamesOf } from '../../cluster/topology/sites.ts'
import { hasSite, type Topology, type TopologyMember } from '../../cluster/topology/topology.ts'
import { decodeTopology } from '../../cluster/topology/topology-codec.ts'
import { CatalogTopologyLogStore } from '../../cluster/topology/topology-log-store.ts'
import { isWaiting } from '../../cluster/topology/waiting-nodes.ts'
import type { Done, Priority } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import { ClusterMember } from '../member.ts'
import type { ClusterMemberOptions } from '../member-options.ts'
import { AbsentMembers, expectedNodesOf } from './absent-members.ts'
import { waitsForCluster, waitsForResponse, waitsForSite, waitsToJoin } from './bootstrap-messages.ts'
import { type ForeignMember, mistakenFounding } from './empty-founding.ts'
import { EpochGate } from './epoch-gate.ts'
import { FounderVote } from './founder-vote.ts'
import { foundedAlone, foundedTogether } from './founding.ts'
import { LatestEpoch } from './latest-epoch.ts'
import { LifecycleLog, waitsForMembers } from './lifecycle-log.ts'
import type { LifecycleOptions, MemberStatus, OwnEntry } from './lifecycle-options.ts'
import { type JoinRefusal, Registration } from './registration.ts'

type Entering = { readonly name: 'entering'; readonly untilMs: number; readonly latestEpoch: LatestEpoch }
type State =
  | { readonly name: 'starting' | 'seeking' | 'admitted' | 'opening' | 'joining' | 'awaitingApproval' }
  | Entering
  | { readonly name: 'serving' | 'handingOver' | 'rejoining' | 'forgotten' | 'removed' | 'stopped' }
export type LifecycleState = State['name']

type Opening = Partial<Pick<ClusterMemberOptions, 'founds' | 'isClusterNew' | 'seeds'>>

/** The states that change the status which clients see. */
const statusFrom: Partial<Record<LifecycleState, MemberStatus>> = {
  seeking: 'noCluster',
  opening: 'waiting',
  serving: 'member',
  handingOver: 'removed',
}

/**
 * After this time a member serves even if it reaches too few other nodes. They may be waiting for
 * this node to become ready.
 */
const reachMs = 5_000

/**
 * Returns the topology with which a node starts, if its catalog has one.
 * @throws DIRECTORY_UNUSABLE if the directory does not suit the settings, or CATALOG_CORRUPT
 */
export function topologyAtStart(
  options: Pick<LifecycleOptions, 'catalog' | 'record' | 'wanted'>,
): Topology | undefined {
  const { catalog, record, wanted } = options
  const expectedBy = record.emptyFounding()?.expectedBy
  if (expectedBy !== undefined) throw mistakenFounding(expectedBy, record.directory, wanted.name)
  const bytes = new CatalogTopologyLogStore(catalog).read().topology
  if (bytes !== undefined) {
    const topology = decodeTopology(bytes)
    // The row has passed its checksum, so it is in another format, and not damaged.
    if (topology === undefined) throw unreleasedDirectory('the topology in the data directory')
    if (topology.clusterId === record.cluster().clusterId) return topology
    throw new SunwiseError('CATALOG_CORRUPT', 'The catalog has the topology of another cluster; restore a backup')
  }
  if (wanted.join.length > 0 && !record.isEmpty()) {
    const grow =
      'To grow it into a cluster, start it with --peer and its own address, and without --join. ' +
      'Nodes with empty directories then join it, without "sunwise cluster init"'
    const join = 'To join an existing cluster, use an empty directory'
    throw unusable(`Cannot join a cluster: this node already has data. ${grow}. ${join}`)
  }
  if (wanted.join.length === 0 && record.isJoining())
    throw unusable('The node has not finished joining its cluster: start it with --join, or with another directory')
  return undefined
}

export class MemberLifecycle {
  readonly #options: LifecycleOptions
  readonly #registration: Registration
  readonly #log: LifecycleLog
  readonly #vote: FounderVote
  readonly #absentMembers: AbsentMembers
  #state: State = { name: 'starting' }
  #wasMember: boolean
  /** Set while the node stores that another cluster expects a member here. It stops afterwards. */
  #isGivingWay = false
  /** Queries the `--join` addresses, until a member responds. */
  #admission: MemberAdmission | undefined
  /** The `--join` addresses where nodes of another cluster respond. */
  readonly #foreignSeeds = new Set<string>()
  /** Responds to the operator who founds the cluster. */
  #initDone: Callback<Topology> | undefined
  /** This node in the current topology. */
  #own: TopologyMember | undefined
  status: MemberStatus = 'waiting'
  /** Set from `opening` on. */
  member: ClusterMember | undefined
  /** Takes the requests of clients. Set once the member has a topology. */
  gate: EpochGate | undefined

  /** @throws CATALOG_CORRUPT */
  constructor(options: LifecycleOptions) {
    this.#options = options
    this.#registration = new Registration(options, (error) => this.#fail(error))
    this.#log = new LifecycleLog(options)
    this.#vote = new FounderVote(options.catalog)
    this.#absentMembers = new AbsentMembers(options.network)
    this.#wasMember = options.record.wasMember()
  }

  get state(): LifecycleState {
    return this.#state.name
  }

  /** The entry with which this node would join. */
  get self(): OwnEntry {
    return this.#registration.self
  }

  /** What the node last had to wait for, with advice. */
  get waitsFor(): string {
    return this.#log.waitsFor
  }

  /** How the topology lists this node. Requires one. */
  get standing(): Standing {
    return standingOf(this.member!.topology!, this.#options.nodeId)
  }

  /** Whether this node was a member, and may have data that it has not handed over. */
  get hasOldData(): boolean {
    return this.#wasMember && this.state !== 'removed'
  }

  /** Set while the node tries to join in vain. */
  get refusal(): JoinRefusal | undefined {
    if (this.state === 'joining') return this.#registration.refusalIn(this.member!)
    const isReturning = this.state === 'rejoining' || (this.state === 'serving' && this.#own?.eviction !== undefined)
    return isReturning ? this.#registration.returnRefusalIn(this.member!) : undefined
  }

  /** Whether another node has a different topology for the current epoch. */
  get isForked(): boolean {
    return this.#log.forkedEpoch === this.member?.topology?.epoch
  }

  // Inputs.

  /** Begins the lifecycle with the result of `topologyAtStart`. After an error, the process must stop. */
  start(stored: Topology | undefined, done: Done): void {
    // Check before other nodes learn this address and send requests to it.
    this.#registration.refuseDuplicate(this.#registration.ownIn(stored)?.address, (error) =>
      done(error ?? errorOf(() => this.#starting(stored))),
    )
  }

  /** Handles a message of another node. `respond` sends a response on the connection of the message. */
  receive(from: Peer, bytes: Uint8Array, respond?: Respond): void {
    if (this.member !== undefined) this.member.receive(from, bytes, respond)
    else if (channelOfMessage(bytes) === Channel.admission) this.#receiveAdmission(from, bytes, respond)
  }

  /** Call this every 20 to 100 ms, with the time of the pause monitor's latest tick. */
  tick(nowMs: number): void {
    this.#admission?.tick(nowMs)
    this.member?.tick()
    this.gate?.tick(nowMs)
    if (this.member !== undefined) this.#absentMembers.tick(this.member, nowMs)
    // A node that was away must not act on its outdated topology.
    if (this.gate?.isCatchingUp === true) return
    // A state that has nothing to wait for costs no tick.
    for (let before: State | undefined; before !== this.#state; ) {
      before = this.#state
      this.#step(before, nowMs)
    }
  }

  /** Founds a cluster for an operator, if most of the listed nodes agree. Fails with CONFLICT or NOT_READY. */
  found(done: Callback<Topology>): void {
    const { record, clock } = this.#options
    if (this.state === 'starting')
      return done(new SunwiseError('NOT_READY', 'The node is still starting; try again'), undefined)
    const { clusterId } = record.cluster()
    // A node that stopped while joining a cluster already has that cluster's identity.
    if (this.member !== undefined || this.#admission === undefined || record.isJoining()) {
      const message = `Cannot found a cluster: this node is in cluster ${clusterId} already`
      return done(new SunwiseError('CONFLICT', message), undefined)
    }
    this.#admission.claim(clock.monotonicMs(), (error, others) => {
      if (error !== undefined) return done(error, undefined)
      const founded = foundedTogether(this.#options, this.#registration.namedSelf, others)
      // A crash before the first epoch is stored leaves no cluster, so the response waits for that.
      this.#initDone = done
      this.#openFounded(founded)
    })
  }

  /**
   * Call this when a node of another cluster refuses a connection to an address. If that holds for
   * all `--join` addresses of a member, it stops, because its settings are wrong.
   */
  foundOtherCluster(address: string, priority: Priority): void {
    const { wanted, record } = this.#options
    if (this.#admission === undefined || this.member === undefined || !wanted.join.includes(address)) return
    // A node at the address of a member may yet give way to a probe.
    const { topology } = this.member.topologyLog
    if (priority === 'bulk' && topology && expectedNodesOf(topology).some((node) => node.address === address)) return
    this.#foreignSeeds.add(address)
    if (!this.#seeds.every((seed) => this.#foreignSeeds.has(seed))) return
    const why = `the data directory belongs to cluster ${record.cluster().clusterId}, but those nodes belong to another`
    this.#fail(unusable(`Cannot join ${wanted.join.join(', ')}: ${why}`))
  }

  /**
   * Call this when a member of another cluster expects one of its own at this node's address.
   * Returns whether this node stops, or cannot tell yet. The other member then must not conclude
   * that its own settings are wrong.
   */
  givesWayTo(expectedBy: ForeignMember): boolean {
    const { record, wanted } = this.#options
    if (this.#isGivingWay || this.state === 'starting' || this.state === 'stopped') return true
    const members = this.member?.topologyLog.topology?.members.length ?? 1
    if (members > 1 || record.emptyFounding() === undefined) return false
    this.#isGivingWay = true
    // The node stops even if it cannot store the reason. After a restart, the next probe stops it again.
    record.putEmptyFounding({ expectedBy }, () =>
      this.#fail(mistakenFounding(expectedBy, record.directory, wanted.name)),
    )
    return true
  }

  /**
   * Call this when a node in a cluster refuses this node's versions. A member can only be too old:
   * if it is newer than the other node, that one must stop. A node that seeks can also be too new.
   */
  foundOtherVersion(address: string, { oldest: clusterVersion }: VersionRange): void {
    const isTooOld = clusterVersion > this.#options.version.supported.newest
    if (isTooOld || (this.member === undefined && this.#seeds.includes(address))) this.#failOnVersion(clusterVersion)
  }

  /** Call this last before a clean stop. */
  stop(): void {
    this.#halt()
    this.member?.stop()
    this.member = undefined
    this.gate = undefined
  }

  // The states.

  #step(state: State, nowMs: number): void {
    // Only the states from `opening` on use the member.
    const member = this.member!
    switch (state.name) {
      case 'seeking':
        return this.#seeking()
      case 'opening':
        return this.#opening(member)
      case 'joining':
        return this.#joining(member, member.topology!, nowMs)
      case 'awaitingApproval':
        return this.#awaitingApproval(member.topology!)
      case 'entering':
        return this.#entering(member, state, nowMs)
      case 'serving':
        return this.#serving(member)
      case 'handingOver':
        return this.#handingOver(member, nowMs)
      case 'rejoining':
        return this.#rejoining(member)
      case 'forgotten':
        return this.#forgotten()
      case 'removed':
        return this.#removed(member.topology!, nowMs)
      default:
      // `starting` and `admitted` end with a callback, and `stopped` never ends.
    }
  }

  #starting(stored: Topology | undefined): void {
    if (this.state === 'stopped') return
    const hasJoin = this.#options.wanted.join.length > 0
    if (stored !== undefined) this.open()
    else if (hasJoin) this.#become({ name: 'seeking' })
    else this.#openFounded(foundedAlone(this.#options, this.#registration.namedSelf))
    // Even a member queries the addresses, because they may belong to another cluster.
    if (hasJoin) this.#admission = this.#newAdmission()
    const { founder } = this.#vote
    if (stored === undefined && founder !== undefined)
      this.#admission?.restoreVote(founder, this.#options.clock.monotonicMs())
  }

  /** Waits for a member to respond (`#admitted`), or for an operator (`found`). */
  #seeking(): void {
    const { wanted, record, network, initCommand } = this.#options
    const seeds = this.#seeds
    const reachesSeed = seeds.length === 0 || seeds.some((seed) => network().versionWith(seed) !== undefined)
    const canFound = reachesSeed && !record.isJoining()
    this.#log.waiting(canFound ? waitsForCluster(initCommand, wanted.join) : waitsForResponse(wanted.join))
  }

  /** Stores the id and the key of the cluster, before anything else of that cluster. */
  #admitted(cluster: ClusterIdentity, isClusterNew: boolean): void {
    const { version, record } = this.#options
    const { clusterVersion } = cluster
    const { oldest, newest } = version.usable
    if (clusterVersion < oldest || clusterVersion > newest) return this.#failOnVersion(clusterVersion)
    this.#become({ name: 'admitted' })
    this.#log.waitsFor = waitsForMembers
    record.putJoining(cluster, (error) => {
      if (error !== undefined) this.#fail(error)
      else if (this.state === 'admitted') this.open({ isClusterNew })
    })
  }

  /** Waits while the member stores a new topology, fetches one, or checks that its own is not an old copy. */
  #opening(member: ClusterMember): void {
    if (member.topology !== undefined) this.#become({ name: 'joining' })
  }

  /** Proposes this node until the topology has it. */
  #joining(member: ClusterMember, topology: Topology, nowMs: number): void {
    const { nodeId, wanted, logger } = this.#options
    const registration = this.#registration
    if (this.#own !== undefined) return this.#enter(nowMs)
    if (wanted.join.length === 0 || this.#wasMember) return this.#leave()
    const error = registration.checkReplaced(topology)
    if (error !== undefined) return this.#fail(error)
    const listed = topology.waiting.find((node) => node.nodeId === nodeId)
    // The operator has corrected --site. The node is listed again afterwards.
    if (listed !== undefined && listed.site !== this.self.site) return registration.withdraw(member)
    if (listed !== undefined && registration.needsApproval(topology)) {
      logger.emit('node.waiting', { reason: this.#approvalAdvice(topology) })
      return this.#become({ name: 'awaitingApproval' })
    }
    const { refusal } = this
    if (refusal !== undefined) this.#log.waiting(waitsToJoin(wanted.name ?? nodeId, refusal.reason))
    else this.#log.waiting(`waiting for ${wanted.join.join(', ')} to let this node join the cluster`)
    registration.proposeJoin(member)
  }

  /** Waits for an operator. A node that was taken off the list does not ask again until it restarts. */
  #awaitingApproval(topology: Topology): void {
    if (this.#own !== undefined) return this.#become({ name: 'joining' })
    const error = this.#registration.checkReplaced(topology)
    if (error !== undefined) return this.#fail(error)
    if (!isWaiting(topology, this.#options.nodeId)) {
      const { site } = this.self
      const command = `sunwise cluster add${hasSite(topology, site) ? '' : ` --site ${site}`}`
      this.#log.waiting(`this node was removed while it waited; to join anyway, run "${command}" at this node`)
    } else if (this.#registration.needsApproval(topology)) this.#log.waitsFor = this.#approvalAdvice(topology)
    else this.#become({ name: 'joining' })
  }

  /** Waits until enough members respond that requests can succeed. */
  #entering(member: ClusterMember, { untilMs, latestEpoch }: Entering, nowMs: number): void {
    const own = this.#own
    if (own === undefined) return this.#become({ name: 'joining' })
    // A changed address does not delay serving. The node announces it to the others, and the
    // topology follows once they respond.
    this.#registration.update(member, own)
    const canServe =
      latestEpoch.isReachedBy(member) && quorumsMissing(member.topology!, member.peers.isAlive, own.site).length === 0
    if (!canServe && nowMs < untilMs) return
    this.#registration.warnOfPlacement(own)
    this.#become({ name: 'serving' })
  }

  /** Keeps this node's entry up to date. `#adopt` ends the state, without waiting for a tick. */
  #serving(member: ClusterMember): void {
    this.#registration.update(member, this.#own!)
  }

  /** Waits until members have this node's hints and left-over partitions, which may be the only copies. */
  #handingOver(member: ClusterMember, nowMs: number): void {
    if (this.#own !== undefined) return this.#enter(nowMs)
    const { replicaManager, hints } = member.repair
    const left = replicaManager.hasScanned ? replicaManager.leftOver.length : 'some'
    const { nodeId, logger } = this.#options
    const standing = this.standing
    // As a member it delivers its hints just as well.
    if (standing === 'evicted' && left === 0) return this.#become({ name: 'rejoining' })
    if (left === 0 && hints.count === 0 && !hints.isLoading) {
      // An operator stops the node at the next line of the log, and tombstones would then wait for a day.
      if (isRemovedWithData(member.topology!, nodeId)) return this.#registration.proposeHandedOver(member)
      logger.emit('node.handedOver', {})
      return this.#become({ name: 'removed' })
    }
    if (standing === 'unknown' && replicaManager.hasScanned && !hints.isLoading) {
      logger.emit('node.forgotten', { nodeId })
      return this.#become({ name: 'forgotten' })
    }
    const has = `${left} partitions and ${hints.count} writes`
    this.#log.waiting(`this node still has ${has} to hand over to members of its cluster`)
  }

  /** Proposes this evicted node until the topology has it again, or it is removed. */
  #rejoining(member: ClusterMember): void {
    if (this.standing !== 'evicted') return this.#become({ name: 'handingOver' })
    const { wanted, nodeId } = this.#options
    const { refusal } = this
    if (refusal !== undefined) this.#log.waiting(waitsToJoin(wanted.name ?? nodeId, refusal.reason))
    this.#registration.proposeReturn(member)
  }

  /** The members refuse this node's data, until an operator accepts the risks. */
  #forgotten(): void {
    if (this.standing !== 'unknown') this.#become({ name: 'handingOver' })
  }

  /** The node may be switched off. It does not come back by itself. */
  #removed(topology: Topology, nowMs: number): void {
    if (this.#own !== undefined) this.#enter(nowMs)
    // This node may have missed that an operator added it, and that it has then left again.
    else if (this.standing === 'evicted' || isRemovedWithData(topology, this.#options.nodeId)) this.#leave()
  }

  // Transitions.

  #become(state: State): void {
    if (this.state === 'stopped') return
    this.#state = state
    const status = statusFrom[state.name] ?? this.status
    if (status === this.status) return
    this.status = status
    this.#options.statusChanged(status)
  }

  /** Creates the member of a new cluster. An empty founding is stored first, so that no crash hides it. */
  #openFounded(founds: Topology): void {
    const { record } = this.#options
    const isEmpty = founds.members.length === 1 && record.isEmpty()
    if (!isEmpty || founds.clusterVersion < firstVersionWith.emptyFounding) return this.open({ founds })
    record.putEmptyFounding({}, (error) => {
      const failure = error ?? (this.state === 'stopped' ? undefined : errorOf(() => this.open({ founds })))
      if (failure !== undefined) this.#fail(failure)
    })
  }

  /**
   * Creates the member, in the cluster of the record. A caller that has set up that cluster itself
   * calls this instead of `start`.
   */
  open({ founds, isClusterNew = false, seeds = this.#seeds }: Opening = {}): void {
    const { nodeId, catalog, version, clock, pauses, logger, record } = this.#options
    const { clusterId, clusterKey } = record.cluster()
    const network = this.#options.network()
    const resources = this.#options.resources()
    network.setCluster(clusterId)
    this.#admission = undefined
    this.#become({ name: 'opening' })
    const member = new ClusterMember({
      ...resources,
      ...{ nodeId, catalog, version, clock, pauses, logger, network, clusterKey, founds, isClusterNew },
      address: network.address,
      seeds,
      isCatchingUp: () => this.gate?.isCatchingUp === true,
      handlers: {
        ...resources.handlers,
        [Channel.admission]: (from, message, respond) => this.#receiveAdmission(from, message, respond),
        [Channel.epochs]: (from, message) =>
          this.gate?.sync.receive(from.nodeId, afterChannel(message), clock.monotonicMs()) ?? true,
      },
      learned: (topology) => {
        this.gate?.learn()
        resources.learned?.(topology)
      },
      adopted: (topology) => this.member && this.#adopt(this.member, topology),
      forked: (epoch, other) => this.#log.forked(epoch, other, this.member?.topology),
    })
    this.member = member
    this.#options.opened(member)
    // If the catalog commits at once, the constructor has adopted the first epoch already.
    if (member.topology !== undefined) this.#adopt(member, member.topology)
  }

  #adopt(member: ClusterMember, topology: Topology): void {
    const { network, adopted, logger } = this.#options
    this.gate ??= new EpochGate({ ...this.#options, member, send: (to, bytes) => network().send(to, bytes, 'bulk') })
    this.#own = this.#registration.ownIn(topology)
    // An operator may remove the node even before it serves.
    if (this.#own !== undefined) this.#recordMember()
    else if (this.state === 'serving') this.#leave()
    adopted(topology)
    this.#log.checkEvenness(topology, this.#own?.site)
    if (this.#initDone === undefined) return
    logger.emit('cluster.founded', { clusterId: topology.clusterId, members: topology.members.length })
    this.#initDone(undefined, topology)
    this.#initDone = undefined
  }

  #enter(nowMs: number): void {
    this.#become({ name: 'entering', untilMs: nowMs + reachMs, latestEpoch: new LatestEpoch() })
  }

  #leave(): void {
    if (this.standing !== 'unknown')
      this.#options.logger.emit(this.standing === 'evicted' ? 'node.evicted' : 'node.removed', {})
    this.#become({ name: 'handingOver' })
  }

  /** If this fails and an operator removes the node, it joins again at its next start with --join. */
  #recordMember(): void {
    if (this.#wasMember) return
    const { record, logger } = this.#options
    this.#wasMember = true
    record.putMember((error) => {
      if (error !== undefined)
        logger.emit('node.error', { what: 'cannot record that this node is a member', error: String(error) })
    })
  }

  #halt(): void {
    this.#become({ name: 'stopped' })
    this.#registration.stop()
    this.#admission = undefined
  }

  #fail(error: SunwiseError): void {
    if (this.state === 'stopped') return
    this.#halt()
    this.#options.failed(error)
  }

  #failOnVersion(clusterVersion: number): void {
    const { usable, supported } = this.#options.version
    const advice =
      clusterVersion > usable.newest
        ? 'Start the release that the other nodes run'
        : `Start ${clusterVersion < supported.oldest ? 'the release that the other nodes run, ' : ''}with an empty directory`
    const problem = `it has cluster version ${clusterVersion}, and this node can use only ${versionsText(usable)}`
    this.#fail(unusable(`Cannot take part in the cluster: ${problem}. ${advice}`))
  }

  // Admission.

  /** Addresses of the other nodes in --join. */
  get #seeds(): readonly string[] {
    const { wanted, network } = this.#options
    return wanted.join.filter((seed) => seed !== network().address)
  }

  #newAdmission(): MemberAdmission {
    const { record, wanted, random, network } = this.#options
    const { nodeId, address: _address, ...placement } = this.#registration.namedSelf
    return new MemberAdmission({
      nodeId,
      clusterId: record.cluster().clusterId,
      // With a manual join, the node waits until an operator adds it.
      placement: wanted.isManualJoin === true ? undefined : placement,
      seeds: this.#seeds,
      random,
      send: (address, bytes) => network().send(address, admissionMessage(bytes), 'bulk'),
      admitted: (cluster, isClusterNew) => {
        if (this.state === 'seeking') this.#admitted(cluster, isClusterNew)
        else this.#admission = undefined
      },
    })
  }

  /** Responds on the same connection, not at the address that the other node claims to have. */
  #receiveAdmission(from: Peer, bytes: Uint8Array, respond: Respond | undefined): boolean {
    const { clock, record } = this.#options
    const body = afterChannel(bytes)
    const response = this.#admission?.receive(from, body, clock.monotonicMs())
    // A node that is in a cluster neither votes for founders nor releases its voters.
    if (response !== undefined && this.member === undefined)
      this.#vote.save(this.#admission?.votedFor, () => respond?.(admissionMessage(response)))
    // Instead it tells a node that wants to join which cluster this is.
    const message = admissionCodec.decode(body)
    const topology = this.member?.topology
    if (topology === undefined || message?.type !== 'request') return message !== undefined
    const cluster = { ...record.cluster(), clusterVersion: topology.clusterVersion }
    respond?.(admissionMessage(admissionCodec.encode({ type: 'welcome', nonce: message.nonce, ...cluster })))
    return true
  }

  #approvalAdvice(topology: Topology): string {
    const { nodeId, name = nodeId, site } = this.#registration.namedSelf
    if (!hasSite(topology, site)) return waitsForSite(site, siteNamesOf(topology))
    return `waiting for approval to join: run "sunwise cluster add ${name}"`
  }
}

function unusable(message: string): SunwiseError {
  return new SunwiseError('DIRECTORY_UNUSABLE', message)
}

/** Runs an action, and returns the coded error that it throws. */
function errorOf(action: () => void): SunwiseError | undefined {
  try {
    action()
    return undefined
  } catch (error) {
    if (error instanceof SunwiseError) return error
    throw error
  }
}
