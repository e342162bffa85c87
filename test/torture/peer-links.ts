/**
 * A proxy for the connections between the nodes of a cluster. Each link can be cut or delayed
 * separately, in one direction or both.
 *
 * Each node listens on its own port but advertises a port of this proxy (`--advertise`). The proxy
 * identifies the sender of a connection by its hello.
 *
 * On a cut link, the data and the end of a connection wait, because TCP would retransmit them.
 * The proxy needs no privileges or system tools.
 */

import { connect, createServer, type Server, type Socket } from 'node:net'
import { frameHeaderBytes, readU32 } from '../../src/transport/frame.ts'
import { handshakeBytesMax, helloCodec } from '../../src/transport/handshake.ts'
import { unusedPort } from '../support/unused-port.ts'

const host = '127.0.0.1'
/** Maximum bytes that wait in one direction of a connection. Above it, the proxy stops reading. */
const waitingBytesMax = 4 * 1024 * 1024

/** The link from one node to another. */
type Way = { isCut: boolean; delayMs: number }

/** The port of a node, and its advertised address. */
type Endpoint = {
  readonly port: number
  readonly advertised: string
  readonly server: Server
}

/** One direction of a connection. */
class Flow {
  readonly #way: Way
  readonly #from: Socket
  readonly #to: Socket
  readonly #waiting: { readonly dueMs: number; readonly bytes: Uint8Array | 'end' | 'close' }[] = []
  #waitingBytes = 0
  #timer: NodeJS.Timeout | undefined

  constructor(way: Way, from: Socket, to: Socket) {
    this.#way = way
    this.#from = from
    this.#to = to
    from.on('data', (bytes: Uint8Array) => this.push(bytes))
    from.on('end', () => this.push('end'))
    from.on('close', () => this.push('close'))
    to.on('drain', () => this.pump())
    to.on('close', () => clearTimeout(this.#timer))
  }

  push(bytes: Uint8Array | 'end' | 'close'): void {
    this.#waiting.push({ dueMs: performance.now() + this.#way.delayMs, bytes })
    this.#waitingBytes += bytes.length
    if (this.#waitingBytes > waitingBytesMax) this.#from.pause()
    this.pump()
  }

  /** Forwards the data that is due, unless the link is cut. */
  pump(): void {
    clearTimeout(this.#timer)
    while (!this.#way.isCut && !this.#to.destroyed && !this.#to.writableNeedDrain) {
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

export class PeerLinks implements AsyncDisposable {
  readonly #endpoints = new Map<string, Endpoint>()
  readonly #ways = new Map<string, Way>()
  readonly #flows = new Set<Flow>()
  readonly #sockets = new Set<Socket>()

  /** Adds a node. Returns the flags to start it with. */
  async add(name: string): Promise<readonly string[]> {
    const port = await unusedPort()
    const server = createServer({ allowHalfOpen: true }, (socket) => this.#accept(name, socket))
    await listening(server, 0)
    const advertised = `${host}:${(server.address() as { port: number }).port}`
    this.#endpoints.set(name, { port, advertised, server })
    return ['--peer', `${host}:${port}`, '--advertise', advertised]
  }

  /** Returns the advertised address of a node. */
  addressOf(name: string): string {
    return this.#endpoints.get(name)!.advertised
  }

  /** Cuts the link from one node to another, but not the reverse direction. */
  cut(from: string, to: string): void {
    this.#way(from, to).isCut = true
  }

  /** Delays all traffic from one node to another. */
  slow(from: string, to: string, delayMs: number): void {
    this.#way(from, to).delayMs = delayMs
  }

  /** Restores all links and removes their delays. */
  mend(): void {
    for (const way of this.#ways.values()) {
      way.isCut = false
      way.delayMs = 0
    }
    for (const flow of this.#flows) flow.pump()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const socket of this.#sockets) socket.destroy()
    for (const { server } of this.#endpoints.values()) server.close()
  }

  #way(from: string, to: string): Way {
    const name = `${from} ${to}`
    let way = this.#ways.get(name)
    if (way === undefined) {
      way = { isCut: false, delayMs: 0 }
      this.#ways.set(name, way)
    }
    return way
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
    const take = (bytes: Buffer): void => {
      head = Buffer.concat([head, bytes])
      if (head.length < frameHeaderBytes || head.length < frameHeaderBytes + readU32(head, 12)) {
        if (head.length > frameHeaderBytes + handshakeBytesMax) socket.destroy()
        return
      }
      const hello = helloCodec.decode(head.subarray(frameHeaderBytes, frameHeaderBytes + readU32(head, 12)))
      const from = [...this.#endpoints].find(([, { advertised }]) => advertised === hello?.address)?.[0]
      socket.off('data', take)
      if (from === undefined) socket.destroy()
      else this.#join(from, to, socket, head)
    }
    socket.on('data', take)
  }

  #join(from: string, to: string, socket: Socket, head: Uint8Array): void {
    const target = connect({ host, port: this.#endpoints.get(to)!.port, allowHalfOpen: true })
    this.#keep(target)
    const there = new Flow(this.#way(from, to), socket, target)
    const back = new Flow(this.#way(to, from), target, socket)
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

/** Returns whether the server could bind the port. Port 0 selects a free one. */
function listening(server: Server, port: number): Promise<boolean> {
  return new Promise((resolve) => {
    server.on('error', () => resolve(false))
    server.listen(port, host, () => resolve(true))
  })
}
