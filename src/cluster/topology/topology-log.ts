/**
 * One node's copy of the topology log: the latest decided topology that it knows, its vote on
 * the next one, and the changes that it proposes.
 *
 *   deciding     epoch e+1 is one instance of Paxos (paxos.ts) among the voters that epoch e
 *                names. Proposers and voters must have stored epoch e (topology-log-voter.ts). The
 *                proposer that sees a majority of acceptances adopts the epoch and sends it to all
 *                members
 *   changes      a change is a pure function of the topology. If another epoch is decided first,
 *                the function is applied again to that one, and may then be refused. The resulting
 *                epoch contains the random id of the change. So the change is applied exactly once,
 *                even if another node completes its proposal (proposals.ts)
 *   catching up  `have` says which epoch a node has. A node with a later epoch responds with the
 *                difference, or with the whole topology. Each node regularly sends `have` to a
 *                random member, so that lost messages do no lasting harm. A node without a topology
 *                adopts the first one that it receives, if it has seed addresses (`follow`)
 *   forgetting   votes and ballots are binding only while the node remembers them. So a node's
 *                stored votes have a random id, the acceptor id. The topology records it, and the
 *                node's ballots carry it. A node that lost its votes, or runs on a backup or a
 *                copy, generates a new id. It proposes to record that id like any other change.
 *                Until then it is *barred*: its votes do not count toward a majority
 *   unanimity    all members together are a quorum, too, even if they are barred. A member that
 *                remembers a decision never votes on that epoch again, and a proposer votes on its
 *                own requests. So a unanimous vote contradicts nothing that any member knows or can
 *                still learn. This is how a cluster goes on after all its disks were copied
 *   force        an operator can create an epoch without the voters, if they are lost or barred.
 *                Its number is 10,000 higher, so that no epoch that the voters still decide can
 *                be mistaken for its successor. Where the two logs meet, the forced one wins
 *
 * The object has no thread, clock, disk or socket of its own: `receive` and `tick` drive it, `send`
 * transmits its messages, `store` makes its state durable. Nothing is adopted, sent or acknowledged
 * before it is durable here. Only `learned` reports an epoch earlier, which is durable elsewhere.
 */

import { assert } from '../../base/assert.ts'
import type { Decoded } from '../../base/codec.ts'
import { badRow, type SunwiseError } from '../../base/errors.ts'
import { noId } from '../../base/ids.ts'
import { ClusterLimits } from '../../config.ts'
import type { Done, Random } from '../../env.ts'
import { majorityOf } from './paxos.ts'
import {
  type AbortReason,
  type ChangeDone,
  failed,
  isSuccessor,
  newChange,
  type ProposalParameters,
  Proposals,
  type TopologyChange,
} from './proposals.ts'
import { isRefusal, nextOf, signed, type Topology, type TopologyMember, votersOf } from './topology.ts'
import { applyDelta, baseEpochOf, decodeTopology, digestOf, encodeDelta, encodeTopology } from './topology-codec.ts'
import {
  type TopologyLogContent,
  type TopologyLogMessage,
  type TopologyLogRequest,
  type TopologyLogResponse,
  topologyLogCodec,
} from './topology-log-messages.ts'
import {
  acceptorCodec,
  counterCodec,
  type TopologyLogRows,
  type TopologyLogStore,
  voteCodec,
} from './topology-log-store.ts'
import { TopologyLogVoter } from './topology-log-voter.ts'
import { nameAcceptor, withAcceptor, withNormal } from './transitions.ts'

/**
 * Past epochs that a node keeps in memory, to send other nodes only the changes. A node further
 * behind receives the whole topology.
 */
export const topologyHistoryMax = 64

export type TopologyLogParameters = ProposalParameters & {
  /** How often this node tells some member which epoch it has. */
  readonly syncIntervalMs: number
  /** Minimum time between two requests for epochs that `recordEpoch` reports. */
  readonly queryIntervalMs: number
}

const topologyLogDefaults: TopologyLogParameters = {
  resendMs: 200,
  resendsMax: 4,
  backoffMs: { first: 50, max: 2000 },
  syncIntervalMs: 1000,
  queryIntervalMs: 50,
  changeTimeoutMs: 30_000,
}

/**
 * How far a forced epoch is ahead of the previous one. Surviving voters learn of the forced epoch
 * long before they could decide this many epochs.
 */
export const forcedEpochJump = 10_000

/**
 * Highest epoch that can be forced. A term has 23 bits for its epoch (buckets/strong/term.ts),
 * and the epochs above this one are left for ordinary changes.
 */
const forcedEpochMax = 8_000_000

/**
 * Number of sync intervals after a start in which unanimity does not count. If the files are old,
 * nodes that joined later have this time to send their epoch.
 */
const unanimityIntervals = 3

export type TopologyLogOptions = {
  readonly nodeId: string
  readonly random: Random
  readonly nowMs: number
  readonly store: TopologyLogStore
  /** What the store holds. */
  readonly stored: TopologyLogRows
  /**
   * Identifies the data directory. Rows written in another directory are a copy, which may be
   * stale. Default: the directory never changes.
   */
  readonly directoryId?: string
  readonly parameters?: Partial<TopologyLogParameters>
  /** Sends bytes to an address. They may be lost. */
  send(address: string, bytes: Uint8Array): void
  /** Returns the current address of a member, if known. The addresses in the topology may all be out of date. */
  addressOf?(nodeId: string): string | undefined
  /** Returns further addresses to query for later epochs. The members that this node knows may all be gone. */
  otherAddresses?(topology: Topology): readonly string[]
  /**
   * Whether the store is known to hold all votes that this node has cast. The node does not vote
   * while this is false. Default: true.
   */
  remembersVotes?(voters: readonly string[]): boolean
  /**
   * Switches this node to the cluster version of a decided epoch, before the epoch is stored. After
   * an error the epoch is dropped.
   */
  activateVersion?(clusterVersion: number, done: Done): void
  /** Called with a later epoch that another node has stored, before this one tries to. That may fail or hang. */
  learned?(topology: Topology): void
  /** Called after this node has adopted another epoch. */
  changed?(topology: Topology, before: Topology | undefined): void
  /**
   * Called each time a node turns out to have a different topology of the same epoch. Either an
   * epoch was forced, or a data directory was copied. An operator must investigate.
   */
  forked?(epoch: number, nodeId: string): void
}

export class TopologyLog {
  readonly #options: TopologyLogOptions
  readonly #parameters: TopologyLogParameters
  #nowMs: number
  #topology: Topology | undefined
  /** Earlier epochs, the latest last. */
  #history: Topology[] = []
  /** The epoch that is being stored, or 0. */
  #adopting = 0
  #voter: TopologyLogVoter | undefined
  #acceptor: string
  #isAcceptorDurable: boolean
  #isNaming = false
  /** When this node may next propose its acceptor id. */
  #nextNamingMs: number
  readonly #unanimityFromMs: number
  /** Acceptor ids that other members use, and that the topology did not name at that time. */
  readonly #unnamed = new Map<string, string>()
  readonly #proposals: Proposals
  #seeds: readonly string[] = []
  #nextSyncMs: number
  #nextQueryMs = 0

  /** @throws CATALOG_CORRUPT if a stored row is malformed */
  constructor(options: TopologyLogOptions) {
    const { stored, nowMs, store } = options
    this.#options = options
    this.#parameters = { ...topologyLogDefaults, ...options.parameters }
    this.#nowMs = nowMs
    this.#nextSyncMs = nowMs
    this.#nextNamingMs = nowMs
    this.#unanimityFromMs = nowMs + unanimityIntervals * this.#parameters.syncIntervalMs
    const remembered = rememberedAcceptor(options)
    this.#isAcceptorDurable = remembered !== undefined
    this.#acceptor = remembered ?? newChange(options.random)
    if (remembered === undefined) this.#saveAcceptor()
    this.#proposals = new Proposals({
      acceptor: () => this.#acceptor,
      random: options.random,
      store,
      parameters: this.#parameters,
      counter: counterCodec.decodeRow('topology/ballot', stored.ballot) ?? 0,
      present: () => (this.#adopting === 0 ? this.#topology : undefined),
      request: (before, request) => this.#sendRequest(before, request),
      isQuorum: (before, acceptors) => this.#isQuorum(before, acceptors),
      decided: (value) => this.#decided(value),
    })
    const vote = voteCodec.decodeRow('topology/vote', stored.vote)
    if (stored.topology === undefined) return
    const topology = decodeTopology(stored.topology)
    if (topology === undefined) throw badRow('topology/topology')
    this.#topology = topology
    this.#voter = new TopologyLogVoter(store, topology.epoch + 1, vote)
  }

  /** The latest epoch that this node has, or undefined. */
  get topology(): Topology | undefined {
    return this.#topology
  }

  /** Digest of the current epoch. */
  get digest(): string {
    return this.#topology === undefined ? noId : digestOf(this.#topology)
  }

  /** The id under which this node votes and proposes, once the topology names it. */
  get acceptor(): string {
    return this.#acceptor
  }

  /** The voters that are known to use another acceptor id than the topology names. */
  get barred(): readonly string[] {
    const { members = [], voters = [] } = this.#topology ?? {}
    const isBarred = (member: TopologyMember): boolean => this.#acceptorOf(member) !== member.acceptor
    return members.filter((member) => isBarred(member) && voters.includes(member.nodeId)).map(({ nodeId }) => nodeId)
  }

  /** Number of waiting changes, including the one that is being proposed. */
  get changesPending(): number {
    return this.#proposals.length
  }

  /**
   * Starts a topology log. If the topology does not name this node's acceptor, it is added. The
   * other members add theirs once they receive the topology. If all members start with the same
   * topology, it must name all acceptors.
   */
  found(topology: Topology, done: (error: SunwiseError | undefined) => void): void {
    assert(this.#topology === undefined && this.#adopting === 0, 'A node that has a cluster must not found another')
    const { nodeId } = this.#options
    const isNamed = topology.members.find((member) => member.nodeId === nodeId)?.acceptor !== undefined
    const members = isNamed ? topology.members : withAcceptor(topology.members, nodeId, this.#acceptor)
    const founded = { ...topology, members }
    this.#adopt(founded, done)
  }

  /** Queries the seeds for their topology log, and adopts the first one that arrives. */
  follow(seeds: readonly string[]): void {
    this.#seeds = seeds
    this.#nextSyncMs = this.#nowMs
  }

  /** Call when another node turns out to use this epoch. Requests the epoch if it is newer than this node's. */
  recordEpoch(epoch: number, address: string): void {
    if (epoch <= Math.max(this.#adopting, this.#topology?.epoch ?? 0) || this.#nowMs < this.#nextQueryMs) return
    this.#nextQueryMs = this.#nowMs + this.#parameters.queryIntervalMs
    this.#sendHave(address)
  }

  /** Proposes a change after those that already wait. `done` is called once. */
  change(apply: TopologyChange, done: ChangeDone, abortReason?: AbortReason): void {
    if (this.#topology === undefined) return done(notJoined())
    this.#proposals.add(apply, done, this.#nowMs, abortReason)
  }

  /**
   * Creates an epoch without querying the voters. Use it only if a majority of the voters is
   * permanently lost. Any epoch that they still decide is discarded.
   */
  force(apply: TopologyChange, done: ChangeDone): void {
    if (this.#topology === undefined) return done(notJoined())
    const topology = this.#topology
    // This node votes alone until the others have recorded their acceptor ids again. The recorded
    // acceptors may all have lost their votes.
    const nobody = topology.members.map((member) => ({ ...member, acceptor: undefined }))
    const { nodeId } = this.#options
    // Joining and leaving members cannot vote, so there might otherwise be no voter.
    this.#force(withNormal(withAcceptor(nobody, nodeId, this.#acceptor), nodeId), apply, done)
  }

  /**
   * Creates an epoch that gives barred voters their votes back, without querying the voters. Any
   * epoch that only an unreachable member knows is discarded.
   */
  recover(done: ChangeDone): void {
    assert(this.#topology !== undefined, 'Only a node with a topology knows of barred voters')
    const members = this.#topology.members.map((member) => ({ ...member, acceptor: this.#acceptorOf(member) }))
    // A discarded epoch may have created buckets. Skip the ids that they may have had, so that
    // their data does not appear in later buckets.
    this.#force(
      members,
      (before) => nextOf(before, { nextBucketId: before.nextBucketId + ClusterLimits.bucketsMax }),
      done,
    )
  }

  #force(members: readonly TopologyMember[], apply: TopologyChange, done: ChangeDone): void {
    const topology = this.#topology!
    const epoch = topology.epoch + forcedEpochJump - 1
    if (epoch > forcedEpochMax) {
      const advice = 'restore a backup into a new cluster'
      return done(failed('NOT_READY', `Cannot force a change: the cluster has used up its epochs; ${advice}`))
    }
    const outcome = apply({ ...topology, members, voters: votersOf(members, topology.home), epoch, changes: [] })
    if (isRefusal(outcome)) return done({ type: 'refused', refusal: outcome })
    // A discarded epoch may have begun a stage of any partition. The terms of strong buckets must
    // continue above those of that stage.
    const partitions = outcome.partitions.map((partition) => ({ ...partition, since: outcome.epoch }))
    const forced = signed({ ...outcome, partitions }, newChange(this.#options.random))
    this.#adopt(forced, (error) => {
      if (error !== undefined) return done({ type: 'failed', error })
      this.#broadcast(topology)
      done({ type: 'decided', topology: forced })
    })
  }

  /** Called every 20 to 100 ms. */
  tick(nowMs: number): void {
    this.#nowMs = nowMs
    this.#proposals.tick(nowMs)
    if (nowMs >= this.#nextSyncMs) this.#sync()
    this.#nameAcceptor()
  }

  /**
   * Takes a message and ignores those of other clusters. `from` is the address to respond to.
   * Returns false if the message is unreadable.
   */
  receive(from: string, bytes: Uint8Array, nowMs: number): boolean {
    this.#nowMs = nowMs
    const message = topologyLogCodec.decode(bytes)
    if (message !== undefined) this.#onMessage(from, message, nowMs)
    return message !== undefined
  }

  #onMessage(from: string, message: Decoded<typeof topologyLogCodec>, nowMs: number): void {
    if (message.sender === this.#options.nodeId) return
    if (this.#topology === undefined) return this.#onFirstMessage(from, message)
    const { clusterId } = this.#topology
    const knowsNone = message.type === 'have' && message.clusterId === noId
    if (message.clusterId !== clusterId && !knowsNone) return
    this.#recordAcceptor(message.sender, message.acceptor)
    switch (message.type) {
      case 'have':
        return this.#compare(from, message.sender, message.epoch, message.digest)
      case 'whole':
        return this.#onWhole(message.value)
      case 'delta':
        return this.#onDelta(from, message.value)
      case 'request':
        return this.#onRequest(from, message.epoch, message.request)
      default:
        this.#proposals.receive(message.acceptor, message.epoch, message.response, nowMs)
    }
  }

  // Catching up.

  /** Handles a message before this node has a topology log. Adopts one only after `follow` gave seeds. */
  #onFirstMessage(from: string, message: TopologyLogMessage): void {
    if (this.#seeds.length === 0) return
    if (message.type !== 'whole') {
      // Do not respond to a node that has no topology log either: the two would query each other
      // forever.
      if (message.type !== 'have' || message.epoch > 0) this.#sendHave(from)
      return
    }
    const topology = decodeTopology(message.value)
    if (topology?.clusterId === message.clusterId) this.#adoptFetched(topology)
  }

  #onWhole(value: Uint8Array): void {
    const topology = decodeTopology(value)
    if (topology?.clusterId === this.#topology!.clusterId) this.#adoptFetched(topology)
  }

  #onDelta(from: string, value: Uint8Array): void {
    const topology = this.#topology!
    const after = applyDelta(topology, this.digest, value)
    if (after !== undefined) return this.#adoptFetched(after)
    // The delta starts from another epoch. If that is later, tell the sender which epoch this node
    // has. If it is earlier, the delta is old.
    if ((baseEpochOf(value) ?? 0) > topology.epoch) this.#sendHave(from)
  }

  #compare(from: string, sender: string, epoch: number, digest: string): void {
    const own = this.#topology!
    if (epoch > own.epoch) return this.#sendHave(from)
    const isLatest = epoch === own.epoch
    const known = isLatest ? own : this.#history.find((past) => past.epoch === epoch)
    const isForked = known !== undefined && digestOf(known) !== digest
    if (isForked) this.#options.forked?.(epoch, sender)
    if (isLatest) return
    // A delta is useless to a node that has another topology of the same epoch.
    this.#send(from, isForked ? { type: 'whole', value: encodeTopology(own) } : this.#updateSince(epoch))
  }

  #adoptFetched(topology: Topology): void {
    if (topology.epoch > (this.#topology?.epoch ?? 0)) this.#options.learned?.(topology)
    this.#adopt(topology)
  }

  /** Stores an epoch, then makes it the current one. Ignores epochs that are not newer. */
  #adopt(topology: Topology, done: (error: SunwiseError | undefined) => void = () => {}): void {
    const newest = Math.max(this.#adopting, this.#topology?.epoch ?? 0)
    if (topology.epoch <= newest) return done(undefined)
    this.#adopting = topology.epoch
    const onStored: Done = (error) => {
      if (this.#adopting === topology.epoch) this.#adopting = 0
      // After an error the epoch is dropped. Other nodes will send it again.
      if (error === undefined && topology.epoch > (this.#topology?.epoch ?? 0)) this.#become(topology)
      done(error)
    }
    const { store, activateVersion = (_, activated) => activated(undefined) } = this.#options
    activateVersion(topology.clusterVersion, (error) => {
      if (error !== undefined) return onStored(error)
      // A later epoch may have been stored during the wait, and this one must not overwrite it.
      if (this.#adopting === topology.epoch) store.save({ topology: encodeTopology(topology) }, onStored)
      else done(undefined)
    })
  }

  #become(topology: Topology): void {
    const before = this.#topology
    if (before !== undefined) this.#history = [...this.#history, before].slice(-topologyHistoryMax)
    this.#topology = topology
    for (const [nodeId, acceptor] of this.#unnamed) this.#recordAcceptor(nodeId, acceptor)
    if (this.#voter === undefined)
      this.#voter = new TopologyLogVoter(this.#options.store, topology.epoch + 1, undefined)
    else this.#voter.moveTo(topology.epoch + 1)
    this.#options.changed?.(topology, before)
    this.#proposals.conclude(topology)
    this.#proposals.proposeNext()
  }

  #sync(): void {
    // A random interval keeps nodes from sending at the same moment.
    const share = 0.5 + this.#options.random.u32() / 2 ** 32
    this.#nextSyncMs = this.#nowMs + share * this.#parameters.syncIntervalMs
    const others = this.#topology?.members.filter(({ nodeId }) => nodeId !== this.#options.nodeId) ?? []
    if (others.length > 0) this.#sendHave(this.#addressOf(others[this.#options.random.u32() % others.length]!))
    const addresses = this.#topology === undefined ? this.#seeds : this.#options.otherAddresses?.(this.#topology)
    for (const address of addresses ?? []) this.#sendHave(address)
  }

  #sendHave(address: string): void {
    this.#send(address, { type: 'have', epoch: this.#topology?.epoch ?? 0, digest: this.digest })
  }

  /** Returns the difference to an earlier epoch, or the whole topology if that is smaller. */
  #updateSince(since: number): TopologyLogContent {
    const topology = this.#topology!
    const bytes = encodeTopology(topology)
    const known = this.#history.find(({ epoch }) => epoch === since)
    const delta = known === undefined ? undefined : encodeDelta(known, digestOf(known), topology, this.digest)
    if (delta === undefined || delta.length >= bytes.length) return { type: 'whole', value: bytes }
    return { type: 'delta', value: delta }
  }

  /** Sends the current epoch to its members and to those of the epoch before. */
  #broadcast(before: Topology): void {
    const members = [...before.members, ...this.#topology!.members]
    const addresses = new Map(members.map((member) => [member.nodeId, this.#addressOf(member)]))
    addresses.delete(this.#options.nodeId)
    const update = this.#updateSince(before.epoch)
    for (const address of addresses.values()) this.#send(address, update)
  }

  // Voting.

  #onRequest(from: string, epoch: number, request: TopologyLogRequest): void {
    const topology = this.#topology!
    if (epoch <= topology.epoch) return this.#send(from, this.#updateSince(epoch - 1))
    // This node lags behind. It requests the epochs that it lacks, and the proposer will query
    // again.
    if (epoch > topology.epoch + 1) return this.#sendHave(from)
    this.#vote(epoch, request, (response) => this.#send(from, { type: 'response', epoch, response }))
  }

  #vote(epoch: number, request: TopologyLogRequest, respond: (response: TopologyLogResponse) => void): void {
    const topology = this.#topology!
    if (this.#voter!.epoch !== epoch || this.#adopting !== 0) return
    if (this.#options.remembersVotes?.(topology.voters) === false) return
    if (request.type === 'accept' && !isSuccessor(topology, request.value)) return
    assert(epoch === topology.epoch + 1, 'A node must vote only on the epoch after its current one')
    this.#voter!.request(request, respond)
  }

  /**
   * Takes a new acceptor id, because this node may have cast later votes than it has stored. It is
   * barred until an epoch names that id.
   */
  renewAcceptor(): void {
    this.#acceptor = newChange(this.#options.random)
    this.#isAcceptorDurable = false
    this.#saveAcceptor()
  }

  #recordAcceptor(nodeId: string, acceptor: string): void {
    const member = this.#topology!.members.find((each) => each.nodeId === nodeId)
    if (member === undefined || member.acceptor === acceptor) this.#unnamed.delete(nodeId)
    else this.#unnamed.set(nodeId, acceptor)
  }

  /** Returns the acceptor id that a member uses now, as far as this node knows. */
  #acceptorOf({ nodeId, acceptor }: TopologyMember): string | undefined {
    return nodeId === this.#options.nodeId ? this.#acceptor : (this.#unnamed.get(nodeId) ?? acceptor)
  }

  #isNamed({ members }: Topology): boolean {
    return members.some(({ nodeId, acceptor }) => nodeId === this.#options.nodeId && acceptor === this.#acceptor)
  }

  #saveAcceptor(): void {
    this.#isNaming = true
    const row = acceptorCodec.encode({ id: this.#acceptor, directoryId: this.#options.directoryId ?? '' })
    this.#options.store.save({ acceptor: row }, (error) => {
      this.#isNaming = false
      this.#isAcceptorDurable = error === undefined
    })
  }

  /** Proposes to name this node's acceptor, if the topology names another one or none. */
  #nameAcceptor(): void {
    const topology = this.#topology
    if (topology === undefined || this.#isNaming || this.#nowMs < this.#nextNamingMs) return
    const { nodeId } = this.#options
    if (!topology.members.some((member) => member.nodeId === nodeId) || this.#isNamed(topology)) return
    this.#nextNamingMs = this.#nowMs + this.#parameters.syncIntervalMs
    if (!this.#isAcceptorDurable) return this.#saveAcceptor()
    this.#isNaming = true
    this.#proposals.add(
      (before) => nameAcceptor(before, nodeId, this.#acceptor),
      () => {
        this.#isNaming = false
      },
      this.#nowMs,
    )
  }

  // Proposing.

  /** Queries the voters. If any of them is barred, queries all members, since unanimity may be needed. */
  #sendRequest({ epoch: before, members, voters }: Topology, request: TopologyLogRequest): void {
    const { nodeId } = this.#options
    const epoch = before + 1
    const targets = this.barred.length > 0 ? members : members.filter((member) => voters.includes(member.nodeId))
    for (const member of targets) {
      if (member.nodeId !== nodeId) this.#send(this.#addressOf(member), { type: 'request', epoch, request })
    }
    // This node votes last, because its vote may decide.
    if (!members.some((member) => member.nodeId === nodeId)) return
    this.#vote(epoch, request, (response) => this.#proposals.receive(this.#acceptor, epoch, response, this.#nowMs))
  }

  /** A quorum is a majority of the acceptors that the epoch names as voters, or all members. */
  #isQuorum({ members, voters }: Topology, acceptors: ReadonlySet<string>): boolean {
    const hasVoted = (acceptor: string | undefined): boolean => acceptor !== undefined && acceptors.has(acceptor)
    const voting = members.filter(({ nodeId }) => voters.includes(nodeId))
    const needed = majorityOf(voters.length)
    if (voting.filter(({ acceptor }) => hasVoted(acceptor)).length >= needed) return true
    return this.#nowMs >= this.#unanimityFromMs && members.every((member) => hasVoted(this.#acceptorOf(member)))
  }

  #decided(value: Uint8Array): void {
    const before = this.#topology!
    const topology = decodeTopology(value)
    assert(topology?.epoch === before.epoch + 1, 'Voters must accept only a valid successor of the topology')
    this.#adopt(topology, (error) => {
      if (error === undefined && this.#topology!.epoch === topology.epoch) this.#broadcast(before)
    })
  }

  // Helpers.

  #addressOf({ nodeId, address }: Pick<TopologyMember, 'nodeId' | 'address'>): string {
    return this.#options.addressOf?.(nodeId) ?? address
  }

  #send(address: string, content: TopologyLogContent): void {
    const clusterId = this.#topology?.clusterId ?? noId
    const { nodeId: sender, send } = this.#options
    send(address, topologyLogCodec.encode({ ...content, clusterId, sender, acceptor: this.#acceptor }))
  }
}

/**
 * Returns the acceptor that the stored votes and ballots belong to, or undefined if they are lost
 * or a copy. @throws CATALOG_CORRUPT
 */
function rememberedAcceptor({ stored, directoryId = '' }: TopologyLogOptions): string | undefined {
  const acceptor = acceptorCodec.decodeRow('topology/acceptor', stored.acceptor)
  return acceptor?.directoryId === directoryId ? acceptor.id : undefined
}

const notJoined = () => failed('NOT_READY', 'Cannot change the cluster: this node has not joined')
