/**
 * Composes the parts that connect a member (member/member.ts) to the other nodes. They find out
 * which nodes are alive, what time it is, and whether this node's files were rolled back. They also
 * carry this node's calls and packets.
 */

import { noBytes } from '../base/bytes.ts'
import { Codec } from '../base/codec.ts'
import type { PauseMonitor } from '../base/pause-monitor.ts'
import { uint } from '../base/shape.ts'
import type { ClusterVersion } from '../cluster/cluster-version.ts'
import { MemberEvents } from '../cluster/member-events.ts'
import { Membership, type MembershipParameters } from '../cluster/membership/membership.ts'
import { idleMs, Reachability } from '../cluster/membership/reachability.ts'
import { SlowNodes } from '../cluster/membership/slow-nodes.ts'
import type { HostSpeed } from '../cluster/membership/slowness-detector.ts'
import { speedCodec } from '../cluster/membership/speed-messages.ts'
import { ClockSync } from '../cluster/time/clock-sync.ts'
import type { TimeAgreement } from '../cluster/time/time-agreement.ts'
import type { Topology } from '../cluster/topology/topology.ts'
import type { Catalog, Logger, Network } from '../env.ts'
import type { ResyncList } from './repair/resync-list.ts'
import { RollbackCheck, type RollbackCheckOptions } from './repair/rollback-check.ts'
import type { Congestion } from './replica/congestion.ts'
import { PeerCalls } from './replica/peer-calls.ts'
import { afterChannel, Channel, type ChannelHandlers, framed, PeerNetwork } from './replica/peer-network.ts'
import { PeerPackets, type PeerPacketsOptions } from './replica/peer-packets.ts'
import type { NodeSpeed } from './replica/replica-map.ts'
import { Stragglers } from './replica/stragglers.ts'
import type { TopologyReplicaMap } from './replica/topology-replica-map.ts'
import { UnreadableMessages } from './replica/unreadable-messages.ts'

/** The options that the member passes on from its caller. */
export type PeerSettings = {
  /** The address at which other nodes reach this one. */
  readonly address: string
  /** The caller ticks it before each `tick`. */
  readonly pauses: PauseMonitor
  /** Agrees with the other members on the store time, which `clock.epochMs` returns. */
  readonly time: TimeAgreement
  /** Messages must have the formats of its active version. */
  readonly version: ClusterVersion
  readonly logger: Logger
  readonly network: Network
  readonly membership?: Partial<MembershipParameters>
  /** Returns whether a shard or the disk of this node hangs, or the disk is very slow. */
  readonly isStalled: () => boolean
  /** Returns how fast this node's thread and disk were since the previous call. */
  readonly measureSpeed: () => HostSpeed
}

export type ClusterPeersOptions = PeerSettings &
  Omit<PeerPacketsOptions, 'send' | 'stragglers' | 'recordLatency'> &
  Omit<RollbackCheckOptions, 'calls' | 'isUrgent' | 'send'> & {
    readonly congestion: Pick<Congestion, 'recordLatency'>
    /** Returns undefined while no topology is in use. */
    readonly replicaMap: () => TopologyReplicaMap | undefined
    /** Stores which partitions need a resync after the rollback check has found a loss of data. */
    readonly resyncList: Pick<ResyncList, 'tick'>
  }

const incarnationRowKey = 'incarnation'
export const incarnationCodec = new Codec(1, uint)

export class ClusterPeers {
  readonly network: PeerNetwork
  readonly membership: Membership
  readonly reachability: Reachability
  readonly slowNodes: SlowNodes
  readonly stragglers: Stragglers
  readonly calls: PeerCalls
  readonly packets: PeerPackets
  readonly clockSync: ClockSync
  readonly rollback: RollbackCheck
  readonly unreadable: UnreadableMessages
  /**
   * A random number that changes when this node may have lost data. Peers then no longer rely on
   * what it has reported before.
   */
  bootId: number
  readonly #options: ClusterPeersOptions
  readonly events: MemberEvents
  /** How long this thread had been paused in total, as of the latest tick. */
  #pausedMs: number
  /** Each member's latest ping. A pong does not name its ping, so only the last one that is due is timed. */
  readonly #pings = new Map<string, { readonly sentMs: number; pongsDue: number }>()

  /** @throws CATALOG_CORRUPT, DISK_FAILED */
  constructor(options: ClusterPeersOptions) {
    const { self, clock, pauses, random, catalog, time, replicaMap } = options
    const { isAlive } = this
    const nowMs = clock.monotonicMs()
    this.#options = options
    this.#pausedMs = pauses.pausedMs(nowMs)
    const network = new PeerNetwork({
      network: options.network,
      progress: () => this.rollback,
      announcedAddressOf: (other) => this.membership.addressOf(other),
    })
    this.network = network
    this.unreadable = new UnreadableMessages(clock)
    this.membership = new Membership({
      nodeId: self,
      address: options.address,
      incarnation: nextIncarnation(catalog),
      random,
      nowMs,
      parameters: options.membership ?? {},
      send: (address, bytes, priority) => network.sendTo(address, Channel.membership, bytes, priority),
      refuted: (incarnation) => storeIncarnation(catalog, incarnation),
      // Gossip forgets a node that is down unless it is wanted. Until this node has a topology, it
      // cannot tell who the members are, so it keeps all.
      isWanted: (other) => replicaMap() === undefined || network.members.has(other),
      expected: () => network.members,
    })
    this.reachability = new Reachability({
      self,
      membership: this.membership,
      pauses,
      ping: (to) => {
        const [sentMs, last] = [clock.monotonicMs(), this.#pings.get(to)]
        // After a break between pings, the pongs that are still due were lost.
        this.#pings.set(to, { sentMs, pongsDue: last && sentMs - last.sentMs < idleMs ? last.pongsDue + 1 : 1 })
        network.send(to, Channel.ping, noBytes)
      },
      isFar: this.#isFar,
    })
    this.slowNodes = new SlowNodes({
      ...options,
      peers: () => this.others.filter(isAlive),
      isJoining: (other) =>
        replicaMap()?.topology.members.some(({ nodeId, state }) => nodeId === other && state === 'joining') === true,
      nearPeers: () =>
        replicaMap() === undefined ? [] : this.others.filter((other) => isAlive(other) && !this.#isFar(other)),
      send: (to, message) => network.send(to, Channel.speed, speedCodec.encode(message)),
    })
    this.stragglers = new Stragglers({ isFar: this.#isFar, overdue: () => this.reachability.overdue })
    this.events = new MemberEvents({ self, reachability: this.reachability, logger: options.logger })
    this.calls = new PeerCalls({ clock, random, send: (to, bytes) => this.sendData(to, bytes, true) })
    this.packets = new PeerPackets({
      ...options,
      stragglers: this.stragglers,
      send: this.sendData,
      recordLatency: (latencyMs, atMs, node, kind) => {
        options.congestion.recordLatency(latencyMs, atMs, node, kind)
        this.#recordRoundTrip(node, latencyMs)
      },
    })
    this.clockSync = new ClockSync({ self, time, isAlive, send: (to, bytes) => network.send(to, Channel.clock, bytes) })
    this.bootId = random.u32()
    this.rollback = new RollbackCheck({
      ...options,
      calls: this.calls,
      isUrgent: (other) => network.members.has(self) && isAlive(other),
      send: (to, bytes) => {
        // Query the member's clock first, so that its time arrives before the rollback response
        // that lets this node serve.
        this.clockSync.admits(to)
        network.send(to, Channel.rollback, bytes)
      },
    })
  }

  readonly handlers: ChannelHandlers = {
    [Channel.membership]: (from, message, respond) => {
      this.reachability.heard(from.nodeId)
      const acknowledge = respond && ((ack: Uint8Array) => respond(framed(Channel.membership, ack)))
      return this.membership.receive(
        from.address,
        afterChannel(message),
        this.#options.clock.monotonicMs(),
        acknowledge,
      )
    },
    [Channel.clock]: (from, message) => this.clockSync.receive(this.network.remember(from), afterChannel(message)),
    [Channel.rollback]: (from, message) => this.rollback.receive(this.network.remember(from), afterChannel(message)),
    // The pong takes the same path as a response to a request, so `respond` is not used.
    [Channel.ping]: (from) => {
      this.reachability.heard(from.nodeId)
      this.network.send(this.network.remember(from), Channel.pong, noBytes)
      return true
    },
    [Channel.pong]: (from) => {
      this.reachability.responded(from.nodeId)
      const ping = this.#pings.get(from.nodeId)
      if (ping !== undefined && --ping.pongsDue === 0)
        this.#recordRoundTrip(from.nodeId, this.#options.clock.monotonicMs() - ping.sentMs)
      return true
    },
    [Channel.speed]: ({ nodeId }, bytes) => {
      const message = speedCodec.decode(afterChannel(bytes))
      if (message !== undefined && this.network.members.has(nodeId))
        this.slowNodes.receive(nodeId, message, this.#options.clock.monotonicMs())
      return message !== undefined
    },
  }

  /** The ids of the members, except this node. */
  get others(): string[] {
    return [...this.network.members.keys()].filter((nodeId) => nodeId !== this.#options.self)
  }

  /** Whether this node can reach a node now. */
  readonly isAlive = (nodeId: string): boolean => this.reachability.isAlive(nodeId)

  readonly speedOf = (nodeId: string): NodeSpeed => {
    const declared = this.slowNodes.stateOf(nodeId)
    if (declared !== undefined) return declared === 'stalled' ? declared : 'slow'
    return this.stragglers.has(nodeId) ? 'straggling' : 'normal'
  }

  readonly #isFar = (nodeId: string): boolean => {
    const replicaMap = this.#options.replicaMap()
    return replicaMap?.siteOf(nodeId) !== replicaMap?.siteOf(this.#options.self)
  }

  #recordRoundTrip(nodeId: string, durationMs: number): void {
    if (!this.#isFar(nodeId)) this.slowNodes.detector.recordRoundTrip(durationMs)
  }

  /** Sends a message on the data channel. Returns false if it cannot be sent now. */
  readonly sendData = (to: string, bytes: Uint8Array, expectsResponse = false): boolean => {
    if (expectsResponse) this.reachability.requested(to)
    // These calls query a member that has not responded to the rollback check or the clock check
    // yet. Until it has, this node would drop the member's response to this message.
    this.rollback.admits(to)
    this.clockSync.admits(to)
    return this.network.send(to, Channel.data, bytes)
  }

  /** Call this when the connection to an address was lost. Messages may not have arrived. */
  lost(address: string): void {
    const nodeId = this.network.memberAt(address)
    if (nodeId === undefined) return
    this.reachability.lost(nodeId)
    this.calls.lost(nodeId)
    this.packets.lost(nodeId)
  }

  adopt({ members }: Topology): void {
    this.network.adopt(members)
    this.reachability.adopt([...this.network.members.keys()])
    this.events.adopt(members)
    this.stragglers.retain((nodeId) => this.network.members.has(nodeId))
    this.#pings.clear()
    this.clockSync.adopt([...this.network.members.keys()])
    this.rollback.adopt(this.others)
  }

  /** Needs no topology. The member ticks `calls` and `packets`, after the parts that use them. */
  tick(nowMs: number): void {
    const pausedMs = this.#options.pauses.pausedMs(nowMs) - this.#pausedMs
    this.#pausedMs += pausedMs
    this.membership.tick(nowMs, pausedMs)
    this.reachability.tick()
    this.slowNodes.tick(nowMs)
    this.stragglers.tick(nowMs)
    this.events.tick(nowMs, pausedMs)
    this.clockSync.tick()
    this.#options.resyncList.tick()
    this.rollback.tick()
  }
}

/**
 * Returns an incarnation number for gossip, above that of any earlier start. A higher number
 * overrides what gossip has said about this node, such as that it is dead. If storing it fails, the
 * next process learns the last number from the other members and picks a higher one.
 */
function nextIncarnation(catalog: Catalog): number {
  const stored = incarnationCodec.decodeRow(incarnationRowKey, catalog.get(incarnationRowKey))
  const incarnation = (stored ?? 0) + 1
  storeIncarnation(catalog, incarnation)
  return incarnation
}

function storeIncarnation(catalog: Catalog, incarnation: number): void {
  catalog.commit([{ op: 'put', key: incarnationRowKey, value: incarnationCodec.encode(incarnation) }], () => {})
}
