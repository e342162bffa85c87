/**
 * Listens for the clients of one protocol on one thread. It binds the address, admits connections
 * (admission.ts), detects pauses of the thread, and drains the connections at shutdown. The
 * protocol only has to turn the bytes of a connection into requests.
 */

import { once } from 'node:events'
import { createServer, type Server, type Socket, type ListenOptions as SocketAddress } from 'node:net'
import type { PauseMonitor } from '../base/pause-monitor.ts'
import type { Clock, Logger } from '../env.ts'
import { bindErrorOf, probeBind } from '../os/address.ts'
import type { Admission, Permit } from './admission.ts'
import { type ClientCounters, Counter } from './client-counters.ts'
import { PauseDetector } from './pause-detector.ts'
import type { Protocol, ProtocolConnection } from './protocol.ts'
import type { Scheduler } from './scheduler.ts'
import { type ServerCertificate, TlsAcceptor, type TlsProfile } from './tls-acceptor.ts'

/** When the listener stops, it waits at most this long for clients to close their connections. */
const clientCloseMsMax = 500
const drainPollMs = 10
/**
 * A paused socket stops reading once it holds this much. It is small, because a permit counts only
 * one more read for a paused socket (admission.ts).
 */
const socketBufferBytes = 4096
const ignore = (): void => {}

export type ListenerOptions = {
  readonly clock: Clock
  /** All listeners of a thread share these three. */
  readonly pauses: PauseMonitor
  readonly admission: Admission
  readonly scheduler: Scheduler
  readonly counters: Pick<ClientCounters, 'add'>
  readonly logger?: Logger | undefined
  /** Reports whether a new connection would use a file descriptor that the store needs. */
  readonly descriptors: { isTooMany(socket: Socket): boolean }
}

export type ListenOptions = {
  readonly host: string
  /** 0 lets the system choose. */
  readonly port: number
  /** Listens on this Unix socket instead of `host` and `port`. */
  readonly path?: string | undefined
  /** Shares the port with other listeners that do the same (SO_REUSEPORT). */
  readonly reusePort?: boolean | undefined
  /**
   * Number of listening sockets, with `reusePort`. The default is 1. The event loop accepts one
   * connection from each per iteration, so a thread whose iterations can be long needs several.
   * With several, the port must be free.
   */
  readonly sockets?: number | undefined
  /** Does not share the handle with other workers of node:cluster. */
  readonly exclusive?: boolean | undefined
  /** Turns on TLS. */
  readonly certificate?: ServerCertificate | undefined
}

export type ListenAddress = {
  readonly host: string
  readonly port: number
  /** Whether the port is shared. False if the system does not support that. Then only one worker should listen. */
  readonly reusePort: boolean
}

export class Listener {
  readonly pauses: PauseDetector
  /** Whether the listener is stopping. Connections then close after their last response. */
  isDraining = false
  /** Whether `drain` has ended. */
  hasStopped = false
  /** Number of running requests that continue if their connection closes. `drain` waits for them. */
  lastingRequests = 0
  /** Counts accepted connections and socket reads. `drain` waits until this number stops growing. */
  arrivals = 0
  readonly #options: ListenerOptions
  readonly #protocol: Protocol
  readonly #tickMs: number
  readonly #tlsProfile: TlsProfile
  #tls: TlsAcceptor | undefined
  readonly #servers: Server[] = []
  readonly #connections = new Map<Permit, { readonly socket: Socket; connection: ProtocolConnection }>()
  #ticker: NodeJS.Timeout | undefined

  constructor(options: ListenerOptions, protocol: Protocol, tickMs: number, tlsProfile: TlsProfile) {
    this.#options = options
    this.#protocol = protocol
    this.#tickMs = tickMs
    this.#tlsProfile = tlsProfile
    this.pauses = new PauseDetector(options.clock, options.pauses)
  }

  get connectionCount(): number {
    return this.#connections.size
  }

  get isListening(): boolean {
    return this.#servers.length > 0
  }

  /** Starts to listen. Rejects with an error of `bindErrorOf`. */
  async listen(where: ListenOptions): Promise<ListenAddress> {
    if (where.certificate !== undefined)
      this.#tls = new TlsAcceptor(where.certificate, this.#protocol, this.#tlsProfile)
    // The probe at the start of a server is too old, because its recovery may have taken minutes.
    if ((where.sockets ?? 1) > 1) await probeBind(where.host, where.port)
    try {
      return await this.#bind(where)
    } catch (error) {
      await this.#close()
      const code = (error as NodeJS.ErrnoException).code
      const cannotShare = code === 'ENOTSUP' || code === 'ENOSYS' || code === 'EOPNOTSUPP' || code === 'ENOPROTOOPT'
      if (where.reusePort === true && cannotShare) return await this.listen({ ...where, reusePort: false })
      throw bindErrorOf(where.host, where.port, error as NodeJS.ErrnoException)
    }
  }

  /** Replaces the object that serves a permit's socket, for example when the connection becomes a stream. */
  replace(permit: Permit, connection: ProtocolConnection): void {
    const served = this.#connections.get(permit)
    if (served !== undefined) served.connection = connection
  }

  /** Uses another certificate for new connections. */
  setCertificate(certificate: ServerCertificate): void {
    this.#tls?.setCertificate(certificate)
  }

  /**
   * Stops without interrupting requests in progress:
   * 1. Connections close after their last response, so that clients go to another node. For a
   *    moment new requests are still served.
   * 2. New connections are refused, and idle ones are closed.
   * 3. After `graceMs` the remaining connections are destroyed, and the work of closed ones is
   *    dropped.
   */
  async drain(graceMs: number): Promise<void> {
    this.isDraining = true
    if (this.isListening) {
      const deadlineMs = performance.now() + graceMs
      await this.#waitForClients(Math.min(graceMs, clientCloseMsMax))
      const closed = this.#close()
      const closeSome = (): void => {
        for (const { connection } of this.#connections.values()) connection.closeIfIdle()
        if (performance.now() >= deadlineMs) for (const { socket } of this.#connections.values()) socket.destroy()
      }
      const timer = setInterval(closeSome, drainPollMs)
      closeSome()
      await closed
      clearInterval(timer)
      const retained = (): Permit[] => [...this.#connections.keys()].filter(({ isRetained }) => isRetained)
      while (this.lastingRequests + retained().length > 0 && performance.now() < deadlineMs)
        await new Promise((resolve) => setTimeout(resolve, drainPollMs))
      for (const permit of retained()) permit.release()
    }
    this.hasStopped = true
    clearInterval(this.#ticker)
    this.pauses.stop()
  }

  /** Stops to listen. Resolves when all connections have closed. */
  #close(): Promise<unknown> {
    return Promise.all(this.#servers.splice(0).map((server) => new Promise((resolve) => server.close(resolve))))
  }

  /** Waits up to about `limitMs` for all connections to close. */
  async #waitForClients(limitMs: number): Promise<void> {
    const byMs = performance.now() + limitMs
    while (performance.now() < byMs && this.#connections.size > 0)
      await new Promise((resolve) => setTimeout(resolve, drainPollMs))
    // Closing the server would reset the connections that wait in the kernel's backlog. The event
    // loop accepts one of them per iteration, so continue until an iteration brings no connection
    // and no input.
    for (let arrivals = -1; arrivals !== this.arrivals && performance.now() < byMs + limitMs; ) {
      arrivals = this.arrivals
      await new Promise((resolve) => setImmediate(resolve))
    }
  }

  async #bind(where: ListenOptions): Promise<ListenAddress> {
    const { path, exclusive = false, reusePort = false, sockets = 1 } = where
    let { host, port } = where
    do {
      const address = await this.#addSocket(path === undefined ? { host, port, exclusive, reusePort } : { path })
      if (typeof address === 'object' && address !== null) ({ address: host, port } = address)
    } while (reusePort && this.#servers.length < sockets)
    this.pauses.start()
    this.#ticker = setInterval(() => this.#tick(), this.#tickMs).unref()
    return { host, port, reusePort }
  }

  async #addSocket(where: SocketAddress): Promise<ReturnType<Server['address']>> {
    const socketOptions = { allowHalfOpen: true, noDelay: true, highWaterMark: socketBufferBytes }
    const server = createServer(socketOptions, (socket) => this.#accept(socket)).listen(where)
    await once(server, 'listening')
    this.#servers.push(server)
    // Errors of a listening server, such as a lack of descriptors, affect only single connections.
    server.on('error', (error) =>
      this.#options.logger?.emit('node.error', { what: 'The listener reported an error', error: error.message }),
    )
    return server.address()
  }

  #tick(): void {
    // After a pause, requests that arrived in time are still unread. Checking timeouts now would
    // close their connections for a delay that the server has caused.
    this.pauses.poll()
    if (this.pauses.isCatchingUp) return
    const nowMs = this.#options.clock.monotonicMs()
    const tick = ({ connection }: { readonly socket: Socket; connection: ProtocolConnection }): void =>
      connection.tick(nowMs)
    for (const [permit, accepted] of this.#connections) {
      this.#options.scheduler.guard(accepted, tick)
      permit.tick(nowMs)
    }
  }

  #accept(socket: Socket): void {
    const { admission, scheduler, descriptors, counters, logger } = this.#options
    scheduler.accepted()
    const lacksDescriptor = descriptors.isTooMany(socket)
    if (lacksDescriptor) logger?.emit('listener.full', {})
    const permit = admission.admit(socket, lacksDescriptor, this.#countDropped)
    if (permit === undefined) {
      socket.destroy()
      return this.#countDropped()
    }
    this.arrivals++
    this.pauses.accepted()
    counters.add(Counter.connections)
    counters.add(Counter.connectionsAccepted)
    // An error without a handler would crash the thread. `close` follows it, and cleans up.
    socket.on('error', ignore)
    const forget = (): void => {
      this.#connections.delete(permit)
      permit.release()
      counters.add(Counter.connections, -1)
    }
    socket.on('close', () => (permit.isRetained ? permit.retain(forget) : forget()))
    const connection = this.#tls?.accept(socket, permit) ?? this.#protocol(socket, permit)
    this.#connections.set(permit, { socket, connection })
  }

  readonly #countDropped = (): void => this.#options.counters.add(Counter.connectionsDropped)
}
