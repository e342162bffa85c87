/**
 * Runs the TLS handshake on the sockets that a listener has accepted, for any protocol. The listener
 * keeps the port, so its limits count a connection from before the handshake.
 */
import type { Socket } from 'node:net'
import type { SecureContextOptions, Server } from 'node:tls'
import type { Permit } from './admission.ts'
import type { Protocol, ProtocolConnection } from './protocol.ts'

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

/** The first byte of every TLS connection: the record type `handshake`. */
const handshakeRecord = 0x16
/** A client needs about 2 KB for its handshake. */
const handshakeBytesMax = 16 * 1024
/** Approximate memory of OpenSSL for one connection. */
const sessionBytes = 24 * 1024

/** A TLS socket has no public link to the socket that it wraps, but it has the same addresses. */
const addressesOf = ({ localAddress, remoteAddress, remotePort }: Socket): string =>
  `${localAddress} ${remoteAddress} ${remotePort}`

function contextOptionsOf({ cert, key }: ServerCertificate): SecureContextOptions {
  // Renegotiation would let one connection demand any number of handshakes.
  const secureOptions = process.getBuiltinModule('node:crypto').constants.SSL_OP_NO_RENEGOTIATION
  return { cert, key, minVersion: 'TLSv1.2', secureOptions }
}

export class TlsAcceptor {
  readonly #profile: TlsProfile
  /** Never listens. */
  readonly #server: Server
  /** Sockets in their handshake, by their addresses. */
  readonly #handshakes = new Map<string, Accepted>()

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
      // Node reports a damaged record, but leaves the connection open.
      socket.on('error', () => socket.destroy())
      socket.allowHalfOpen = true
      accepted.connection = protocol(socket, accepted.permit)
    })
    this.#server.on('tlsClientError', (_, socket) => socket.destroy())
  }

  /** Starts the handshake. Closes the socket if that fails or meets a stop. The permit limits its time. */
  accept(socket: Socket, permit: Permit): ProtocolConnection {
    const accepted: Accepted = { socket, permit, connection: undefined }
    socket.once('readable', () => this.#begin(accepted))
    return {
      tick: (nowMs) => {
        if (accepted.connection !== undefined) accepted.connection.tick(nowMs)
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

  #begin(accepted: Accepted): void {
    const { socket } = accepted
    const first: Buffer | null = socket.read()
    if (first === null || socket.remotePort === undefined) return void socket.destroy()
    // Reads on, because closing with unread bytes would reset the connection and lose the response.
    if (first[0] !== handshakeRecord) return void socket.end(this.#profile.refusePlain()).resume()
    accepted.permit.addTls(sessionBytes)
    if (socket.destroyed) return
    const addresses = addressesOf(socket)
    this.#handshakes.set(addresses, accepted)
    socket.once('close', () => {
      if (this.#handshakes.get(addresses) === accepted) this.#handshakes.delete(addresses)
    })
    // Until the handshake is complete, a client that closes its side has given up.
    socket.allowHalfOpen = false
    socket.unshift(first)
    this.#server.emit('connection', socket)
  }
}
