/**
 * One connection of a Redis client:
 *
 *     socket -> redis/request-parser.ts -> calls.ts -> pipeline.ts -> redis/reply.ts -> socket
 *
 * Many clients send a whole pipeline before they read. So replies may pile up while the listener's
 * budget has space. Beyond that the connection stops reading, and a subscriber is closed.
 */
import type { Socket } from 'node:net'
import { ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { Args } from '../../redis/command.ts'
import { Refusal, type Reply, type RespVersion, writeReply } from '../../redis/reply.ts'
import { RequestParser } from '../../redis/request-parser.ts'
import type { Secret } from '../auth/authenticator.ts'
import type { Caller } from '../auth/caller.ts'
import { Counter } from '../client-counters.ts'
import type { ProtocolConnection } from '../protocol.ts'
import type { ScheduledConnection, Scheduler } from '../scheduler.ts'
import { callOf, commonSlotOf } from './calls.ts'
import type { Call, Client, RedisServer, Transaction } from './client.ts'
import { endTransaction, queueInTransaction } from './commands/transactions.ts'
import { refusalOf } from './errors.ts'
import { Login } from './login.ts'
import { mayWrite, Pipeline, turnMs } from './pipeline.ts'

/** Input and replies of a connection up to this size need no space in the listener's budgets. */
const smallBytesMax = 128 * 1024
/** After a pause, the end of the connection may wait behind this much input. */
const catchUpBytesMax = 512 * 1024
const commandBytesMaxWithoutLogin = 16 * 1024
const outputBytesKept = 16 * 1024
/** A client is closed if it takes this long to log in, to send more of a large command, or to read. */
export const stalledMs = 30_000

const overloaded = new SunwiseError('OVERLOADED', 'Too many large commands are arriving at once; try again')
const paused = new SunwiseError('TIMEOUT', 'The node was paused and did not start the command; send it again', {
  outcome: 'none',
})

export class Connection implements Client, ProtocolConnection, ScheduledConnection {
  readonly server: RedisServer
  readonly id: number
  readonly socket: Socket
  readonly signal = { aborted: false }
  readonly connectedAtMs: number
  readonly resets = new Set<() => void>()
  activeAtMs: number
  version: RespVersion = 2
  database = 0
  name = ''
  libraryName = ''
  libraryVersion = ''
  subscriptions = 0
  transaction: Transaction | undefined = undefined
  isScheduled = false
  readonly #scheduler: Scheduler
  readonly #login: Login
  readonly #parser = new RequestParser()
  readonly #pipeline: Pipeline
  readonly #output = new ByteWriter()
  /** A parsed command that waits for all earlier ones. */
  #waiting: Args | undefined
  /** Whether the parser has no whole command. */
  #needsInput = true
  #isAdvancing = false
  /** It waits for the end of a pause. */
  #isCatchingUp = false
  /** The input so far may be older than its client's patience. */
  #isLate = false
  #hasEnded = false
  /** No further command starts, and the connection closes after the last reply. */
  #isClosing = false
  /** What is reserved in the listener's budgets. */
  #inputBytes = 0
  #replyBytes = 0
  /** When the socket last took a write completely, or had none to take. */
  #writtenAtMs: number

  constructor(server: RedisServer, scheduler: Scheduler, id: number, socket: Socket) {
    const { authenticator, clock } = server.services
    this.server = server
    this.id = id
    this.socket = socket
    this.connectedAtMs = this.activeAtMs = this.#writtenAtMs = clock.monotonicMs()
    this.#scheduler = scheduler
    this.#login = new Login(authenticator, socket.remoteAddress, () => {
      // What it has subscribed to or queued may no longer be allowed.
      if (this.subscriptions > 0 || this.transaction !== undefined) socket.destroy()
    })
    this.#pipeline = new Pipeline(this, this.#onReply)
    server.clients.add(this)
    // Redis connections may be idle for ever, so only TCP can notice that a client has vanished.
    socket.setKeepAlive(true, stalledMs)
    socket.on('data', (chunk: Buffer) => this.#receive(chunk))
    socket.on('end', () => this.#onEnd())
    socket.on('error', () => {
      this.signal.aborted = true
    })
    socket.on('close', () => this.#onClose())
  }

  get caller(): Caller | undefined {
    return this.#login.caller
  }

  async logIn(secret: Secret): Promise<void> {
    const before = this.caller?.name
    await this.#login.logIn(secret)
    // Its subscriptions would outlive the rights of the user who made them.
    if (this.subscriptions > 0 && this.caller?.name !== before) this.quit()
  }

  logOut(): void {
    this.#login.logOut()
  }

  quit(): void {
    this.#isClosing = true
  }

  push(message: Reply): void {
    if (this.caller?.may('read') !== true || !this.socket.writable) return
    this.#takeReplies()
    if (!this.#hasOutputSpace) return void this.socket.destroy()
    writeReply(this.#output, message, this.version)
    if (this.#output.length > smallBytesMax) this.#flush()
    this.#scheduler.add(this)
  }

  // Input.

  #receive(chunk: Buffer): void {
    if (this.#isClosing) return
    const { listener, services } = this.server
    listener.arrivals++
    services.counters.add(Counter.requestBytes, chunk.length)
    this.activeAtMs = services.clock.monotonicMs()
    this.#parser.push(chunk.toString('latin1'))
    this.#needsInput = false
    listener.pauses.poll()
    if (listener.pauses.isCatchingUp && !this.#isCatchingUp) this.#catchUp()
    this.#scheduler.serve(this)
    const bytesMax = this.#isCatchingUp ? catchUpBytesMax : smallBytesMax
    if (!this.#needsInput && this.#parser.pendingBytes > bytesMax) this.socket.pause()
  }

  /** During a pause the client may have given up, and written the same keys elsewhere (pause-detector.ts). */
  #catchUp(): void {
    this.#isCatchingUp = true
    this.server.listener.pauses.whenCaughtUp((pausedMs) => {
      this.#isCatchingUp = false
      this.#isLate ||= pausedMs >= Limits.timeoutMsDefault
      if (this.#hasEnded) this.#abandon()
      else this.advance()
    })
  }

  /** A client may close its side and then read. One that has gone must not have its commands applied much later. */
  #onEnd(): void {
    this.#hasEnded = true
    this.advance()
    setTimeout(() => (this.#pipeline.isRunning || !this.#needsInput) && this.#abandon(), Limits.lingerMs).unref()
  }

  #abandon(): void {
    if (this.signal.aborted) return
    this.signal.aborted = true
    this.server.services.counters.add(Counter.abandoned)
    this.socket.destroy()
  }

  #onClose(): void {
    this.signal.aborted = true
    this.#isClosing = true
    this.server.clients.delete(this)
    endTransaction(this)
    for (const reset of [...this.resets]) reset()
    this.#reserveInput(0)
    this.#reserveReplies(0)
  }

  // Commands.

  startRequests(): void {
    if (this.#isAdvancing || this.signal.aborted) return
    this.#isAdvancing = true
    const isTurnOver = !this.#needsInput && this.#startCommands()
    if (!isTurnOver) this.#pipeline.startLanes()
    this.#isAdvancing = false
    if (isTurnOver) this.#scheduler.add(this)
  }

  /** Returns true if the turn has ended first. A single read of a large hash can take all of it. */
  #startCommands(): boolean {
    const { clock } = this.server.services
    const untilMs = clock.monotonicMs() + turnMs
    while (this.#startNext()) if (this.#parser.pendingBytes > 0 && clock.monotonicMs() > untilMs) return true
    return false
  }

  /** Does all that can be done now: starts commands, sends replies, or closes the connection. */
  advance(): void {
    if (this.#isAdvancing || this.signal.aborted) return
    this.startRequests()
    const wasBlocked = !this.#needsInput && !this.#isClosing
    if ((this.#takeReplies() || this.#output.length > 0) && wasBlocked) this.#scheduler.add(this)
    this.#flush()
    if (this.#needsInput && !this.#isClosing) this.#awaitInput()
    if (this.#pipeline.isEmpty && (this.#isClosing || (this.#hasEnded && this.#needsInput))) this.#close()
  }

  /** Returns false if the connection has to wait. */
  #startNext(): boolean {
    const pipeline = this.#pipeline
    if (this.#needsInput || this.#isClosing || this.#isCatchingUp) return false
    this.#takeReplies()
    if (!pipeline.hasCapacity || !this.#hasOutputSpace) return false
    const bytesMax = this.caller === undefined ? commandBytesMaxWithoutLogin : Limits.redisRequestBytesMax
    const args = this.#waiting ?? this.#parser.next(bytesMax)
    this.#waiting = undefined
    if (args instanceof Refusal) {
      this.server.services.counters.add(Counter.malformed)
      return this.#dismiss(args)
    }
    if (args === undefined) {
      this.#needsInput = true
      this.#isLate = false
      return false
    }
    const bytes = this.#parser.commandBytes
    const call = this.#checked(callOf(this, args))
    const reply = queueInTransaction(this, call, bytes) ?? call
    if (reply !== call || call instanceof Refusal) {
      pipeline.addReply(reply as Reply)
      return true
    }
    const slot = commonSlotOf(call.keys)
    if (slot !== undefined && call.command.group !== 'transactions') pipeline.addToLane(call, bytes, slot)
    else if (pipeline.isEmpty) pipeline.addAlone(call, bytes)
    else this.#waiting = args
    return this.#waiting === undefined
  }

  /** Refuses a command that the state of this connection does not allow. */
  #checked(call: Call | Refusal): Call | Refusal {
    if (call instanceof Refusal) return call
    const { command } = call
    if (this.#isLate && mayWrite(command)) {
      if (command.name !== 'exec') return refusalOf(paused)
      // EXEC must run to end its transaction.
      if (this.transaction?.queued !== undefined) this.transaction.isSpoiled = true
    }
    if (this.subscriptions === 0 || this.version === 3 || 'isForSubscribers' in command) return call
    const allowed = '(P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET'
    return new Refusal(`ERR Can't execute '${command.name}': only ${allowed} are allowed in this context`)
  }

  #awaitInput(): void {
    const bytes = this.#parser.pendingBytes
    const { bodyBudget } = this.server.listener
    const held = this.#inputBytes
    if (bytes > smallBytesMax && bytes > held && bodyBudget.bytes > held && !bodyBudget.fits(bytes)) {
      this.#dismiss(refusalOf(overloaded))
      return this.#scheduler.add(this)
    }
    this.#reserveInput(bytes > smallBytesMax ? bytes : 0)
    if (this.socket.isPaused()) this.socket.resume()
  }

  /** Ends the connection with an error, after the replies to the earlier commands. */
  #dismiss(refusal: Refusal): false {
    this.#isClosing = true
    this.#pipeline.addReply(refusal)
    return false
  }

  #reserveInput(bytes: number): void {
    const { bodyBudget } = this.server.listener
    bodyBudget.release(this.#inputBytes)
    bodyBudget.reserve(bytes)
    this.#inputBytes = bytes
  }

  // Replies.

  readonly #onReply = (): void => {
    if (this.signal.aborted) return
    if (this.#pipeline.replyBytes > smallBytesMax) this.#reserveReplies(this.#unsentBytes)
    if (!this.#isAdvancing) this.#scheduler.add(this)
  }

  get #unsentBytes(): number {
    return this.#pipeline.replyBytes + this.#output.length + this.socket.writableLength
  }

  get #hasOutputSpace(): boolean {
    const bytes = this.#output.length + this.socket.writableLength
    return bytes <= smallBytesMax || (this.caller !== undefined && this.server.listener.responseBudget.fits(bytes))
  }

  /** Encodes the replies that are next in order. Returns whether there were any. */
  #takeReplies(): boolean {
    let hasTaken = false
    while (!this.#pipeline.isEmpty && this.#hasOutputSpace) {
      const reply = this.#pipeline.takeReply()
      if (reply === undefined) break
      writeReply(this.#output, reply, this.version)
      if (this.#output.length > smallBytesMax) this.#flush()
      hasTaken = true
    }
    return hasTaken
  }

  #flush(): void {
    const { socket } = this
    const output = this.#output
    if (output.length > 0 && socket.writable) {
      this.server.services.counters.add(Counter.responseBytes, output.length)
      const isFirst = socket.writableLength === 0
      // Pieces show that a slow client makes progress.
      for (let at = 0; at < output.length; at += smallBytesMax) {
        socket.write(Buffer.from(output.written.subarray(at, at + smallBytesMax)), this.#onWritten)
      }
      if (isFirst && socket.writableLength > 0) this.#writtenAtMs = this.server.services.clock.monotonicMs()
    }
    output.clear(outputBytesKept)
    if (!this.signal.aborted) this.#reserveReplies(this.#unsentBytes)
  }

  readonly #onWritten = (): void => {
    if (this.#replyBytes === 0 && this.socket.writableLength === 0) return
    this.#writtenAtMs = this.server.services.clock.monotonicMs()
    this.#scheduler.add(this)
  }

  #reserveReplies(unsentBytes: number): void {
    const { responseBudget } = this.server.listener
    responseBudget.release(this.#replyBytes)
    this.#replyBytes = unsentBytes > smallBytesMax ? unsentBytes : 0
    responseBudget.reserve(this.#replyBytes)
  }

  // The end.

  /** Further input is discarded for a moment, or the kernel would reset the connection and drop the replies. */
  #close(): void {
    const { socket } = this
    if (!socket.writable) return
    this.#isClosing = true
    socket.resume()
    socket.end(() => setTimeout(() => socket.destroy(), Limits.lingerMs).unref())
  }

  /** A busy client is never idle. So no further command starts, and it may send again all that have no reply. */
  closeIfIdle(): void {
    this.#isClosing = true
    this.advance()
    const isSilent = this.server.services.clock.monotonicMs() - this.activeAtMs > Limits.lingerMs
    if (this.socket.writableFinished && isSilent) this.socket.destroy()
  }

  tick(nowMs: number): void {
    const isStalled =
      (this.socket.writableLength > 0 && nowMs - this.#writtenAtMs > stalledMs) ||
      (this.#inputBytes > 0 && this.#needsInput && nowMs - this.activeAtMs > stalledMs) ||
      (this.caller === undefined && !this.#pipeline.isRunning && nowMs - this.activeAtMs > stalledMs)
    if (isStalled) this.socket.destroy()
  }
}
