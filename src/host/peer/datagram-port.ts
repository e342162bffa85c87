/**
 * Exchanges datagrams on the port of the peer protocol. Echoes show whether datagrams get through.
 * Without a recent echo from an address, the node requests one with each datagram. If several are
 * missing, `missesEchoes` returns true. The caller then also sends the message over a connection.
 */

import { createSocket, type Socket } from 'node:dgram'
import { isIP } from 'node:net'
import { plainBytes } from '../../base/bytes.ts'
import { SipHash } from '../../base/siphash.ts'
import { Limits } from '../../config.ts'
import { bindErrorOf } from '../../server/http/address.ts'
import { type Datagram, datagramHeadBytes, decodeDatagram, encodeDatagram } from './datagram.ts'
import { identityMismatch } from './handshake.ts'
import { parsePeerAddress } from './peer-address.ts'
import type { PeerContext } from './peer-context.ts'

/** State of the path to an address. */
type Path = {
  readonly mark: number
  ip: string | undefined
  lookedUpMs: number
  isLookedUp: boolean
  echoedMs: number
  /** Number of requested echoes that have not arrived, and the time of the first request. */
  unanswered: number
  unansweredSinceMs: number
}

const lookupLastsMs = 10_000
const echoLastsMs = 1_000
const unansweredMax = 3

export class DatagramPort {
  readonly #context: PeerContext
  readonly #socket: Socket
  readonly #family: 4 | 6
  readonly #paths = new Map<string, Path>()
  readonly #pathsByMark = new Map<number, Path>()
  #code: SipHash | undefined

  private constructor(context: PeerContext, socket: Socket, family: 4 | 6) {
    this.#context = context
    this.#socket = socket
    this.#family = family
    socket.on('message', (bytes, { address, port }) => this.#take(plainBytes(bytes), address, port))
  }

  /** Rejects with ADDRESS_IN_USE or BAD_CONFIG. */
  static open(context: PeerContext, host: string, port: number): Promise<DatagramPort> {
    const family = host.includes(':') ? 6 : 4
    const socket = createSocket({ type: family === 6 ? 'udp6' : 'udp4' })
    return new Promise((resolve, reject) => {
      socket.once('error', (error) => {
        socket.close()
        reject(bindErrorOf(host, port, error))
      })
      socket.bind({ port, address: host, exclusive: true }, () => {
        socket.removeAllListeners('error')
        // A datagram that cannot be sent is lost.
        socket.on('error', () => {})
        resolve(new DatagramPort(context, socket, family))
      })
    })
  }

  /** Sets the key that authenticates datagrams. Datagrams without a valid MAC are then dropped. */
  setKey(key: Uint8Array | undefined): void {
    this.#code = key === undefined ? undefined : new SipHash(key)
  }

  /** Sends a message as a datagram. Returns false if it is too long. */
  send(to: string, message: Uint8Array): boolean {
    const own = this.#context.address()
    if (datagramHeadBytes + own.length + message.length > Limits.peerDatagramBytesMax) return false
    const path = this.#pathOf(to)
    const nowMs = this.#context.nowMs()
    const asks = nowMs - path.echoedMs > echoLastsMs
    if (asks && path.unanswered++ === 0) path.unansweredSinceMs = nowMs
    this.#transmit(to, path, asks ? 'messageWithEcho' : 'message', message)
    return true
  }

  /** Returns whether several requested echoes from an address are missing. */
  missesEchoes(to: string): boolean {
    const path = this.#paths.get(to)
    if (path === undefined || path.unanswered < unansweredMax) return false
    return this.#context.nowMs() - path.unansweredSinceMs > echoLastsMs
  }

  close(): Promise<void> {
    return new Promise((resolve) => this.#socket.close(() => resolve()))
  }

  #pathOf(address: string): Path {
    const found = this.#paths.get(address)
    if (found !== undefined) return found
    if (this.#paths.size >= Limits.peerAddressesMax) {
      const [oldest] = this.#paths
      this.#paths.delete(oldest![0])
      this.#pathsByMark.delete(oldest![1].mark)
    }
    const path = {
      mark: this.#context.random.u32(),
      ip: undefined,
      lookedUpMs: Number.NEGATIVE_INFINITY,
      isLookedUp: false,
      echoedMs: Number.NEGATIVE_INFINITY,
      unanswered: 0,
      unansweredSinceMs: 0,
    }
    this.#paths.set(address, path)
    this.#pathsByMark.set(path.mark, path)
    return path
  }

  #transmit(to: string, path: Path, kind: Datagram['kind'], message: Uint8Array): void {
    const { host, port } = parsePeerAddress(to) ?? { host: '', port: 0 }
    if (port === 0) return
    const bytes = this.#encode(path.mark, kind, message)
    if (isIP(host) !== 0) return this.#write(bytes, host, port)
    // If an IP address is known, send at once. A lookup may then refresh it in the background.
    const { ip } = path
    if (ip !== undefined) this.#write(bytes, ip, port)
    const nowMs = this.#context.nowMs()
    if (path.isLookedUp || (ip !== undefined && nowMs - path.lookedUpMs < lookupLastsMs)) return
    path.isLookedUp = true
    this.#context.names.lookup(host, { family: this.#family === 4 ? 4 : 0 }, (error, found) => {
      path.isLookedUp = false
      path.lookedUpMs = nowMs
      if (error !== null || typeof found !== 'string') return
      path.ip = found
      if (ip === undefined) this.#write(bytes, found, port)
    })
  }

  #write(bytes: Uint8Array, ip: string, port: number): void {
    const version = isIP(ip)
    if (version === 6 && this.#family === 4) return
    const target = version === 4 && this.#family === 6 ? `::ffff:${ip}` : ip
    this.#context.counters.datagramsSent++
    this.#context.counters.bytesSent += bytes.length
    try {
      this.#socket.send(bytes, port, target, () => {})
    } catch {
      // The socket was closed during a name lookup.
    }
  }

  #encode(mark: number, kind: Datagram['kind'], message: Uint8Array): Uint8Array {
    const { nodeId, address, clusterId, versions } = this.#context
    const datagram = { clusterId: clusterId(), nodeId, address: address(), mark, kind, message }
    return encodeDatagram(datagram, this.#code, versions)
  }

  #take(bytes: Uint8Array, ip: string, port: number): void {
    const { counters, nodeId, clusterId, receive, nowMs, versions } = this.#context
    counters.bytesReceived += bytes.length
    counters.datagramsReceived++
    const datagram = decodeDatagram(bytes, this.#code, versions)
    if (typeof datagram === 'string') return counters.count('datagram', datagram)
    const mismatch = identityMismatch({ nodeId, clusterId: clusterId() }, datagram)
    if (mismatch !== undefined) return counters.count('datagram', mismatch)
    if (datagram.kind === 'echo') {
      const path = this.#pathsByMark.get(datagram.mark)
      if (path !== undefined) {
        path.echoedMs = nowMs()
        path.unanswered = 0
      }
      return
    }
    // An echo has no message, so forged requests cannot amplify traffic much.
    if (datagram.kind === 'messageWithEcho')
      this.#write(this.#encode(datagram.mark, 'echo', new Uint8Array(0)), ip, port)
    receive(datagram, datagram.message, 0, undefined)
  }
}
