/**
 * Opens the sockets between nodes: accepts connections on one port and dials others. With
 * certificates, all use TLS 1.3. Both sides then prove that they are nodes of the cluster before
 * they exchange anything else. Without certificates, connections are neither encrypted nor
 * authenticated.
 */
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type LookupFunction, type Server, Socket } from 'node:net'
import {
  connect as connectSecurely,
  createServer as createSecureServer,
  Server as SecureServer,
  TLSSocket,
} from 'node:tls'
import { PeerLimits } from '../../config.ts'
import { bindErrorOf } from '../../os/address.ts'
import type { ReloadingCertificate } from '../../os/reloading-certificate.ts'
import { DescriptorGuard } from '../../os/resource-limits.ts'
import { type Address, formatAddress } from './peer-address.ts'
import { hasExpiredAnchor, whyNotForNode } from './peer-certificates.ts'

export type PeerSocketsOptions = {
  /** Undefined: connections are not encrypted. */
  readonly certificates: ReloadingCertificate | undefined
  /** Called with each connection that another node has opened. Its chunks are valid only during their event. */
  readonly accepted: (socket: Socket) => void
  /** Called if one side has no certificate or one that the other side rejects, or if the TLS handshake times out. */
  readonly unproven: (direction: 'in' | 'out', where: string, why: string) => void
}

export class PeerSockets {
  readonly #options: PeerSocketsOptions
  readonly #all = new Set<Socket>()
  /** Accepted connections that have not completed the TLS handshake, by remote address and port, oldest first. */
  readonly #unproven = new Map<string, Socket>()
  #server: Server | undefined
  readonly #guard = new DescriptorGuard('node')

  constructor(options: PeerSocketsOptions) {
    this.#options = options
  }

  /** Resolves to the port. Rejects with an error of `bindErrorOf`. */
  async listen(host: string, port: number): Promise<number> {
    const server = this.#makeServer().listen({ host, port, exclusive: true })
    await once(server, 'listening').catch((error) => Promise.reject(bindErrorOf(host, port, error)))
    server.on('error', () => {})
    this.#server = server
    return (server.address() as AddressInfo).port
  }

  /**
   * Returns whether a connection uses a file descriptor that is reserved for files. The caller must
   * then close an older, unidentified connection.
   */
  isTooMany(socket: Socket): boolean {
    return this.#guard.isTooMany(socket)
  }

  /** Stops accepting connections. Resolves when all accepted ones are closed. */
  stopListening(): Promise<void> {
    return new Promise((resolve) => this.#server!.close(() => resolve()))
  }

  /** Opens a connection, and calls `ready` once it is writable. The socket allows half-open connections. */
  dial({ host, port }: Address, lookup: LookupFunction, ready: () => void): Socket {
    const { certificates, unproven } = this.#options
    const way = { host, port, lookup, allowHalfOpen: true }
    if (certificates === undefined) return this.#keep(connect(way, ready))
    // Nodes announce their own addresses, so the host name is not checked. `isProven` checks that
    // the certificate is meant for a node.
    const proof = {
      secureContext: certificates.context,
      rejectUnauthorized: true,
      checkServerIdentity: () => undefined,
    }
    const socket = connectSecurely({ ...way, ...proof }, ready)
    socket.on('error', (error: NodeJS.ErrnoException) => {
      const why = whyUnproven(error)
      if (why !== undefined) unproven('out', formatAddress({ host, port }), why)
    })
    return this.#keep(socket)
  }

  /** Returns whether the other end's certificate is valid for `nodeId`. Always true without certificates. */
  isProven(socket: Socket, nodeId: string): boolean {
    const { certificates } = this.#options
    if (certificates === undefined) return true
    const certificate = socket instanceof TLSSocket ? socket.getPeerX509Certificate() : undefined
    if (certificate === undefined || hasExpiredAnchor(certificate, certificates.trusted)) return false
    return whyNotForNode(certificate, certificates.trusted, nodeId) === undefined
  }

  /** Uses changed certificates for new connections. */
  renew(): void {
    const { certificates } = this.#options
    if (certificates !== undefined && this.#server instanceof SecureServer)
      this.#server.setSecureContext(certificates.options)
  }

  /** Resolves when all connections that are open now are closed. */
  async closed(): Promise<void> {
    await Promise.all([...this.#all].map((socket) => new Promise((resolve) => socket.once('close', resolve))))
  }

  destroyAll(): void {
    for (const socket of this.#all) socket.destroy()
  }

  #makeServer(): Server {
    const { certificates, accepted, unproven } = this.#options
    if (certificates === undefined)
      return createServer({ pauseOnConnect: true }, (socket) => accepted(this.#keep(withSharedBuffer(socket))))
    const demands = { requestCert: true, rejectUnauthorized: true, handshakeTimeout: PeerLimits.handshakeMs }
    const server = createSecureServer({ ...certificates.options, ...demands }, (socket) => {
      this.#unproven.delete(endOf(socket))
      accepted(socket)
    })
    server.prependListener('connection', (socket: Socket) => this.#awaitProof(this.#keep(socket)))
    server.on('tlsClientError', (error: NodeJS.ErrnoException, socket) => {
      // A peer rejected for its certificate is disconnected. `error` alone would look as if the
      // peer had left by itself.
      const why = socket.authorizationError === null ? whyUnproven(error) : String(socket.authorizationError)
      if (why !== undefined) unproven('in', socket.remoteAddress ?? 'somebody', why)
      // Node does not close the socket after a handshake timeout.
      socket.destroy()
    })
    return server
  }

  /** Tracks a connection until its TLS handshake is complete. If there are too many, closes the oldest one. */
  #awaitProof(socket: Socket): void {
    const end = endOf(socket)
    const [oldest] = this.#unproven
    if (oldest !== undefined && (this.#unproven.size >= PeerLimits.unidentifiedMax || this.isTooMany(socket))) {
      this.#unproven.delete(oldest[0])
      oldest[1].destroy()
    }
    this.#unproven.set(end, socket)
    socket.once('close', () => {
      if (this.#unproven.get(end) === socket) this.#unproven.delete(end)
    })
  }

  #keep<Kind extends Socket>(socket: Kind): Kind {
    this.#all.add(socket)
    socket.once('close', () => this.#all.delete(socket))
    return socket
  }
}

const readBuffer = new Uint8Array(256 * 1024)

/**
 * Returns a socket that reads into one buffer, where Node would allocate one for each read. A
 * server cannot pass `onread` to the sockets that it accepts, so a new socket takes over the
 * handle.
 */
function withSharedBuffer(accepted: Socket & { _handle?: unknown }): Socket {
  const callback = (bytes: number): boolean => {
    socket.emit('data', readBuffer.subarray(0, bytes))
    return true
  }
  // The type of `handle` differs between the versions of @types/node.
  const options: object = { handle: accepted._handle, allowHalfOpen: false, onread: { buffer: readBuffer, callback } }
  const socket: Socket = new Socket(options)
  accepted._handle = null
  return socket.once('close', () => accepted.destroy())
}

function endOf({ remoteAddress, remotePort }: Socket): string {
  return `${remoteAddress} ${remotePort}`
}

/** Returns the problem with the certificates. Undefined if it was a network error. */
function whyUnproven({ code, syscall }: NodeJS.ErrnoException): string | undefined {
  return code === undefined || syscall !== undefined || code === 'ECONNRESET' ? undefined : code
}
