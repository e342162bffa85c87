/**
 * A proxy for the connections between the nodes of a cluster on this machine. It plays the network
 * in `dev --sites`, in benchmarks and in tests, and needs no privileges.
 *
 * Each node listens on its own port but advertises a port of this proxy (`--advertise`). The proxy
 * identifies the sender of a connection by its hello. If the nodes use TLS with each other, the
 * proxy therefore needs a certificate of theirs, and admits only the holders of one.
 *
 * A link leads from one node to another. It can be delayed or cut. On a cut link, the data and the
 * end of a connection wait, because TCP would retransmit them.
 */

import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { type AddressInfo, connect, createServer, type Server, type Socket } from 'node:net'
import { connect as connectSecurely, createServer as createSecureServer, type SecureContextOptions } from 'node:tls'
import type { CertificateFiles } from '../../config.ts'
import { firstPayloadIn, frameHeaderBytes } from '../../node/transport/frame.ts'
import { handshakeBytesMax, helloCodec } from '../../node/transport/handshake.ts'
import { peerHost } from './dev-ports.ts'

/** Maximum bytes that wait in one direction of a connection. Above it, the proxy stops reading. */
export const waitingBytesMax = 4 * 1024 * 1024

type PeerLink = {
  readonly isBetweenSites: boolean
  isCut: boolean
  delayMs: number
}

export type ProxiedNode = {
  readonly name: string
  /** The port on which the node listens for other nodes. */
  readonly port: number
  readonly site?: string | undefined
}

type Endpoint = ProxiedNode & {
  readonly advertised: string
  readonly server: Server
  /** The links from this node, by the name of their receiver. */
  readonly links: Map<string, PeerLink>
}

/** One direction of a connection. */
class Flow {
  readonly #link: PeerLink
  readonly #from: Socket
  readonly #to: Socket
  readonly #waiting: { readonly dueMs: number; readonly bytes: Uint8Array | 'end' | 'close' }[] = []
  #waitingBytes = 0
  #timer: NodeJS.Timeout | undefined
  #hasEnded = false

  /** Calls `onEnd` when the sender has ended the connection. */
  constructor(link: PeerLink, from: Socket, to: Socket, onEnd: () => void) {
    this.#link = link
    this.#from = from
    this.#to = to
    from.on('data', (bytes: Uint8Array) => this.push(bytes))
    for (const event of ['end', 'close'] as const)
      from.on(event, () => {
        this.#hasEnded = true
        this.push(event)
        onEnd()
      })
    to.on('drain', () => this.pump())
    to.on('close', () => clearTimeout(this.#timer))
  }

  /** Whether the sender has ended the connection, and a cut hides that from the receiver. */
  get isAbandoned(): boolean {
    return this.#hasEnded && this.#link.isCut
  }

  push(bytes: Uint8Array | 'end' | 'close'): void {
    this.#waiting.push({ dueMs: performance.now() + this.#link.delayMs, bytes })
    this.#waitingBytes += bytes.length
    if (this.#waitingBytes > waitingBytesMax) this.#from.pause()
    this.pump()
  }

  /** Forwards the data that is due, unless the link is cut. */
  pump(): void {
    clearTimeout(this.#timer)
    while (!this.#link.isCut && !this.#to.destroyed && !this.#to.writableNeedDrain) {
      const next = this.#waiting[0]
      if (next === undefined) return
      const waitMs = next.dueMs - performance.now()
      if (waitMs > 0) {
        this.#timer = setTimeout(() => this.pump(), waitMs)
        return
      }
      this.#waiting.shift()
      this.#waitingBytes -= next.bytes.length
      if (this.#waitingBytes <= waitingBytesMax) this.#from.resume()
      if (next.bytes === 'close') this.#to.destroy()
      else if (next.bytes === 'end') this.#to.end()
      else this.#to.write(next.bytes)
    }
  }
}

export class PeerLinks implements Disposable {
  /** Time of a round trip between two sites. */
  readonly roundTripMs: number
  readonly #endpoints = new Map<string, Endpoint>()
  readonly #flows = new Set<Flow>()
  readonly #sockets = new Set<Socket>()
  readonly #tls: SecureContextOptions | undefined

  constructor(roundTripMs = 0, files?: CertificateFiles) {
    this.roundTripMs = roundTripMs
    this.#tls = files && {
      cert: readFileSync(files.certificate),
      key: readFileSync(files.key),
      ca: readFileSync(files.authority),
    }
  }

  /**
   * Adds a node, and returns the address that it must advertise. That address has `proxyPort`, or
   * any free port if it is 0. Rejects with the system's error if the port is in use.
   */
  async add(node: ProxiedNode, proxyPort = 0): Promise<string> {
    const accept = (socket: Socket): void => this.#accept(node.name, socket)
    const server =
      this.#tls === undefined
        ? createServer({ allowHalfOpen: true }, accept)
        : createSecureServer({ ...this.#tls, allowHalfOpen: true, requestCert: true }, accept).on(
            'tlsClientError',
            (_error, socket) => socket.destroy(),
          )
    await once(server.listen(proxyPort, peerHost), 'listening')
    // If a connection cannot be accepted, its node retries.
    server.on('error', () => {})
    const advertised = `${peerHost}:${(server.address() as AddressInfo).port}`
    this.#endpoints.set(node.name, { ...node, advertised, server, links: new Map() })
    return advertised
  }

  /** Returns the advertised address of a node. */
  addressOf(name: string): string {
    return this.#endpoints.get(name)!.advertised
  }

  /** Returns the flags that put a node behind this proxy, and into its site. */
  flagsOf(name: string): string[] {
    const { port, advertised, site } = this.#endpoints.get(name)!
    return [`--peer=${peerHost}:${port}`, `--advertise=${advertised}`, ...(site ? [`--site=${site}`] : [])]
  }

  /** Whether any link is cut. */
  get isCut(): boolean {
    return this.#allLinks().some(({ isCut }) => isCut)
  }

  /** Cuts the link from one node to another, but not the reverse direction. */
  cut(from: string, to: string): void {
    this.#link(from, to).isCut = true
  }

  /** Cuts all links between one site and the others. */
  cutOff(site: string): void {
    for (const from of this.#endpoints.values())
      for (const to of this.#endpoints.values())
        if ((from.site === site) !== (to.site === site)) this.cut(from.name, to.name)
  }

  /** Delays all traffic from one node to another. */
  slow(from: string, to: string, delayMs: number): void {
    this.#link(from, to).delayMs = delayMs
  }

  /** Ends all cuts, and gives all links their usual delay. */
  heal(): void {
    for (const link of this.#allLinks()) {
      link.isCut = false
      link.delayMs = this.#usualDelayMs(link.isBetweenSites)
    }
    for (const flow of this.#flows) flow.pump()
  }

  [Symbol.dispose](): void {
    for (const socket of this.#sockets) socket.destroy()
    for (const { server } of this.#endpoints.values()) server.close()
  }

  #usualDelayMs(isBetweenSites: boolean): number {
    return isBetweenSites ? this.roundTripMs / 2 : 0
  }

  #allLinks(): PeerLink[] {
    return [...this.#endpoints.values()].flatMap(({ links }) => [...links.values()])
  }

  #link(from: string, to: string): PeerLink {
    const { links, site } = this.#endpoints.get(from)!
    let link = links.get(to)
    if (link === undefined) {
      const isBetweenSites = site !== this.#endpoints.get(to)!.site
      link = { isBetweenSites, isCut: false, delayMs: this.#usualDelayMs(isBetweenSites) }
      links.set(to, link)
    }
    return link
  }

  #keep(socket: Socket): void {
    this.#sockets.add(socket)
    socket.setNoDelay(true)
    socket.on('error', () => {})
    socket.on('close', () => this.#sockets.delete(socket))
  }

  /** Accepts a connection to a node. Its first bytes identify the sender. */
  #accept(to: string, socket: Socket): void {
    this.#keep(socket)
    let head: Buffer = Buffer.alloc(0)
    const refuse = (): void => void socket.destroy()
    const take = (bytes: Buffer): void => {
      head = Buffer.concat([head, bytes])
      const payload = firstPayloadIn(head)
      if (payload === undefined) {
        if (head.length > frameHeaderBytes + handshakeBytesMax) refuse()
        return
      }
      const hello = helloCodec.decode(payload)
      const from = this.#endpoints.values().find(({ advertised }) => advertised === hello?.address)
      socket.off('data', take).off('end', refuse)
      if (from === undefined) refuse()
      else this.#join(from.name, to, socket, head)
    }
    socket.on('data', take).on('end', refuse)
  }

  #join(from: string, to: string, socket: Socket, head: Uint8Array): void {
    const way = { host: peerHost, port: this.#endpoints.get(to)!.port, allowHalfOpen: true }
    const target = this.#tls === undefined ? connect(way) : connectSecurely({ ...way, ...this.#tls })
    this.#keep(target)
    // Nodes keep reconnecting during a cut. Without this, a long cut would use up the descriptors.
    const dropIfAbandoned = (): void => {
      if (there.isAbandoned && back.isAbandoned) for (const each of [socket, target]) each.destroy()
    }
    const there: Flow = new Flow(this.#link(from, to), socket, target, dropIfAbandoned)
    const back: Flow = new Flow(this.#link(to, from), target, socket, dropIfAbandoned)
    there.push(head)
    for (const flow of [there, back]) this.#flows.add(flow)
    let open = 2
    const closed = (): void => {
      if (--open > 0) return
      for (const flow of [there, back]) this.#flows.delete(flow)
    }
    socket.on('close', closed)
    target.on('close', closed)
  }
}
