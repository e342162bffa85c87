/**
 * Exchanges messages with other nodes. Implements `Network` over TCP, on one port (frame.ts,
 * handshake.ts).
 *
 * Each node dials the nodes that it sends to. A connection carries messages in one direction, and
 * short responses in the other. The two priorities, bulk and probe, have separate connections and
 * limits. All queues are bounded (config.ts). Data from a peer is checked before it is used, and
 * the first error closes the connection.
 *
 * With certificates (peer-certificates.ts), all connections use TLS, and only nodes of the cluster
 * are admitted. Without certificates, nothing is encrypted or authenticated. Such a node listens on
 * addresses other than loopback only if its operator allows it.
 */

import type { Socket } from 'node:net'
import { SunwiseError } from '../../base/errors.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import { supportedVersions, type VersionRange } from '../../cluster/cluster-version.ts'
import type { Peer, Respond } from '../../cluster/replica/peer-network.ts'
import { type CertificateFiles, ConnectionLimits, PeerLimits } from '../../config.ts'
import type { Clock, Logger, Network, Priority, Random } from '../../env.ts'
import { isLoopback } from '../../os/address.ts'
import { within } from '../../os/real-time.ts'
import type { ReloadingCertificate } from '../../os/reloading-certificate.ts'
import { onIdleTicks } from '../../os/ticker.ts'
import { DnsResolver } from './dns-resolver.ts'
import type { HandshakeRefusal, Hello } from './handshake.ts'
import { InboundConnection } from './inbound-connection.ts'
import { OutboundConnection } from './outbound-connection.ts'
import { formatAddress, parsePeerAddress } from './peer-address.ts'
import { readPeerCertificates } from './peer-certificates.ts'
import type { PeerContext } from './peer-context.ts'
import { PeerCounters, type PeerTraffic } from './peer-counters.ts'
import { PeerSockets } from './peer-sockets.ts'
import { PeerWarnings, type PeerWarningsOptions } from './peer-warnings.ts'

/** Bytes that can wait for all peers together. */
const queueBytesAllMax = 256 * 1024 * 1024
/**
 * Memory for partly received frames and messages of all peers. A connection is closed if it would
 * exceed this, or would hold more than it leaves for the others.
 */
const receiveBytesAllMax = 256 * 1024 * 1024
/** Incoming bulk connections after the handshake: one per node. Further ones are refused. */
const connectionsMax = 2048
/**
 * Outgoing and incoming probe connections. At a limit, the least recently used one is closed. A
 * new one is never refused, because that would look like a dead node.
 */
export const peerProbeConnectionsOutMax = 64
export const peerProbeConnectionsInMax = 256

export type PeerTransportOptions = Partial<
  Pick<PeerContext, 'returned' | 'lost' | 'foundOtherCluster' | 'givesWayTo' | 'foundOtherVersion'>
> &
  Pick<PeerWarningsOptions, 'nameAt'> & {
    /** Sixteen lower-case hexadecimal digits. */
    readonly nodeId: string
    /** Same format as `nodeId`. Undefined until the node has joined a cluster. */
    readonly clusterId?: string | undefined
    readonly host: string
    /** 0 takes any free port. */
    readonly port: number
    /** `host:port` where other nodes reach this one, if it differs from the listening address. */
    readonly advertised?: string | undefined
    readonly certificates?: CertificateFiles | undefined
    /** Allows addresses other than loopback without certificates. */
    readonly insecure: boolean
    /** The cluster versions that this node can use. Default: all that this build supports. */
    readonly versions?: VersionRange
    readonly clock: Clock
    readonly random: Random
    /** Called with each message (peer-context.ts). The bytes are valid only during the call. */
    readonly receive: (from: Peer, message: Uint8Array, respond: Respond | undefined) => void
    /** Receives the reason why this node does not talk to a peer. The same text is repeated at most once a minute. */
    readonly logger: Logger
  }

const linksMax = { bulk: PeerLimits.addressesMax, probe: peerProbeConnectionsOutMax } as const
const inboundMax = { bulk: connectionsMax, probe: peerProbeConnectionsInMax } as const

export class PeerTransport implements Network {
  readonly counters = new PeerCounters()
  readonly #options: PeerTransportOptions
  readonly #context: PeerContext
  /** Outgoing connections by address. */
  readonly #links = { bulk: new Map<string, OutboundConnection>(), probe: new Map<string, OutboundConnection>() }
  /** Incoming connections: unidentified ones, oldest first, and identified ones by priority and node. */
  readonly #unidentified = new Set<InboundConnection>()
  readonly #inbound = { bulk: new Map<string, InboundConnection>(), probe: new Map<string, InboundConnection>() }
  /** Incoming connections that are ending, whose peers have already opened new ones. */
  readonly #leaving = new Set<InboundConnection>()
  readonly #sockets: PeerSockets
  readonly #warnings: PeerWarnings
  readonly #certificates: ReloadingCertificate | undefined
  #stopTicks: (() => void) | undefined
  #clusterId: string | undefined
  #versions: VersionRange
  /** Address where other nodes reach this one, `host:port`. */
  address = ''
  port = 0
  #isClosing = false
  #nextCertificatesMs = 0

  private constructor(options: PeerTransportOptions, certificates: ReloadingCertificate | undefined) {
    this.#options = options
    this.#clusterId = options.clusterId
    this.#certificates = certificates
    this.#versions = options.versions ?? supportedVersions
    const { clock, random, receive, nodeId, logger } = options
    const names = new DnsResolver(random, {
      failed: (name, why) => logger.emit('peer.unresolved', { host: name, reason: why }),
      moved: (name) => {
        for (const [address, link] of this.#links.probe) if (parsePeerAddress(address)?.host === name) link.renew()
      },
    })
    this.#warnings = new PeerWarnings(options)
    const warn: PeerContext['warn'] = (address, problem, more) => this.#warnings.warn(address, problem, more)
    this.#sockets = new PeerSockets({
      certificates,
      accepted: (socket) => this.#accept(socket),
      unproven: (direction, where, why) => {
        // A slow peer may well have a good certificate.
        const problem = why === 'ERR_TLS_HANDSHAKE_TIMEOUT' ? 'handshakeTimeout' : 'tls'
        this.counters.count(direction, problem)
        warn(where, problem, why)
      },
    })
    this.#context = {
      nodeId,
      versions: () => this.#versions,
      address: () => this.address,
      clusterId: () => this.#clusterId,
      nowMs: () => clock.monotonicMs(),
      random,
      counters: this.counters,
      sendBudget: new ByteBudget(queueBytesAllMax),
      receiveBudget: new ByteBudget(receiveBytesAllMax),
      dial: (address, priority, ready) =>
        this.#sockets.dial(address, priority === 'probe' ? names.lookupCached : names.lookup, ready),
      isProven: (socket, id) => this.#sockets.isProven(socket, id),
      receive: (from, message, respond) => {
        if (this.#isClosing) return
        this.#links.bulk.get(from.address)?.heard()
        this.#links.probe.get(from.address)?.heard()
        receive(from, message, respond)
      },
      returned: (address, message) => {
        if (!this.#isClosing) options.returned?.(address, message)
      },
      lost: (address) => {
        if (!this.#isClosing) options.lost?.(address)
      },
      foundOtherCluster: (address, priority) => options.foundOtherCluster?.(address, priority),
      givesWayTo: (member) => options.givesWayTo?.(member) ?? false,
      foundOtherVersion: (address, versions) => options.foundOtherVersion?.(address, versions),
      warn,
    }
  }

  /** Rejects with ADDRESS_REFUSED, ADDRESS_IN_USE or BAD_CONFIG. */
  static async listen(options: PeerTransportOptions): Promise<PeerTransport> {
    const { host, advertised, certificates: files, nodeId, clock, logger } = options
    if (!options.insecure && files === undefined && !isLoopback(host)) {
      const message = `Anybody who reaches ${host} could act as a node: give --peer-cert, --peer-key and --peer-ca from "sunwise cert", or --insecure in a lab`
      throw new SunwiseError('ADDRESS_REFUSED', message)
    }
    const isId = (id: string): boolean => /^[0-9a-f]{16}$/.test(id) && !/^0+$/.test(id)
    if (!isId(options.nodeId) || (options.clusterId !== undefined && !isId(options.clusterId)))
      throw new SunwiseError('BAD_CONFIG', 'Node and cluster ids must be sixteen lower-case hexadecimal digits')
    if (advertised !== undefined && parsePeerAddress(advertised) === undefined)
      throw new SunwiseError('BAD_CONFIG', `"${advertised}" is not a valid node address; give host:port`)
    if (advertised === undefined && /^(0\.0\.0\.0|\[?::\]?)$/.test(host))
      throw new SunwiseError(
        'BAD_CONFIG',
        `Other nodes cannot connect to ${host}: set --advertise to an address that they can reach`,
      )
    const certificates = files && (await readPeerCertificates(files, nodeId, { clock, logger }))
    const transport = new PeerTransport(options, certificates)
    await transport.#open()
    return transport
  }

  /**
   * Queues a copy of a message for an address. Returns false if it was not accepted: the queue is
   * full, the message is too long, or the address was unreachable a moment ago.
   */
  send(address: string, bytes: Uint8Array, priority: Priority): boolean {
    return this.#linkTo(address, priority)?.send(bytes) ?? false
  }

  /** Opens the probe connection to an address, without a message. */
  probe(address: string): void {
    this.#linkTo(address, 'probe')?.probe()
  }

  /** Returns the bytes that wait on the bulk connection to an address. */
  queueBytesOf(address: string): number {
    return this.#links.bulk.get(address)?.queueBytes ?? 0
  }

  /** Sets the node's cluster. Closes connections with nodes of other clusters. */
  setCluster(clusterId: string): void {
    this.#clusterId = clusterId
    const isOther = (id: string | undefined): boolean => id !== undefined && id !== clusterId
    for (const connection of this.#allInbound()) if (isOther(connection.peer?.clusterId)) connection.close('cluster')
    for (const link of this.#allLinks()) if (link.isUp && isOther(link.peerClusterId)) link.close()
  }

  /** Sets the cluster versions that this node can use. Closes connections with nodes that support none of them. */
  setVersions(versions: VersionRange): void {
    this.#versions = versions
    const isTooOld = (newest: number | undefined): boolean => newest !== undefined && newest < versions.oldest
    for (const connection of this.#allInbound())
      if (isTooOld(connection.peer?.versions.newest)) connection.close('clusterVersion')
    for (const link of this.#allLinks()) if (isTooOld(link.version)) link.close()
  }

  /** Returns the state of all addresses that this node sends bulk messages to. */
  peers(): readonly OutboundConnection[] {
    return [...this.#links.bulk.values()]
  }

  /** Returns a text for each peer with which a handshake was refused recently. */
  refusals(): readonly string[] {
    return this.#warnings.refusals()
  }

  /** Returns counters of the traffic with other nodes. */
  traffic(): PeerTraffic {
    const peers = this.peers()
    const connected = peers.filter(({ isUp }) => isUp).length
    const queueBytes = peers.reduce((sum, peer) => sum + peer.queueBytes, 0)
    return { connected, queueBytes, counters: this.counters, certificateExpiryMs: this.#certificates?.expiry.getTime() }
  }

  /**
   * Returns the newest cluster version that this node and the one at an address both support.
   * Undefined while not connected.
   */
  versionWith(address: string): number | undefined {
    return this.#links.bulk.get(address)?.version ?? this.#links.probe.get(address)?.version
  }

  /**
   * Returns whether another process with this node's id responds at an address. One of the two then
   * runs on a copy of the other's directory.
   */
  hasDuplicateAt(address: string): Promise<boolean> {
    return new Promise((resolve) => {
      const link = this.#linkTo(address, 'bulk')
      if (link === undefined) resolve(false)
      else link.findDuplicateNode(resolve)
    })
  }

  /** Checks timeouts of connections and renews certificates. Called by a timer. */
  tick(): void {
    const nowMs = this.#context.nowMs()
    for (const link of this.#allLinks()) link.tick(nowMs)
    for (const connection of this.#allInbound()) connection.tick(nowMs)
    if (this.#certificates === undefined || nowMs < this.#nextCertificatesMs) return
    this.#nextCertificatesMs = nowMs + ConnectionLimits.certificateReloadMs
    this.#renew(this.#certificates)
  }

  /** Accepts no more messages, sends the queued ones for at most `graceMs`, and closes all connections. */
  async close(graceMs = 1_000): Promise<void> {
    if (this.#isClosing) return
    this.#isClosing = true
    const links = this.#allLinks()
    await within(graceMs, Promise.all(links.map((link) => new Promise<void>((resolve) => link.drained(resolve)))))
    for (const link of links) link.end()
    const closed = this.#sockets.closed()
    for (const connection of this.#allInbound()) connection.close()
    await within(Math.min(graceMs, 200), closed)
    for (const link of links) link.close()
    this.#stopTicks?.()
    this.#sockets.destroyAll()
    await this.#sockets.stopListening()
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  async #open(): Promise<void> {
    const { host, port, advertised } = this.#options
    this.port = await this.#sockets.listen(host, port)
    this.address = advertised ?? formatAddress({ host, port: this.port })
    // Run after pending input. After a pause of this process, responses may be waiting, and their
    // peers are not dead.
    this.#stopTicks = onIdleTicks(() => setImmediate(() => this.tick()))
  }

  /** Reads the certificate files again. If they have changed, uses them and replaces all connections. */
  async #renew(certificates: ReloadingCertificate): Promise<void> {
    if (!(await certificates.reload())) return
    this.counters.renewals++
    this.#sockets.renew()
    for (const link of this.#allLinks()) link.renew()
    for (const connection of this.#admittedInbound()) connection.renew()
  }

  #allLinks(): readonly OutboundConnection[] {
    return [...this.#links.bulk.values(), ...this.#links.probe.values()]
  }

  #admittedInbound(): readonly InboundConnection[] {
    return [...this.#inbound.bulk.values(), ...this.#inbound.probe.values()]
  }

  #allInbound(): readonly InboundConnection[] {
    return [...this.#unidentified, ...this.#admittedInbound(), ...this.#leaving]
  }

  #accept(socket: Socket): void {
    if (this.#isClosing) return void socket.destroy()
    const connection = new InboundConnection(this.#context, socket, (which, hello) => this.#admit(which, hello))
    const [oldest] = this.#unidentified
    if (
      oldest !== undefined &&
      (this.#unidentified.size >= PeerLimits.unidentifiedMax || this.#sockets.isTooMany(socket))
    ) {
      this.#unidentified.delete(oldest)
      oldest.close('unidentified')
    }
    this.#unidentified.add(connection)
    socket.once('close', () => {
      this.#unidentified.delete(connection)
      this.#leaving.delete(connection)
      const { peer } = connection
      if (peer !== undefined && this.#inbound[peer.priority].get(peer.nodeId) === connection)
        this.#inbound[peer.priority].delete(peer.nodeId)
    })
  }

  /**
   * Decides whether to admit a peer that has identified itself. A peer that connects again has lost
   * its previous connection, even if this side has not noticed.
   */
  #admit(connection: InboundConnection, hello: Hello): HandshakeRefusal | undefined {
    if (this.#isClosing) return 'closing'
    const inbound = this.#inbound[hello.priority]
    const before = inbound.get(hello.nodeId)
    if (before === undefined && inbound.size >= inboundMax[hello.priority]) {
      if (hello.priority === 'bulk') return 'full'
      const [nodeId, oldest] = [...inbound].reduce((a, b) => (b[1].heardMs < a[1].heardMs ? b : a))
      inbound.delete(nodeId)
      oldest.close()
    }
    this.#unidentified.delete(connection)
    inbound.set(hello.nodeId, connection)
    this.#warnings.admitted(hello.address)
    if (before?.isLeft === true && this.#leaving.size < connectionsMax) {
      this.#leaving.add(before)
      connection.follow(before)
    } else before?.close('replaced')
    // If another node had this address before, messages for the new node must not go to the old
    // one.
    for (const link of [this.#links.bulk.get(hello.address), this.#links.probe.get(hello.address)]) {
      if (link?.isUp === true && link.peerNodeId !== hello.nodeId) link.renew()
    }
    return undefined
  }

  #linkTo(address: string, priority: Priority): OutboundConnection | undefined {
    if (this.#isClosing) return undefined
    const links = this.#links[priority]
    const found = links.get(address)
    if (found !== undefined) return found
    if (parsePeerAddress(address) === undefined || (links.size >= linksMax[priority] && !this.#evictLink(priority)))
      return undefined
    const link = new OutboundConnection(this.#context, address, priority)
    links.set(address, link)
    return link
  }

  /**
   * Closes and forgets the least recently used link, but no bulk link with queued messages. Returns
   * false if there is none.
   */
  #evictLink(priority: Priority): boolean {
    let oldest: OutboundConnection | undefined
    for (const link of this.#links[priority].values()) {
      if (priority === 'bulk' && link.queueBytes > 0) continue
      if (oldest === undefined || link.usedMs < oldest.usedMs) oldest = link
    }
    if (oldest === undefined) return false
    this.#links[priority].delete(oldest.address)
    oldest.close()
    return true
  }
}
