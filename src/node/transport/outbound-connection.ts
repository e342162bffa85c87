/**
 * Sends messages to one address. The link connects when there is something to send, says hello, and
 * writes queued messages one frame at a time. In the other direction the connection carries only
 * the handshake, pongs and short responses. For other messages the peer dials its own connection.
 *
 *   down -> dialing -> greeting -> up -> leaving -> down
 *
 * After a failure the link backs off (`down`) for a random time and accepts no messages. The
 * maximum backoff grows with each failure, and the minimum is always 0 (full jitter).
 *
 * Messages arrive in order and at most once. A lost connection drops all queued and in-flight
 * messages. If no connection was established, queued messages are returned to the sender instead. A
 * connection is dead if a written ping gets no response, or if writing makes no progress. A slow
 * peer that still reads is not dead.
 *
 * Either side may end a connection on purpose. Messages already written are still delivered, and
 * the connection never ends in the middle of a message. The link connects again when the other side
 * has closed the connection, too, and sends what was queued meanwhile. So no message is lost.
 *
 * A link with probe priority prefers a new connection to waiting. It never backs off, and a ping
 * follows its messages. If that ping or a phase of the handshake is late (response-timeout.ts), the
 * next message drops the connection and its queue, and dials again. TCP doubles its pause after
 * each lost packet, so after a partition the old connection may stay silent for minutes.
 *
 * A link with bulk priority waits longer, because replacing a connection loses its messages. The
 * connection is replaced early only if the peer fell silent on all connections, is heard again, and
 * still does not respond on this one.
 */

import type { Socket } from 'node:net'
import { backoffDelay } from '../../base/backoff.ts'
import { plainBytes, u32Bytes } from '../../base/bytes.ts'
import { PeerLimits } from '../../config.ts'
import type { Priority } from '../../env.ts'
import { encodeFrame, FrameDecoder, type FrameFault, FrameType, pingSequenceIn, responseBytesMax } from './frame.ts'
import {
  commonVersion,
  decodeRefused,
  handshakeBytesMax,
  helloCodec,
  identityMismatch,
  versionMismatch,
  welcomeCodec,
} from './handshake.ts'
import { parsePeerAddress } from './peer-address.ts'
import type { PeerContext } from './peer-context.ts'
import type { PeerProblem } from './peer-counters.ts'
import { ResponseTimeout } from './response-timeout.ts'
import { SendQueue } from './send-queue.ts'

/** Bytes that can wait for one peer. `send` refuses more, except for one message that is larger than this limit. */
export const peerQueueBytesMax = 16 * 1024 * 1024
/** Bytes that can wait for a probe connection. */
const probeQueueBytesMax = 256 * 1024
/**
 * If a message arrives from a peer that this node has been dialing for longer than this, the node
 * aborts the attempt and dials again. After `peerSilenceMs`, an open connection gets this long to
 * show that it works.
 */
export const peerRedialMs = 500
/** If a peer sends nothing for this long after a message to it, its connection may be stuck. */
export const peerSilenceMs = 1_500
/** A bulk connection without messages for this long is closed. */
export const peerIdleMs = 600_000
/**
 * Upper bound of the random pause after a bulk connection was lost. Each failed attempt doubles
 * it, up to `peerBackoffMsMax`.
 */
const backoffMsMin = 100
const peerBackoffMsMax = 5_000

/**
 * Maximum number of consecutive connections that may be closed cleanly soon after they opened.
 * Beyond that, the link backs off as after a failure.
 */
const shortStaysMax = 3

export class OutboundConnection {
  readonly address: string
  readonly #priority: Priority
  readonly #context: PeerContext
  readonly #queue: SendQueue
  #state: 'down' | 'dialing' | 'greeting' | 'up' | 'leaving' = 'down'
  #socket: Socket | undefined
  #decoder: FrameDecoder
  /** Time at which the current state began, and time at which the link last came up. */
  #sinceMs = 0
  #upMs = 0
  /** Time at which the last phase of opening or ending the connection began. */
  #phaseBeganMs = 0
  readonly #responseTimeout = new ResponseTimeout()
  #failures = 0
  #backoffUntilMs = 0
  #flushIsDue = false
  /** The connection must be replaced by a new one. */
  #isOutdated = false
  /** The peer ended the last connection. Whether it still runs is unknown until the next connection is up. */
  #isPeerStateUnknown = false
  /** The ping that has no response yet. `isWritten`: the system has accepted it. */
  #ping: { readonly sequence: number; readonly atMs: number; isWritten: boolean } | undefined
  #pings = 0
  #pingDueMs = 0
  #progressMs = 0
  /** Time of the first message that was queued since the peer was last heard. Infinite if none. */
  #unheardSinceMs = Number.POSITIVE_INFINITY
  /** When to replace the connection, unless a pong arrives first. */
  #replaceAtMs = Number.POSITIVE_INFINITY
  usedMs: number
  #whenDrained: (() => void) | undefined
  /** Callbacks of `findDuplicateNode`, and the value of `counters.selfGreetings` at the last hello. */
  #waiters: ((isDuplicate: boolean) => void)[] = []
  #selfGreetings = 0
  /** Id of the node at the other end, from its welcome. */
  peerNodeId: string | undefined
  peerClusterId: string | undefined
  /** Milliseconds from the last ping to its response. */
  roundTripMs: number | undefined

  constructor(context: PeerContext, address: string, priority: Priority) {
    this.#context = context
    this.address = address
    this.#priority = priority
    this.usedMs = context.nowMs()
    this.#decoder = new FrameDecoder(handshakeBytesMax, context.receiveBudget)
    const queueBytesMax = priority === 'probe' ? probeQueueBytesMax : peerQueueBytesMax
    this.#queue = new SendQueue(
      { frameBytesMax: PeerLimits.frameBytesMax, messageBytesMax: PeerLimits.messageBytesMax, queueBytesMax },
      context.sendBudget,
    )
  }

  get isUp(): boolean {
    return this.#state === 'up'
  }

  /** The newest cluster version that both nodes support. Undefined while the link is not up. */
  get version(): number | undefined {
    return this.#state === 'up' ? this.#decoder.version : undefined
  }

  get queueBytes(): number {
    return this.#queue.bytes
  }

  /** Queues a copy of a message. Returns false if it was not accepted. */
  send(message: Uint8Array): boolean {
    const { counters } = this.#context
    if (this.#priority === 'probe') this.#dropIfUnresponsive()
    if ((this.#state === 'down' && !this.#begin()) || !this.#queue.push(message)) {
      counters.messagesRefused++
      return false
    }
    const nowMs = this.#context.nowMs()
    this.usedMs = nowMs
    this.#unheardSinceMs = Math.min(this.#unheardSinceMs, nowMs)
    counters.messagesSent++
    // Messages that follow before this write has ended share the next one.
    if (this.#state === 'up') this.#flush()
    return true
  }

  /** Starts to connect, unless the link is up or on its way. */
  probe(): void {
    this.#dropIfUnresponsive()
    this.usedMs = this.#context.nowMs()
    if (this.#state === 'down') this.#begin()
  }

  #dropIfUnresponsive(): void {
    if (this.#state === 'down') return
    const sinceMs = this.#state === 'up' ? this.#ping?.atMs : this.#phaseBeganMs
    if (sinceMs === undefined || this.#context.nowMs() - sinceMs <= this.#responseTimeout.delayMs) return
    this.#responseTimeout.grow()
    this.close()
  }

  /** Must be called about every 100 ms. */
  tick(nowMs: number): void {
    if (this.#state === 'dialing' || this.#state === 'greeting') {
      if (nowMs - this.#sinceMs > PeerLimits.handshakeMs) this.#fail('handshakeTimeout')
    } else if (this.#state === 'leaving') {
      // The peer has not read the last messages. They are lost.
      if (nowMs - this.#sinceMs > PeerLimits.handshakeMs) this.#fail('dead')
    } else if (this.#state === 'up') this.#tickUp(nowMs)
  }

  /**
   * Replaces the connection without losing messages. The node at the other end, or its certificate,
   * may have changed.
   */
  renew(): void {
    if (this.#state === 'down' || this.#state === 'leaving') return
    this.#isOutdated = true
    this.#flushSoon()
  }

  /**
   * Called when the peer has sent a message, so it is reachable. Ends the backoff, because the peer
   * may be waiting for a response.
   */
  heard(): void {
    this.#backoffUntilMs = 0
    // Only the TCP connect is repeated. A busy peer may need longer than this for each TLS handshake.
    if (this.#socket?.connecting === true && this.#context.nowMs() - this.#sinceMs > peerRedialMs) this.#dialAgain()
    const sinceMs = this.#unheardSinceMs
    if (sinceMs === Number.POSITIVE_INFINITY) return
    this.#unheardSinceMs = Number.POSITIVE_INFINITY
    if (this.#priority !== 'bulk' || this.#state !== 'up') return
    const nowMs = this.#context.nowMs()
    if (nowMs - sinceMs <= peerSilenceMs) return
    this.#replaceAtMs = nowMs + peerRedialMs + 2 * (this.roundTripMs ?? 0)
    if (this.#ping === undefined) this.#sendPing(nowMs)
  }

  /**
   * Replaces a pending connection attempt. The kernel retries less and less often, so after a
   * network failure it would reach the peer seconds too late.
   */
  #dialAgain(): void {
    const socket = this.#socket
    this.#forget()
    socket?.destroy()
    this.#begin()
  }

  /** Finds out whether another process with this node's id responds at the address. Also tries during a backoff. */
  findDuplicateNode(done: (isDuplicate: boolean) => void): void {
    this.#waiters.push(done)
    this.#backoffUntilMs = 0
    const isOnItsWay = this.#state === 'dialing' || this.#state === 'greeting'
    if (!isOnItsWay && (this.#state !== 'down' || !this.#begin())) this.#notifyWaiters({ isDuplicate: false })
  }

  /** Calls back when no message is queued or being written. */
  drained(done: () => void): void {
    if (this.#queue.isEmpty || this.#state === 'down') done()
    else this.#whenDrained = done
  }

  /** Ends the connection after the data that the system has already accepted. */
  end(): void {
    this.#socket?.end()
  }

  close(): void {
    const socket = this.#socket
    this.#lost()
    socket?.destroy()
  }

  /** Starts connecting. Returns false during a backoff. */
  #begin(): boolean {
    const nowMs = this.#context.nowMs()
    const to = parsePeerAddress(this.address)
    if (nowMs < this.#backoffUntilMs || to === undefined) return false
    this.#state = 'dialing'
    this.#sinceMs = nowMs
    this.#phaseBeganMs = nowMs
    this.#isOutdated = false
    this.#decoder = new FrameDecoder(handshakeBytesMax, this.#context.receiveBudget)
    const socket = this.#context.dial(to, this.#priority, () => this.#greet(socket))
    this.#socket = socket
    socket.setNoDelay(true)
    socket.on('connect', () => {
      this.#phaseBeganMs = this.#context.nowMs()
    })
    // The `close` event handles the error.
    socket.on('error', () => socket.destroy())
    socket.on('close', () => this.#socket === socket && this.#closed())
    socket.on('end', () => this.#peerLeaves(socket))
    socket.on('data', (chunk: Buffer) => this.#socket === socket && this.#take(plainBytes(chunk)))
    return true
  }

  #greet(socket: Socket): void {
    if (this.#socket !== socket || this.#state !== 'dialing') return
    const { nodeId, address, clusterId, versions, counters } = this.#context
    this.#state = 'greeting'
    this.#phaseBeganMs = this.#context.nowMs()
    this.#selfGreetings = counters.selfGreetings
    const hello = { versions: versions(), priority: this.#priority, clusterId: clusterId(), nodeId, address: address() }
    this.#write(encodeFrame(0, FrameType.hello, helloCodec.encode(hello)))
  }

  #take(bytes: Uint8Array): void {
    this.#context.counters.bytesReceived += bytes.length
    const fault = this.#decoder.push(bytes, (type, frame, start, end) => {
      this.#context.counters.framesReceived++
      return this.#takeFrame(type, frame.subarray(start, end))
    })
    if (fault !== undefined) this.#fail(fault)
  }

  #takeFrame(type: number, payload: Uint8Array): FrameFault | undefined {
    if (this.#state === 'up' || this.#state === 'leaving') {
      if (type === FrameType.pong) return this.#takePong(payload)
      return type === FrameType.response ? this.#takeResponse(payload) : 'type'
    }
    if (this.#state !== 'greeting') return 'type'
    if (type === FrameType.refused) {
      const refused = decodeRefused(payload)
      if (refused === undefined) return 'content'
      const { reason, versions } = refused
      const isOfVersion = reason === 'version' || reason === 'clusterVersion'
      this.#fail(reason, isOfVersion ? versionMismatch(this.#context.versions(), versions) : '')
      if (reason === 'clusterVersion') this.#context.foundOtherVersion(this.address, versions)
      return undefined
    }
    return type === FrameType.welcome ? this.#takeWelcome(payload) : 'type'
  }

  #takeWelcome(payload: Uint8Array): FrameFault | undefined {
    const welcome = welcomeCodec.decode(payload)
    if (welcome === undefined) return 'content'
    const { version } = welcome
    const { nodeId, clusterId, isProven, versions } = this.#context
    if (commonVersion(versions(), { oldest: version, newest: version }) === undefined) return 'version'
    const mismatch = identityMismatch({ nodeId, clusterId: clusterId() }, welcome)
    if (mismatch !== undefined || !isProven(this.#socket!, welcome.nodeId)) {
      this.#fail(mismatch ?? 'certificate')
      return undefined
    }
    const nowMs = this.#context.nowMs()
    this.#state = 'up'
    this.#isPeerStateUnknown = false
    this.#decoder.version = version
    this.#decoder.payloadBytesMax = responseBytesMax
    this.peerNodeId = welcome.nodeId
    this.peerClusterId = welcome.clusterId
    this.#upMs = nowMs
    this.#progressMs = nowMs
    this.#pingDueMs = nowMs
    this.#context.counters.connects++
    this.#notifyWaiters({ isDuplicate: false })
    this.#flushSoon()
    return undefined
  }

  #takePong(payload: Uint8Array): FrameFault | undefined {
    const ping = this.#ping
    if (ping === undefined || pingSequenceIn(payload) !== ping.sequence) return 'content'
    this.#ping = undefined
    this.#replaceAtMs = Number.POSITIVE_INFINITY
    this.#unheardSinceMs = Number.POSITIVE_INFINITY
    this.roundTripMs = this.#context.nowMs() - ping.atMs
    this.#responseTimeout.measured(this.roundTripMs)
    return undefined
  }

  #takeResponse(message: Uint8Array): undefined {
    this.#context.counters.messagesReceived++
    this.#context.receive({ nodeId: this.peerNodeId!, address: this.address }, message, undefined)
  }

  #tickUp(nowMs: number): void {
    const idleMs = this.#priority === 'probe' ? PeerLimits.probeIdleMs : peerIdleMs
    if (this.#queue.isEmpty && nowMs - this.usedMs > idleMs) return this.#leave()
    if (nowMs >= this.#replaceAtMs) return this.close()
    const ping = this.#ping
    if (ping !== undefined) {
      const sinceMs = ping.isWritten ? ping.atMs : this.#progressMs
      if (nowMs - Math.max(ping.atMs, sinceMs) > PeerLimits.deadMs) this.#fail('dead')
    } else if (nowMs >= this.#pingDueMs) this.#sendPing(nowMs)
  }

  #sendPing(nowMs: number): void {
    const ping = { sequence: ++this.#pings, atMs: nowMs, isWritten: false }
    this.#ping = ping
    this.#pingDueMs = this.#priority === 'probe' ? Number.POSITIVE_INFINITY : nowMs + PeerLimits.pingMs
    this.#write(encodeFrame(this.#decoder.version, FrameType.ping, u32Bytes(ping.sequence)), () => {
      ping.isWritten = true
    })
  }

  /** Sends queued messages at the end of this event loop iteration, so that they go out together. */
  #flushSoon(): void {
    if (this.#flushIsDue || this.#state !== 'up') return
    this.#flushIsDue = true
    setImmediate(() => {
      this.#flushIsDue = false
      if (this.#state === 'up') this.#flush()
    })
  }

  #flush(): void {
    if (this.#queue.isWriting) return
    if (this.#isOutdated && !this.#queue.isWithinMessage) return this.#leave()
    const frame = this.#queue.take(this.#decoder.version)
    if (frame === undefined) return
    this.#write(frame, () => {
      this.#queue.written()
      if (this.#queue.isEmpty) this.#notifyDrained()
      if (this.#state === 'up') this.#flush()
    })
    if (this.#priority !== 'probe') return
    if (this.#ping === undefined) this.#sendPing(this.#context.nowMs())
    else this.#pingDueMs = 0
  }

  #write(frame: Uint8Array, written: () => void = () => {}): void {
    const socket = this.#socket!
    this.#context.counters.framesSent++
    this.#context.counters.bytesSent += frame.length
    socket.write(frame, (error) => {
      if (error || this.#socket !== socket) return
      this.#progressMs = this.#context.nowMs()
      written()
    })
  }

  #fail(problem: PeerProblem, more?: string): void {
    const { counters } = this.#context
    counters.count('out', problem)
    // A node dials itself if the topology still lists a former member at its address.
    const isSelf = problem === 'sameNode' && counters.selfGreetings !== this.#selfGreetings
    if (!isSelf) this.#context.warn(this.address, problem, more)
    if (problem === 'sameNode') this.#notifyWaiters({ isDuplicate: !isSelf })
    this.close()
    if (problem === 'cluster') this.#context.foundOtherCluster(this.address, this.#priority)
  }

  /**
   * Ends this side of the connection, which closes when the peer has read everything and ends its
   * side, too. No frame may be in the middle of being written.
   */
  #leave(): void {
    this.#state = 'leaving'
    this.#sinceMs = this.#context.nowMs()
    this.#phaseBeganMs = this.#sinceMs
    this.#socket!.end()
  }

  /** Called when the peer half-closes the connection. The peer wants a new connection, or it is gone. */
  #peerLeaves(socket: Socket): void {
    if (this.#socket !== socket || this.#state === 'leaving') return
    if (this.#state !== 'up') return void socket.destroy()
    this.#isPeerStateUnknown = true
    this.renew()
  }

  #closed(): void {
    // If the peer was connected a moment ago, it has probably stopped, which needs no warning.
    if (this.#state === 'greeting' && !this.#isPeerStateUnknown) return this.#fail('silent')
    if (this.#state !== 'leaving') return this.#lost()
    this.#failures = this.#wasGood() ? 0 : this.#failures + 1
    if (this.#failures > shortStaysMax) return this.#lost()
    this.#forget()
    this.#context.counters.disconnects++
    // The connection ended between two messages, so the queued ones are complete. If the peer ended
    // a bulk connection, reconnect: a killed process looks just like a peer that wants a new one.
    if (!this.#queue.isEmpty || (this.#isPeerStateUnknown && this.#priority === 'bulk')) this.#begin()
  }

  /** Handles a lost connection. Messages in flight are lost with it. */
  #lost(): void {
    if (this.#state === 'down') return
    const { counters, random, nowMs, returned, lost } = this.#context
    const wasUp = this.#state === 'up' || this.#state === 'leaving'
    this.#failures = this.#state === 'up' && this.#wasGood() ? 0 : this.#failures + 1
    const backoffMsMax = backoffDelay({ first: backoffMsMin, max: peerBackoffMsMax }, this.#failures)
    if (this.#priority === 'bulk') this.#backoffUntilMs = nowMs() + (random.u32() / 0x1_0000_0000) * backoffMsMax
    this.#forget()
    counters.disconnects++
    const back = wasUp ? [] : this.#queue.giveBack()
    counters.messagesDropped += back.length + this.#queue.clear()
    this.#notifyDrained()
    this.#notifyWaiters({ isDuplicate: false })
    for (const message of back) returned(this.address, message)
    const isGone = wasUp || this.#isPeerStateUnknown
    this.#isPeerStateUnknown = false
    // Requests use only the bulk connection, so only its loss matters to their senders.
    if (isGone && this.#priority === 'bulk') lost(this.address)
  }

  #wasGood(): boolean {
    return this.#context.nowMs() - this.#upMs > peerBackoffMsMax
  }

  #forget(): void {
    this.#state = 'down'
    this.#socket = undefined
    this.#ping = undefined
    this.#replaceAtMs = Number.POSITIVE_INFINITY
    this.#unheardSinceMs = Number.POSITIVE_INFINITY
    this.roundTripMs = undefined
    this.#decoder.end()
  }

  #notifyWaiters({ isDuplicate }: { readonly isDuplicate: boolean }): void {
    for (const done of this.#waiters.splice(0)) done(isDuplicate)
  }

  #notifyDrained(): void {
    const done = this.#whenDrained
    this.#whenDrained = undefined
    done?.()
  }
}
