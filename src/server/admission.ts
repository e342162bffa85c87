/**
 * Limits the number of client connections of a thread and their memory, for all protocols. Each
 * connection has a `Permit`, which tracks what it uses.
 *
 * **Before its login**, a connection is limited to `loginMs`, a few requests and a few KB of input.
 * All unauthenticated connections share one memory budget. When it is full, the oldest one is
 * closed. If the newest were refused instead, an attacker could lock users out by holding
 * connections open. Much input is no reason by itself to close a connection, because a legitimate
 * client may send requests right behind its login, and one socket read can return 64 KiB.
 *
 * **After its login**, a connection counts towards its user's share of the thread's connections,
 * memory and running requests (shared-budget.ts). Beyond that share, its requests wait.
 */
import type { Socket } from 'node:net'
import { SunwiseError } from '../base/errors.ts'
import { anonymous } from '../cluster/topology/requester.ts'
import { ConnectionLimits, ThreadLimits } from '../config.ts'
import { BodyBudget } from './body-memory.ts'
import { FairQueue } from './fair-queue.ts'
import { Reservation, SharedBudget } from './shared-budget.ts'

/** Buffers up to this size are included in `connectionBytes`, and are not counted separately. */
export const smallBufferBytes = 4 * 1024
/** Approximate memory of a connection that has only small buffers. */
const connectionBytes = 12 * 1024
/** A paused socket still reads once, up to this much. */
export const socketReadBytes = 64 * 1024
/**
 * Maximum number of keys that a thread writes at a time for commands across slots, such as MSET.
 * One late key makes the outcome of such a command unknown, so it must wait as a whole, and not in
 * later queues.
 */
const splitWritesMax = 512

export const tooManyConnections = new SunwiseError(
  'OVERLOADED',
  'This user has too many connections to the node; close some, or use another node',
  { outcome: 'none' },
)

/**
 * Returns whether a connection that already has running requests may start `count` more. If not, it
 * waits for its own requests to finish. This keeps a quarter of `Admission.requests` free, so that
 * a few long pipelines cannot delay the clients that send one request at a time. A connection's
 * only request for a key always starts, because the number of connections limits those.
 */
export function mayPipeline(requests: SharedBudget, user: string | undefined, count = 1): boolean {
  return requests.fits(user ?? anonymous.name, count + requests.max / 4)
}

export type AdmissionLimits = {
  /** Maximum number of open connections. */
  readonly connectionsMax: number
  /** Maximum bytes of unparsed input and unsent output of all connections that have logged in. */
  readonly bufferBytesMax: number
  /** Maximum bytes of all request bodies in memory. A body that does not fit waits. */
  readonly pendingBodyBytesMax: number
  /**
   * Maximum bytes of responses that clients have not received yet, summed over all connections.
   * Small responses do not count. A read that does not fit waits. One response is always
   * allowed, whatever its size.
   */
  readonly pendingResponseBytesMax: number
  /** Time from the start of a connection to its login, including the TLS handshake. */
  readonly loginMs: number
}

export type AdmissionOptions = {
  readonly clock: { monotonicMs(): number }
  readonly limits: AdmissionLimits
  /** Number of connections for which this thread can expect file descriptors. */
  readonly descriptorsMax: number
}

export class Admission {
  readonly options: AdmissionOptions
  readonly connections: SharedBudget
  readonly buffers: SharedBudget
  /** Request bodies, large commands and transactions in memory. */
  readonly bodies: BodyBudget
  /** Finished responses that clients have not received yet. */
  readonly responses: SharedBudget
  /** Requests that have started and have no response yet. */
  readonly requests = new SharedBudget(ThreadLimits.pendingRequestsMax, () => this.requestQueue.retry())
  readonly splitWrites = new SharedBudget(splitWritesMax, () => this.requestQueue.retry())
  /** The requests that wait for a part of `responses`, and of `requests` or `splitWrites`. */
  readonly responseQueue = new FairQueue()
  readonly requestQueue = new FairQueue()
  readonly unauthenticated = new UnauthenticatedConnections()

  constructor(options: AdmissionOptions) {
    this.options = options
    this.connections = new SharedBudget(Math.min(options.limits.connectionsMax, options.descriptorsMax))
    this.bodies = new BodyBudget(options.limits.pendingBodyBytesMax)
    this.responses = new SharedBudget(options.limits.pendingResponseBytesMax, () => this.responseQueue.retry())
    this.buffers = new SharedBudget(options.limits.bufferBytesMax)
  }

  /**
   * Returns whether there is memory for a large response. Suppose a client pipelines reads A and B,
   * and B finishes first. Its response `isEarly`, because it cannot be sent before that of A. Early
   * responses must leave half of the budget free, or A could wait for memory forever.
   */
  admitsResponse(user: string, bytes: number, isEarly = false): boolean {
    const { responses } = this
    const half = responses.max / 2
    return isEarly ? responses.fits(user, bytes + half) : responses.admits(user, Math.min(bytes, half))
  }

  /**
   * Returns the permit of a new connection. If the thread is full, or `lacksDescriptor`, the oldest
   * unauthenticated connection is closed to make space. Returns undefined if all connections have
   * logged in. `onClosed` is called if a limit closes the new connection later.
   */
  admit(socket: Socket, lacksDescriptor: boolean, onClosed: () => void): Permit | undefined {
    const isFull = this.connections.used + this.unauthenticated.count >= this.options.limits.connectionsMax
    if ((isFull || lacksDescriptor) && !this.unauthenticated.closeOldest()) return undefined
    return new Permit(this, socket, onClosed)
  }
}

/** Tracks the memory of the unauthenticated connections, and closes some when they exceed their budget. */
class UnauthenticatedConnections {
  /** The memory of each connection, oldest first. */
  readonly #bytesByPermit = new Map<Permit, number>()
  /** The connections that hold much input and are still unauthenticated after their first request, oldest first. */
  readonly #large = new Set<Permit>()
  bytes = 0

  get count(): number {
    return this.#bytesByPermit.size
  }

  /**
   * Adds a connection or updates its memory. Then closes connections, possibly this one, until the
   * rest fit. `hasTried` means that the connection has already sent a request.
   */
  set(permit: Permit, bytes: number, hasTried: boolean): void {
    this.bytes += bytes - (this.#bytesByPermit.get(permit) ?? 0)
    this.#bytesByPermit.set(permit, bytes)
    // A connection whose first request has not been parsed yet may have a valid login in its input,
    // so it does not count as large.
    if (hasTried && bytes > socketReadBytes) this.#large.add(permit)
    else this.#large.delete(permit)
    while (this.bytes > ConnectionLimits.unauthenticatedBytesMax) {
      // Large connections are closed first only if they hold a quarter of the budget. If they
      // always were, a flood of small connections would lock out a user whose first request is
      // large. If they never were, a few hundred large connections would displace all small ones.
      if (this.#large.size * socketReadBytes < ConnectionLimits.unauthenticatedBytesMax / 4) this.closeOldest()
      else this.#large.values().next().value!.close()
    }
  }

  delete(permit: Permit): void {
    this.bytes -= this.#bytesByPermit.get(permit) ?? 0
    this.#bytesByPermit.delete(permit)
    this.#large.delete(permit)
  }

  /** Closes the oldest connection without a login. Returns false if there is none. */
  closeOldest(): boolean {
    const oldest = this.#bytesByPermit.keys().next().value
    oldest?.close()
    return oldest !== undefined
  }
}

/** Tracks one connection's login and memory, and closes the connection when it exceeds a limit. */
export class Permit {
  /** Undefined until the connection has logged in. */
  user: string | undefined = undefined
  readonly #admission: Admission
  readonly #socket: Socket
  readonly #onClosed: () => void
  readonly #buffers: Reservation
  #isReleased = false
  #onRelease: (() => void)[] | undefined = undefined
  #loginByMs = 0
  #requestsLeft = 0
  #tlsBytes = 0

  constructor(admission: Admission, socket: Socket, onClosed: () => void) {
    this.#admission = admission
    this.#socket = socket
    this.#onClosed = onClosed
    this.#buffers = new Reservation(admission.buffers)
    this.#awaitLogin()
  }

  /**
   * Counts the connection for a user. Returns false, and changes nothing, if the user already has
   * its full share of the connections.
   */
  logIn(user: string): boolean {
    // The connection may have closed while its password was checked. It must not reserve anything
    // then, because nothing would release it.
    if (user === this.user || this.#isReleased) return true
    const { connections } = this.#admission
    // In a store without users, all clients are anonymous and may use all connections.
    if (user !== anonymous.name && !connections.admits(user, 1)) return false
    this.#leave()
    connections.reserve(user, 1)
    this.user = user
    return true
  }

  /** Makes the connection unauthenticated again, with a new login deadline. Does nothing if it already is. */
  logOut(): void {
    if (this.user === undefined || this.#isReleased) return
    this.#leave()
    this.user = undefined
    this.#awaitLogin()
  }

  /** False once the connection has sent as many requests as it may without a login. */
  get hasRequestsLeft(): boolean {
    return this.user !== undefined || this.#requestsLeft > 0
  }

  countRequest(): void {
    if (this.user === undefined) this.#requestsLeft--
  }

  /** Counts the memory of a TLS session until the login. */
  addTls(bytes: number): void {
    this.#tlsBytes = bytes
    this.setBuffered(0)
  }

  /**
   * Returns how many bytes the connection may buffer before it stops reading or starting requests.
   * That is `wantedBytes` if it has logged in and its user could still reserve half of the buffer
   * budget. Otherwise it is `smallBufferBytes`, so that clients are slowed down before the budget
   * runs out and connections have to be closed.
   */
  bufferBytesMax(wantedBytes: number): number {
    const { buffers } = this.#admission
    return this.user !== undefined && buffers.fits(this.user, buffers.max / 2) ? wantedBytes : smallBufferBytes
  }

  /**
   * Sets the size of the input and output that no other budget counts. May close the connection.
   * `isPaused` means that the connection has stopped reading, but its socket
   * may hold one more read.
   */
  setBuffered(bytes: number, isPaused = false): void {
    if (this.#isReleased) return
    const counted = (bytes > smallBufferBytes ? bytes : 0) + (isPaused ? socketReadBytes : 0)
    const hasTried = this.#requestsLeft < ConnectionLimits.unauthenticatedRequestsMax
    if (this.user === undefined)
      this.#admission.unauthenticated.set(this, connectionBytes + this.#tlsBytes + counted, hasTried)
    else if (!this.#buffers.resize(this.user, counted)) this.close()
  }

  /** Closes the connection if it has missed its login deadline. */
  tick(nowMs: number): void {
    if (this.user === undefined && nowMs >= this.#loginByMs) this.close()
  }

  /** Closes the connection at once, because it has exceeded a limit. */
  close(): void {
    if (this.#isReleased) return
    this.release()
    this.#socket.destroy()
    this.#onClosed()
  }

  /** Whether the connection still works although its socket has closed, and so still counts. */
  get isRetained(): boolean {
    return this.#onRelease !== undefined
  }

  /** Keeps the permit after its socket has closed. `release` calls `onRelease`, also if a limit is the cause. */
  retain(onRelease: () => void): void {
    if (this.#isReleased) onRelease()
    else this.#onRelease = [...(this.#onRelease ?? []), onRelease]
  }

  /** Call this when the connection has ended. */
  release(): void {
    if (this.#isReleased) return
    const callbacks = this.#onRelease ?? []
    this.#leave()
    this.#isReleased = true
    this.#onRelease = undefined
    for (const callback of callbacks) callback()
  }

  #awaitLogin(): void {
    const { clock, limits } = this.#admission.options
    this.#loginByMs = clock.monotonicMs() + limits.loginMs
    this.#requestsLeft = ConnectionLimits.unauthenticatedRequestsMax
    this.setBuffered(0)
  }

  #leave(): void {
    this.#buffers.release()
    if (this.user === undefined) this.#admission.unauthenticated.delete(this)
    else this.#admission.connections.release(this.user, 1)
  }
}
