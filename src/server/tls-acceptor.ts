/**
 * Runs the TLS handshake on the sockets that a listener has accepted, for any protocol. The
 * listener keeps the port, so its limits count a connection from before the handshake.
 *
 * The response to a client's hello needs a signature, which takes milliseconds with a large RSA
 * key. A burst of hellos would block the thread. So each hello is buffered until it is complete,
 * and only one is answered in each iteration of the event loop.
 */
import type { Socket } from 'node:net'
import type { SecureContextOptions, Server } from 'node:tls'
import type { Permit } from './admission.ts'
import type { Protocol, ProtocolConnection } from './protocol.ts'
import { hasWholeRecord, startsWithHandshake } from './tls-record-format.ts'

/** A certificate with its key, as PEM. It can be sent to another thread. */
export type ServerCertificate = {
  readonly cert: string
  readonly key: string
  /** The DNS names for which the certificate is valid. */
  readonly hostNames: readonly string[]
}

/** What TLS must know about the protocol that it carries. */
export type TlsProfile = {
  /** Name of the protocol in ALPN, if it has one. */
  readonly alpn: string | undefined
  /** Returns the response for a client that does not use TLS. */
  readonly refusePlain: () => string
}

/** An accepted socket. It has a `connection` once its handshake is complete. */
type Accepted = { readonly socket: Socket; readonly permit: Permit; connection: ProtocolConnection | undefined }

/** A client needs about 2 KB for its handshake. */
const handshakeBytesMax = 16 * 1024
/** Approximate memory of OpenSSL for one connection. */
const sessionBytes = 24 * 1024
const noBytes = Buffer.alloc(0)

/** A TLS socket has no public link to the socket that it wraps, but it has the same addresses. */
const addressesOf = ({ localAddress, remoteAddress, remotePort }: Socket): string =>
  `${localAddress} ${remoteAddress} ${remotePort}`

function contextOptionsOf({ cert, key }: ServerCertificate): SecureContextOptions {
  // With renegotiation, one client could keep the thread busy with any number of handshakes.
  const secureOptions = process.getBuiltinModule('node:crypto').constants.SSL_OP_NO_RENEGOTIATION
  return { cert, key, minVersion: 'TLSv1.2', secureOptions }
}

export class TlsAcceptor {
  readonly #profile: TlsProfile
  /** Runs only the handshakes. This server never listens on a port. */
  readonly #server: Server
  /** Sockets in their handshake, by their addresses. */
  readonly #handshakes = new Map<string, Accepted>()
  /** Sockets whose hello waits for its turn, oldest first. Their permits limit their number. */
  readonly #waiting = new Set<Accepted>()
  #isTurnPending = false

  constructor(certificate: ServerCertificate, protocol: Protocol, profile: TlsProfile) {
    this.#profile = profile
    const protocols = profile.alpn === undefined ? {} : { ALPNProtocols: [profile.alpn] }
    // Loaded here, so that a server without TLS starts sooner.
    const { createServer } = process.getBuiltinModule('node:tls')
    this.#server = createServer({ ...contextOptionsOf(certificate), ...protocols }, (socket) => {
      const addresses = addressesOf(socket)
      const accepted = this.#handshakes.get(addresses)
      // The client has reset the connection meanwhile.
      if (accepted === undefined) return void socket.destroy()
      this.#handshakes.delete(addresses)
      // After a damaged TLS record, Node emits an error but leaves the connection open.
      socket.on('error', () => socket.destroy())
      // A client may close its side after its last request, and must still get the replies.
      socket.allowHalfOpen = true
      accepted.connection = protocol(socket, accepted.permit)
    })
    this.#server.on('tlsClientError', (_, socket) => socket.destroy())
  }

  /**
   * Starts the handshake. Closes the socket if the handshake fails or the listener stops meanwhile.
   * The permit limits the handshake's time.
   */
  accept(socket: Socket, permit: Permit): ProtocolConnection {
    const accepted: Accepted = { socket, permit, connection: undefined }
    socket.once('readable', () => this.#readHello(accepted, noBytes))
    return {
      tick: (nowMs) => {
        if (accepted.connection !== undefined) accepted.connection.tick(nowMs)
        // Without this limit, a client could make the node buffer and parse a huge handshake before
        // any login.
        else if (socket.bytesRead > handshakeBytesMax) permit.close()
      },
      closeIfIdle: () => {
        if (accepted.connection !== undefined) accepted.connection.closeIfIdle()
        else socket.destroy()
      },
    }
  }

  /** Uses another certificate for new connections. Open connections continue. */
  setCertificate(certificate: ServerCertificate): void {
    this.#server.setSecureContext(contextOptionsOf(certificate))
  }

  /** Reads until the first record is complete, and then queues the socket. */
  #readHello(accepted: Accepted, before: Buffer): void {
    const { socket, permit } = accepted
    const chunk: Buffer | null = socket.read()
    // `readable` without data means that the client has closed its side.
    if (chunk === null) return void socket.destroy()
    const bytes = Buffer.concat([before, chunk])
    // The client does not speak TLS, so it gets a hint in plain text. Keep reading, because closing
    // a socket with unread bytes resets the connection, and the client could lose the hint.
    if (!startsWithHandshake(bytes)) return void socket.end(this.#profile.refusePlain()).resume()
    if (bytes.length > handshakeBytesMax) return permit.close()
    if (before.length === 0) permit.addTls(sessionBytes)
    // Counting the session may have exceeded the budget, and closed this very connection.
    if (socket.destroyed) return
    if (!hasWholeRecord(bytes)) {
      return void socket.once('readable', () => this.#readHello(accepted, bytes))
    }
    socket.unshift(bytes)
    socket.once('close', () => this.#waiting.delete(accepted))
    this.#waiting.add(accepted)
    if (!this.#isTurnPending) this.#turn()
  }

  readonly #turn = (): void => {
    const next = this.#waiting.values().next().value
    this.#isTurnPending = next !== undefined
    if (next === undefined) return
    this.#waiting.delete(next)
    setImmediate(this.#turn)
    this.#begin(next)
  }

  #begin(accepted: Accepted): void {
    const { socket } = accepted
    // A socket has no remote port if its client has reset the connection during the wait.
    if (socket.destroyed || socket.remotePort === undefined) return void socket.destroy()
    const addresses = addressesOf(socket)
    this.#handshakes.set(addresses, accepted)
    socket.once('close', () => {
      // A new connection may already use the same addresses. Its entry must stay.
      if (this.#handshakes.get(addresses) === accepted) this.#handshakes.delete(addresses)
    })
    // A client that half-closes its socket can no longer complete the handshake, so close the
    // socket too.
    socket.allowHalfOpen = false
    this.#server.emit('connection', socket)
  }
}
