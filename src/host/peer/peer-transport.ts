/**
 * Exchanges messages with other nodes. Implements `Network` over TCP (frame.ts, handshake.ts) and
 * UDP (datagram.ts), both on one port.
 *
 * Each node dials the nodes that it sends to, and a connection carries messages in one direction.
 * Bulk data and membership messages use separate connections. Membership messages are datagrams
 * over UDP. They use the light connection if they are too long, or if datagrams do not get through.
 * All queues are bounded (config.ts). Data from a peer is checked before it is used, and the first
 * error closes the connection.
 *
 * With certificates (peer-certificates.ts), all messages use TLS, including those that would
 * otherwise be datagrams. Only nodes of the cluster are admitted. Without certificates, nothing is
 * encrypted or authenticated. Such a node listens on addresses other than loopback only if its
 * operator allows it.
 */
import type { Socket } from 'node:net'
import { SunwiseError } from '../../base/errors.ts'
import { plantedBug } from '../../base/planted-bug.ts'
import { type CertificateFiles, Limits } from '../../config.ts'
import type { Clock, Network, Random } from '../../env.ts'
import type { Peer, Respond } from '../../replication/replica/peer-network.ts'
import { isLoopback } from '../../server/http/address.ts'
import { datagramHeadBytes } from './datagram.ts'
import { DatagramPort } from './datagram-port.ts'
import { protocolVersions } from './frame.ts'
import type { HandshakeRefusal, Hello, Lane, Versions } from './handshake.ts'
import { InboundConnection } from './inbound-connection.ts'
import { MemoryBudget } from './memory-budget.ts'
import { NameLookup } from './name-lookup.ts'
import { formatPeerAddress, parsePeerAddress } from './peer-address.ts'
import { PeerCertificates } from './peer-certificates.ts'
import type { PeerContext } from './peer-context.ts'
import { PeerCounters } from './peer-counters.ts'
import { PeerLink } from './peer-link.ts'
import { PeerSockets } from './peer-sockets.ts'
import { PeerWarnings } from './peer-warnings.ts'

export type PeerTransportOptions = {
  /** Sixteen lower-case hexadecimal digits. */
  readonly nodeId: string
  /** Same format as `nodeId`. Undefined until the node has joined a cluster. */
  readonly clusterId?: string | undefined
  /** 16-byte key that authenticates datagrams. Undefined: they are not authenticated. */
  readonly clusterKey?: Uint8Array | undefined
  readonly host: string
  /** 0 takes any free port. */
  readonly port: number
  /** `host:port` where other nodes reach this one, if it differs from the listening address. */
  readonly advertised?: string | undefined
  readonly certificates?: CertificateFiles | undefined
  /** Allows addresses other than loopback without certificates. */
  readonly insecure: boolean
  /** Supported protocol versions. Default: those of this program. */
  readonly versions?: Versions
  /** False: sends no datagrams and uses only TCP. With certificates, UDP is never used. */
  readonly udp?: boolean
  readonly clock: Clock
  readonly random: Random
  /**
   * Called with each message and the maximum milliseconds that it was in transit (peer-context.ts).
   * The bytes do not change, but may be part of a larger buffer. Copy them if you retain them.
   */
  readonly receive: (from: Peer, message: Uint8Array, ageMs: number, answer: Respond | undefined) => void
  /**
   * Called with each accepted message that never left this process, because the other node was
   * unreachable.
   */
  readonly returned?: (address: string, message: Uint8Array) => void
  /**
   * Called when a connection was lost (peer-context.ts). Messages sent to the address may not have
   * arrived.
   */
  readonly lost?: (address: string, hasEnded: boolean) => void
  /** Called after each attempt to reach an address where a node of another cluster answers. */
  readonly foundOtherCluster?: (address: string) => void
  /**
   * Called with the reason why this node does not talk to a peer. The same text is repeated at most
   * once a minute.
   */
  readonly warn?: (text: string) => void
}

/** State of the connections to one address. */
export type PeerStatus = {
  readonly address: string
  readonly nodeId: string | undefined
  readonly isConnected: boolean
  /** Protocol version. Undefined while not connected. */
  readonly version: number | undefined
  readonly queueBytes: number
  readonly roundTripMs: number | undefined
}

type Links = { readonly bulk: PeerLink; light: PeerLink | undefined }

const tickMs = 100
/**
 * Time before the expiry of the certificate at which warnings start, and the interval between them.
 */
const certificateWarnMs = 7 * 86_400_000
const certificateWarnRestMs = 3_600_000
const bindTriesMax = 10

export class PeerTransport implements Network {
  readonly counters = new PeerCounters()
  readonly #options: PeerTransportOptions
  readonly #context: PeerContext
  readonly #links = new Map<string, Links>()
  /**
   * Incoming connections: unidentified ones, oldest first, and identified ones by node and lane.
   */
  readonly #unidentified = new Set<InboundConnection>()
  readonly #inbound = new Map<string, InboundConnection>()
  /** Incoming connections that are ending, whose peers have already opened new ones. */
  readonly #leaving = new Set<InboundConnection>()
  readonly #sockets: PeerSockets
  readonly #certificates: PeerCertificates | undefined
  readonly #warnings: PeerWarnings
  #datagrams: DatagramPort | undefined
  #timer: NodeJS.Timeout | undefined
  #clusterId: string | undefined
  #address = ''
  #port = 0
  #isClosing = false
  #nextCertificatesMs = 0

  private constructor(options: PeerTransportOptions, certificates: PeerCertificates | undefined) {
    this.#options = options
    this.#clusterId = options.clusterId
    this.#certificates = certificates
    const { clock, random, receive, nodeId, versions = protocolVersions } = options
    const names = new NameLookup(random, (name, why) =>
      this.#warnings.say(`Cannot look up the name "${name}" of a node (${why}); trying again`),
    )
    this.#warnings = new PeerWarnings(clock, options.warn)
    this.#sockets = new PeerSockets({
      certificates,
      lookup: names.lookup,
      accepted: (socket) => this.#accept(socket),
      unproven: (direction, where, why) => {
        this.counters.count(direction, 'tls')
        this.#warnings.warn(where, 'tls', why)
      },
    })
    this.#context = {
      nodeId,
      versions,
      address: () => this.#address,
      clusterId: () => this.#clusterId,
      nowMs: () => clock.monotonicMs(),
      random,
      names,
      counters: this.counters,
      sendRoom: new MemoryBudget(Limits.peerQueueBytesAllMax),
      receiveRoom: new MemoryBudget(Limits.peerReceiveBytesAllMax),
      dial: (address, ready) => this.#sockets.dial(address, ready),
      isProven: (socket, id) => this.#sockets.isProven(socket, id),
      receive: (from, message, ageMs, answer) => {
        if (this.#isClosing) return
        const links = this.#links.get(from.address)
        links?.bulk.heard()
        links?.light?.heard()
        receive(from, message, ageMs, answer)
      },
      returned: (address, message) => {
        if (!this.#isClosing) options.returned?.(address, message)
      },
      lost: (address, hasEnded) => {
        if (!this.#isClosing) options.lost?.(address, hasEnded)
      },
      foundOtherCluster: (address) => options.foundOtherCluster?.(address),
      warn: (where, problem, more) => this.#warnings.warn(where, problem, more),
    }
  }

  /** Rejects with ADDRESS_REFUSED, ADDRESS_IN_USE or BAD_CONFIG. */
  static async listen(options: PeerTransportOptions): Promise<PeerTransport> {
    const { host, advertised, certificates: files } = options
    if (!options.insecure && files === undefined && !isLoopback(host)) {
      const message = `Cannot listen on ${host} without certificates: anybody in the network could act as a node. Set certificates, or "insecure" if you trust the network`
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
    const certificates = files === undefined ? undefined : await PeerCertificates.read(files, options.nodeId)
    const transport = new PeerTransport(options, certificates)
    await transport.#open()
    if ((await certificates?.isKeyOpen()) === true)
      options.warn?.(`Every user of this machine can read the key of this node, "${files!.key}"`)
    return transport
  }

  /** Address where other nodes reach this one, `host:port`. */
  get address(): string {
    return this.#address
  }

  get port(): number {
    return this.#port
  }

  /** Maximum length of a message sent as a datagram. Longer ones use the light connection. */
  get datagramBytesMax(): number {
    return Limits.peerDatagramBytesMax - datagramHeadBytes - this.#address.length
  }

  /**
   * Queues a copy of a message for an address. Returns false if it was not accepted: the queue is
   * full, the message is too long, or the address was unreachable a moment ago.
   */
  send(address: string, bytes: Uint8Array, kind: 'stream' | 'datagram'): boolean {
    if (this.#isClosing) return false
    if (kind === 'stream') return this.#linksOf(address)?.bulk.send(bytes) ?? false
    const datagrams = this.#datagrams
    const isSent = datagrams?.send(address, bytes) ?? false
    if (isSent && !datagrams!.missesEchoes(address)) return true
    return this.#light(address, bytes) || isSent
  }

  /** Sets the node's cluster. Closes connections with nodes of other clusters. */
  setCluster(clusterId: string, clusterKey: Uint8Array | undefined): void {
    this.#clusterId = clusterId
    this.#datagrams?.setKey(clusterKey)
    const isOther = (id: string | undefined): boolean => id !== undefined && id !== clusterId
    for (const connection of [...this.#inbound.values(), ...this.#leaving])
      if (isOther(connection.peer?.clusterId)) connection.close('cluster')
    for (const { bulk, light } of this.#links.values()) {
      for (const link of [bulk, light]) if (link?.isUp === true && isOther(link.peerClusterId)) link.close()
    }
  }

  /** Returns the state of all addresses that this node sends to. */
  peers(): PeerStatus[] {
    return [...this.#links.values()].map(({ bulk, light }) => ({
      address: bulk.address,
      nodeId: bulk.peerNodeId ?? light?.peerNodeId,
      isConnected: bulk.isUp,
      version: this.protocolWith(bulk.address),
      queueBytes: bulk.queueBytes + (light?.queueBytes ?? 0),
      roundTripMs: bulk.roundTripMs ?? light?.roundTripMs,
    }))
  }

  /**
   * Returns the protocol version used with the node at an address. Undefined while not connected.
   */
  protocolWith(address: string): number | undefined {
    const links = this.#links.get(address)
    return links?.bulk.version ?? links?.light?.version
  }

  /**
   * Returns whether another process with this node's id answers at an address. One of the two then
   * runs on a copy of the other's directory.
   */
  hasDuplicateAt(address: string): Promise<boolean> {
    return new Promise((resolve) => {
      const links = this.#isClosing ? undefined : this.#linksOf(address)
      if (links === undefined) resolve(false)
      else links.bulk.findDuplicateNode(resolve)
    })
  }

  /** Checks timeouts of connections and renews certificates. Called by a timer. */
  tick(): void {
    const nowMs = this.#context.nowMs()
    for (const { bulk, light } of this.#links.values()) {
      bulk.tick(nowMs)
      light?.tick(nowMs)
    }
    for (const connection of this.#allInbound()) connection.tick(nowMs)
    if (this.#certificates === undefined || nowMs < this.#nextCertificatesMs) return
    this.#nextCertificatesMs = nowMs + Limits.peerCertificatesMs
    this.#renew(this.#certificates)
  }

  /**
   * Accepts no more messages, sends the queued ones for at most `graceMs`, and closes all
   * connections.
   */
  async close(graceMs = 1_000): Promise<void> {
    if (this.#isClosing) return
    this.#isClosing = true
    const links = [...this.#links.values()].flatMap(({ bulk, light }) => (light === undefined ? [bulk] : [bulk, light]))
    await within(graceMs, Promise.all(links.map((link) => new Promise<void>((resolve) => link.drained(resolve)))))
    for (const link of links) link.end()
    const closed = this.#sockets.closed()
    for (const connection of this.#allInbound()) connection.close()
    await within(Math.min(graceMs, 200), closed)
    for (const link of links) link.close()
    clearInterval(this.#timer)
    this.#sockets.destroyAll()
    await Promise.all([this.#datagrams?.close(), this.#sockets.stopListening()])
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.close()
  }

  /**
   * Opens TCP and UDP on the same port. If the system chooses the port, it may be free for TCP and
   * taken for UDP, so this retries.
   */
  async #open(): Promise<void> {
    const { host, port, advertised, udp = true, clusterKey } = this.#options
    for (let tries = 1; ; tries++) {
      this.#port = await this.#sockets.listen(host, port)
      this.#address = advertised ?? formatPeerAddress({ host, port: this.#port })
      if (!udp || this.#certificates !== undefined) break
      try {
        this.#datagrams = await DatagramPort.open(this.#context, host, this.#port)
        this.#datagrams.setKey(clusterKey)
        break
      } catch (error) {
        await this.#sockets.stopListening()
        if (port !== 0 || tries === bindTriesMax) throw error
      }
    }
    // Run after pending input. After a pause of this process, answers may be waiting, and their
    // peers are not dead.
    this.#timer = setInterval(() => setImmediate(() => this.tick()), tickMs)
  }

  /**
   * Reads the certificate files again. If they have changed, uses them and replaces all
   * connections.
   */
  async #renew(certificates: PeerCertificates): Promise<void> {
    try {
      if (await certificates.renew()) {
        this.counters.renewals++
        this.#sockets.renew()
        for (const { bulk, light } of this.#links.values()) {
          bulk.renew()
          light?.renew()
        }
        for (const connection of this.#inbound.values()) connection.renew()
      }
    } catch (error) {
      this.#warnings.say(`${error instanceof Error ? error.message : error}; the previous certificates stay in use`)
    }
    const { endsMs } = certificates
    if (endsMs - this.#options.clock.epochMs() < certificateWarnMs)
      this.#warnings.say(
        `The certificate of this node expires at ${new Date(endsMs).toISOString()}`,
        certificateWarnRestMs,
      )
  }

  #allInbound(): readonly InboundConnection[] {
    return [...this.#unidentified, ...this.#inbound.values(), ...this.#leaving]
  }

  #accept(socket: Socket): void {
    if (this.#isClosing) return void socket.destroy()
    const connection = new InboundConnection(this.#context, socket, (which, hello) => this.#admit(which, hello))
    const [oldest] = this.#unidentified
    if (
      oldest !== undefined &&
      (this.#unidentified.size >= Limits.peerUnidentifiedMax || this.#sockets.isTooMany(socket))
    ) {
      this.#unidentified.delete(oldest)
      oldest.close('unidentified')
    }
    this.#unidentified.add(connection)
    socket.once('close', () => {
      this.#unidentified.delete(connection)
      this.#leaving.delete(connection)
      const { peer } = connection
      if (peer !== undefined && this.#inbound.get(keyOf(peer)) === connection) this.#inbound.delete(keyOf(peer))
    })
  }

  /**
   * Decides whether to admit a peer that has identified itself. A peer that connects again has lost
   * its previous connection, even if this side has not noticed.
   */
  #admit(connection: InboundConnection, hello: Hello): HandshakeRefusal | undefined {
    if (this.#isClosing) return 'closing'
    const key = keyOf(hello)
    const before = this.#inbound.get(key)
    if (before === undefined && this.#inbound.size >= Limits.peerConnectionsMax) return 'full'
    this.#unidentified.delete(connection)
    this.#inbound.set(key, connection)
    if (before?.isLeft === true && this.#leaving.size < Limits.peerConnectionsMax) {
      this.#leaving.add(before)
      connection.follow(before)
    } else before?.close('replaced')
    // If another node had this address before, messages for the new node must not go to the old
    // one.
    const links = this.#links.get(hello.address)
    for (const link of [links?.bulk, links?.light]) {
      if (link?.isUp === true && link.peerNodeId !== hello.nodeId) link.renew()
    }
    return undefined
  }

  #light(address: string, bytes: Uint8Array): boolean {
    const links = this.#linksOf(address)
    if (links === undefined) return false
    links.light ??= new PeerLink(this.#context, address, 'light')
    BUG: if (plantedBug === 'queues gossip behind bulk data') return links.bulk.send(bytes)
    return links.light.send(bytes)
  }

  #linksOf(address: string): Links | undefined {
    const found = this.#links.get(address)
    if (found !== undefined) return found
    if (parsePeerAddress(address) === undefined || (this.#links.size >= Limits.peerAddressesMax && !this.#evictLink()))
      return undefined
    const links: Links = { bulk: new PeerLink(this.#context, address, 'bulk'), light: undefined }
    this.#links.set(address, links)
    return links
  }

  /**
   * Forgets the least recently used address without queued messages. Returns false if there is
   * none.
   */
  #evictLink(): boolean {
    const usedMs = ({ bulk, light }: Links): number => Math.max(bulk.usedMs, light?.usedMs ?? 0)
    const isIdle = ({ bulk, light }: Links): boolean => bulk.queueBytes + (light?.queueBytes ?? 0) === 0
    let oldest: Links | undefined
    for (const links of this.#links.values()) {
      if (isIdle(links) && (oldest === undefined || usedMs(links) < usedMs(oldest))) oldest = links
    }
    if (oldest === undefined) return false
    oldest.bulk.close()
    oldest.light?.close()
    return this.#links.delete(oldest.bulk.address)
  }
}

function keyOf({ nodeId, lane }: { readonly nodeId: string; readonly lane: Lane }): string {
  return `${nodeId} ${lane}`
}

/** Waits for `work`, but at most `limitMs`. */
async function within(limitMs: number, work: Promise<unknown>): Promise<void> {
  let timer: NodeJS.Timeout | undefined
  await Promise.race([
    work,
    new Promise((resolve) => {
      timer = setTimeout(resolve, limitMs)
    }),
  ])
  clearTimeout(timer)
}
