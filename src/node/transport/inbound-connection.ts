/**
 * An incoming connection. The other node identifies itself and then sends messages. Its data is not
 * trusted: the first invalid byte closes the connection. If the peer does not read its responses,
 * this node stops reading from it.
 */

import type { Socket } from 'node:net'
import { plainBytes } from '../../base/bytes.ts'
import type { Respond } from '../../cluster/replica/peer-network.ts'
import { ConnectionLimits, PeerLimits } from '../../config.ts'
import { countCopied } from '../../os/garbage.ts'
import { encodeFrame, FrameDecoder, type FrameFault, FrameType, frameHeaderBytes, responseBytesMax } from './frame.ts'
import {
  commonVersion,
  encodeRefused,
  expectsMember,
  type HandshakeRefusal,
  type Hello,
  handshakeBytesMax,
  hasOtherFormat,
  helloCodec,
  identityMismatch,
  versionMismatch,
  welcomeCodec,
} from './handshake.ts'
import { MessageReader } from './message-reader.ts'
import type { PeerContext } from './peer-context.ts'
import type { PeerProblem } from './peer-counters.ts'

const unreadBytesMax = 16 * 1024
/**
 * Maximum silence on a connection. Within this time, a live peer pings its bulk connection, and
 * closes its idle probe connection.
 */
const silenceMsMax = {
  bulk: PeerLimits.pingMs + 2 * PeerLimits.deadMs,
  probe: PeerLimits.probeIdleMs + PeerLimits.deadMs,
} as const

export class InboundConnection {
  readonly #context: PeerContext
  readonly #socket: Socket
  readonly #admit: (connection: InboundConnection, hello: Hello) => HandshakeRefusal | undefined
  readonly #decoder: FrameDecoder
  readonly #messages: MessageReader
  readonly #openedMs: number
  /** Time at which the peer last sent anything. */
  heardMs: number
  #isEnded = false
  /** Time at which `renew` ended this side of the connection. */
  #leftMs = Number.POSITIVE_INFINITY
  /** Reading is paused until the previous connection has ended. */
  #isPaused = false
  /** The peer's hello. Undefined until the peer is admitted. */
  peer: Hello | undefined

  /** `admit` is called after all other checks and may refuse the peer. */
  constructor(
    context: PeerContext,
    socket: Socket,
    admit: (connection: InboundConnection, hello: Hello) => HandshakeRefusal | undefined,
  ) {
    this.#context = context
    this.#socket = socket
    this.#admit = admit
    this.#decoder = new FrameDecoder(handshakeBytesMax, context.receiveBudget)
    this.#messages = new MessageReader(PeerLimits.messageBytesMax, context.receiveBudget)
    this.#openedMs = context.nowMs()
    this.heardMs = this.#openedMs
    socket.setNoDelay(true)
    socket.on('error', () => socket.destroy())
    socket.on('close', () => this.#end())
    socket.on('drain', () => this.#isPaused || socket.resume())
    socket.on('data', (chunk: Buffer) => this.#take(plainBytes(chunk)))
  }

  tick(nowMs: number): void {
    if (this.peer === undefined) {
      if (nowMs - this.#openedMs > PeerLimits.handshakeMs) this.close('handshakeTimeout')
    } else if (nowMs - this.heardMs > silenceMsMax[this.peer.priority]) this.close('dead')
    else if (nowMs - this.#leftMs > PeerLimits.handshakeMs) this.close('overstays')
  }

  /** Asks the peer to open a new connection. Messages on this one are still received until it ends. */
  renew(): void {
    if (this.#isEnded || this.#leftMs < Number.POSITIVE_INFINITY) return
    this.#leftMs = this.#context.nowMs()
    this.#socket.end()
  }

  /** Whether the peer was asked to open a new connection, while this one may still have unread messages. */
  get isLeft(): boolean {
    return !this.#isEnded && this.#leftMs < Number.POSITIVE_INFINITY
  }

  /**
   * Pauses reading until the previous connection has ended, so that all messages arrive in the
   * order in which they were sent.
   */
  follow(before: InboundConnection): void {
    this.#isPaused = true
    this.#socket.pause()
    before.#socket.once('close', () => {
      this.#isPaused = false
      this.#socket.resume()
    })
  }

  /** Closes the connection. Counts and logs `problem` if there is one. */
  close(problem?: PeerProblem): void {
    // A refused connection may still be open to deliver the reason. It has been counted already.
    if (problem !== undefined && !this.#isEnded) {
      this.#context.counters.count('in', problem)
      if (problem !== 'replaced') this.#context.warn(this.peer?.address ?? `${this.#socket.remoteAddress}`, problem)
    }
    this.#end()
    this.#socket.destroy()
  }

  #end(): void {
    this.#isEnded = true
    this.#decoder.end()
    this.#messages.end()
  }

  #take(bytes: Uint8Array): void {
    if (this.#isEnded) return
    const { counters, nowMs } = this.#context
    counters.bytesReceived += bytes.length
    this.heardMs = nowMs()
    const fault = this.#decoder.push(bytes, (type, frame, start, end) => {
      counters.framesReceived++
      countCopied(end - start)
      return this.#takeFrame(type, frame, start, end)
    })
    if (fault !== undefined) this.close(fault)
  }

  #takeFrame(type: number, frame: Uint8Array, start: number, end: number): FrameFault | undefined {
    if (this.peer === undefined) return type === FrameType.hello ? this.#takeHello(frame.subarray(start, end)) : 'type'
    if (type === FrameType.messages) return this.#takeMessages(frame, start, end)
    if (type !== FrameType.ping) return 'type'
    if (end - start !== 4) return 'content'
    this.#write(encodeFrame(this.#decoder.version, FrameType.pong, frame.subarray(start, end)))
    if (this.#socket.writableLength > unreadBytesMax) this.#socket.pause()
    return undefined
  }

  /** Created once per connection, because it is passed along with every message. */
  readonly #response: Respond = (message) => {
    const isRead = this.#socket.writableLength <= unreadBytesMax
    if (this.#isEnded || !this.#socket.writable || !isRead || message.length > responseBytesMax) return false
    this.#write(encodeFrame(this.#decoder.version, FrameType.response, message))
    return true
  }

  #takeMessages(frame: Uint8Array, start: number, end: number): FrameFault | undefined {
    const { receive, counters } = this.#context
    const from = this.peer!
    return this.#messages.read(frame, start, end, (message) => {
      counters.messagesReceived++
      receive(from, message, this.#response)
    })
  }

  #takeHello(payload: Uint8Array): FrameFault | undefined {
    const hello = helloCodec.decode(payload)
    if (hello === undefined) {
      if (!hasOtherFormat(payload)) return 'content'
      this.#refuse(undefined, 'version', 'its handshake has another format')
      return undefined
    }
    const { nodeId, address, clusterId, isProven, versions, counters } = this.#context
    const self = { nodeId, clusterId: clusterId() }
    const isSelf = hello.nodeId === nodeId && hello.address === address()
    if (isSelf) counters.selfGreetings++
    const mismatch = identityMismatch(self, hello)
    if (mismatch === 'cluster' && this.#givesWayTo(hello)) {
      this.#refuse(hello, 'closing', undefined, true)
      return undefined
    }
    const version = commonVersion(versions(), hello.versions)
    // The version of another cluster says nothing about whether the peer can take part in its own.
    if (version === undefined) {
      const reason = mismatch ?? (self.clusterId === undefined ? 'version' : 'clusterVersion')
      this.#refuse(hello, reason, mismatch === undefined ? versionMismatch(versions(), hello.versions) : undefined)
      return undefined
    }
    const reason = mismatch ?? (isProven(this.#socket, hello.nodeId) ? this.#admit(this, hello) : 'certificate')
    if (reason !== undefined) {
      this.#refuse(hello, reason, undefined, isSelf)
      return undefined
    }
    this.peer = hello
    this.#decoder.version = version
    this.#decoder.payloadBytesMax = PeerLimits.frameBytesMax - frameHeaderBytes
    this.#write(encodeFrame(0, FrameType.welcome, welcomeCodec.encode({ ...self, version })))
    return undefined
  }

  /** Returns whether this node stops for the sender of a hello, which is in another cluster. */
  #givesWayTo(hello: Hello): boolean {
    const { isProven, givesWayTo } = this.#context
    const { nodeId, clusterId, address } = hello
    return expectsMember(hello) && isProven(this.#socket, nodeId) && givesWayTo({ clusterId: clusterId!, address })
  }

  /** Sends the reason to the peer and closes the connection. `isQuiet`: the peer is not at fault. */
  #refuse(hello: Hello | undefined, reason: HandshakeRefusal, more?: string, isQuiet = false): void {
    const { counters, warn, versions } = this.#context
    counters.count('in', reason)
    if (!isQuiet) warn(hello?.address ?? `${this.#socket.remoteAddress}`, reason, more)
    this.#end()
    const frame = encodeFrame(0, FrameType.refused, encodeRefused({ reason, versions: versions() }))
    this.#socket.end(frame)
    // Keep the connection open briefly, so that the peer can read the reason. Incoming data is
    // discarded.
    setTimeout(() => this.#socket.destroy(), ConnectionLimits.lingerMs).unref()
  }

  #write(frame: Uint8Array): void {
    if (!this.#socket.writable) return
    this.#context.counters.framesSent++
    this.#context.counters.bytesSent += frame.length
    this.#socket.write(frame)
  }
}
