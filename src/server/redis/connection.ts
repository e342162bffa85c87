/**
 * One connection of a Redis client:
 *
 *     socket -> redis/request-parser.ts -> calls.ts -> pipeline.ts -> redis/reply.ts -> socket
 *
 * Many clients send a whole pipeline before they read. So replies may pile up while the thread's
 * budget has space. Beyond that the connection stops reading, and a subscriber is closed.
 *
 * The scheduler decides when commands start (scheduler.ts). The permit limits a connection without a
 * login, and the memory that no other budget counts (admission.ts).
 */
import type { Socket } from 'node:net'
import { ByteWriter } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { freeBuffer, freeUnread } from '../../os/free-memory.ts'
import { keptTextOf } from '../../redis/binary-text.ts'
import type { Args } from '../../redis/command.ts'
import { Refusal, type Reply, type RespVersion, replyBytes, writeReply } from '../../redis/reply.ts'
import { RespRequestParser } from '../../redis/request-parser.ts'
import { type Permit, smallBufferBytes, tooManyConnections } from '../admission.ts'
import type { Secret } from '../auth/authenticator.ts'
import type { Caller } from '../auth/caller.ts'
import { Counter } from '../client-counters.ts'
import type { ProtocolConnection } from '../protocol.ts'
import { Schedule, type Scheduler } from '../scheduler.ts'
import { Reservation } from '../shared-budget.ts'
import { callOf } from './calls.ts'
import type { CommandCall, RedisClient, RedisServer, Transaction } from './client.ts'
import { endTransaction, queueInTransaction } from './commands/transactions.ts'
import { refusalOf } from './errors.ts'
import { RedisLogin } from './login.ts'
import { mayWrite, RedisPipeline } from './pipeline.ts'
import { commonSlotOf } from './slots.ts'

/** Input and replies of a connection up to this size need no space in the thread's budgets. */
const smallBytesMax = 128 * 1024
/**
 * Maximum input to read ahead after a pause of the process, to see whether the client has closed
 * the connection meanwhile.
 */
const catchUpBytesMax = 512 * 1024
const commandBytesMaxWithoutLogin = 16 * 1024
const outputBytesKept = 16 * 1024
const deferredOverheadBytes = 256
/** A client is closed if it takes this long to send more of a large command, or to read. */
export const stalledMs = 30_000

const overloaded = new SunwiseError('OVERLOADED', 'Too many large commands are arriving at once; try again')
const tooManyCommands = new Refusal('NOAUTH Too many commands without a login. Send AUTH first')
const paused = new SunwiseError('TIMEOUT', 'The node was paused and did not start the command; send it again', {
  outcome: 'none',
})

export class RedisServerConnection implements RedisClient, ProtocolConnection {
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
  readonly schedule = new Schedule()
  readonly #permit: Permit
  readonly #scheduler: Scheduler
  readonly #login: RedisLogin
  readonly #parser = new RespRequestParser()
  readonly #pipeline: RedisPipeline
  readonly #output = new ByteWriter()
  /** A parsed command that waits for all earlier ones. */
  #waiting: Args | undefined
  /** Whether the parser has no whole command. */
  #needsInput = true
  #isAdvancing = false
  /** Whether the turn ended before the next command could start. */
  #wasInterrupted = false
  /**
   * Whether commands wait until the thread has read the input that arrived during a pause of the
   * process.
   */
  #isCatchingUp = false
  /**
   * Whether the buffered input waited through a long pause. Its client may have timed out, so the
   * connection refuses the writes in that input.
   */
  #isLate = false
  #hasEnded = false
  /** No further command starts, and the connection closes after the last reply. */
  #isClosing = false
  /** Memory for input and for replies that is reserved in the thread's budgets. */
  readonly #inputMemory: Reservation
  readonly #replyMemory: Reservation
  /** Whether the unsent bytes of the latest flush count towards a memory limit. */
  #awaitsSocket = false
  /** Memory of the messages that wait for the connection's turn. Commands and replies wait behind them. */
  #deferredBytes = 0
  /** When the socket last completed a write, or had nothing to write. */
  #writtenAtMs: number

  constructor(server: RedisServer, id: number, socket: Socket, permit: Permit) {
    const { authenticator, clock, scheduler } = server.services
    this.server = server
    this.id = id
    this.socket = socket
    this.connectedAtMs = this.activeAtMs = this.#writtenAtMs = clock.monotonicMs()
    this.#scheduler = scheduler
    this.#permit = permit
    this.#inputMemory = new Reservation(server.services.admission.bodies)
    this.#replyMemory = new Reservation(server.services.admission.responses)
    this.#login = new RedisLogin(authenticator, socket.remoteAddress, () => {
      // The user's rights have changed, and may no longer allow its subscriptions or queued
      // commands.
      if (this.subscriptions > 0 || this.transaction !== undefined) socket.destroy()
    })
    this.#pipeline = new RedisPipeline(this, this.#onReply)
    this.#followLogin()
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

  get user(): string | undefined {
    return this.#permit.user
  }

  async logIn(secret: Secret): Promise<void> {
    const before = this.caller?.name
    await this.#login.logIn(secret)
    if (!this.#followLogin()) {
      this.quit()
      throw tooManyConnections
    }
    // After a change of user, the subscriptions would outlive the rights of the user who made them.
    if (this.subscriptions > 0 && this.caller?.name !== before) this.quit()
  }

  logOut(): void {
    this.#login.logOut()
  }

  /**
   * Updates the permit with the current user. Returns false, and logs out, if that user has too
   * many connections.
   */
  #followLogin(): boolean {
    const { caller } = this
    if (caller !== undefined && this.#permit.logIn(caller.name)) return true
    this.logOut()
    this.#permit.logOut()
    return caller === undefined
  }

  quit(): void {
    this.#isClosing = true
  }

  push(message: Reply): void {
    if (this.#deferredBytes > 0) return this.pushLater(message, replyBytes(message))
    if (!this.#mayReceive) return
    this.#takeReplies()
    this.#write(message)
    this.#scheduler.add(this)
  }

  pushLater(message: Reply, bytes: number): void {
    if (!this.#mayReceive) return
    // The confirmation of a subscription must go before its first message.
    for (let reply = this.#pipeline.takeReply(); reply !== undefined; reply = this.#pipeline.takeReply())
      this.#writeLater(reply, replyBytes(reply))
    this.#writeLater(message, bytes)
    this.#countBuffers()
  }

  get #mayReceive(): boolean {
    return this.caller?.may('read') === true && this.socket.writable
  }

  #write(message: Reply): void {
    if (!this.#hasOutputSpace) return void this.socket.destroy()
    writeReply(this.#output, message, this.version)
    if (this.#output.length > smallBytesMax) this.#flush()
  }

  #writeLater(message: Reply, bytes: number): void {
    this.#deferredBytes += deferredOverheadBytes + bytes
    this.#scheduler.defer(this, () => {
      this.#deferredBytes -= deferredOverheadBytes + bytes
      if (this.#mayReceive) this.#write(message)
      else this.socket.destroy()
    })
  }

  // Input.

  #receive(chunk: Buffer): void {
    if (this.#isClosing || this.socket.destroyed) return this.#discard(chunk)
    const { listener, services } = this.server
    listener.arrivals++
    services.counters.add(Counter.requestBytes, chunk.length)
    this.activeAtMs = services.clock.monotonicMs()
    this.#parser.push(chunk.toString('latin1'))
    freeBuffer(chunk)
    this.#needsInput = false
    listener.pauses.poll()
    if (listener.pauses.isCatchingUp && !this.#isCatchingUp) this.#catchUp()
    this.#scheduler.serve(this)
    const bytesMax = this.#permit.bufferBytesMax(this.#isCatchingUp ? catchUpBytesMax : smallBytesMax)
    if (!this.#needsInput && this.#parser.pendingBytes > bytesMax) this.socket.pause()
    this.#countBuffers()
  }

  #discard(chunk: Buffer): void {
    freeBuffer(chunk)
    if (!this.socket.destroyed && !this.#scheduler.mayWork(this)) this.socket.pause()
  }

  /**
   * Delays commands after a pause of the process, until pending input is read. The client may have
   * timed out meanwhile, and written the same keys elsewhere (pause-detector.ts).
   */
  #catchUp(): void {
    this.#isCatchingUp = true
    this.server.listener.pauses.whenCaughtUp((pausedMs) => {
      this.#isCatchingUp = false
      this.#isLate ||= pausedMs >= Limits.timeoutMsDefault
      if (this.#hasEnded) this.#abandon()
      else this.#scheduler.advance(this)
    })
  }

  /**
   * Handles the end of the input. A client may close its side and still read replies, so its
   * commands continue for a moment. Then they are aborted, because the client may be gone.
   */
  #onEnd(): void {
    this.#hasEnded = true
    this.#scheduler.advance(this)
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
    this.#inputMemory.release()
    this.#replyMemory.release()
    // A pending login still refers to this connection.
    this.#parser.clear()
    freeUnread(this.socket)
  }

  // Commands.

  startRequests(): void {
    if (this.#isAdvancing || this.signal.aborted) return
    this.#isAdvancing = true
    while (this.#startNext());
    // After an interrupted turn, wait: more commands may join the slot queues in the next turn.
    if (!this.#wasInterrupted) this.#pipeline.startSlotQueues()
    this.#isAdvancing = false
  }

  /** Does all that can be done now: starts commands, sends replies, or closes the connection. */
  advance(): void {
    if (this.#isAdvancing || this.signal.aborted) return
    this.startRequests()
    const wasBlocked = !this.#needsInput && !this.#isClosing
    if ((this.#takeReplies() || this.#output.length > 0) && wasBlocked) this.#scheduler.add(this)
    this.#flush()
    if (this.#isClosing) this.socket.resume()
    else if (this.#needsInput) this.#awaitInput()
    this.#countBuffers()
    const isDone = this.#pipeline.isEmpty && this.#deferredBytes === 0
    if (isDone && (this.#isClosing || (this.#hasEnded && this.#needsInput))) this.#close()
  }

  /** Returns false if the connection has to wait. */
  #startNext(): boolean {
    const pipeline = this.#pipeline
    this.#wasInterrupted = false
    if (this.#needsInput || this.#isClosing || this.#deferredBytes > 0) return false
    // A login must not wait: the connections that arrive meanwhile would displace it (admission.ts).
    if (this.#isCatchingUp && this.user !== undefined) return false
    this.#takeReplies()
    if (!pipeline.hasCapacity || !this.#hasOutputSpace) return false
    this.#wasInterrupted = this.#parser.pendingBytes > 0 && !this.#scheduler.mayWork(this)
    if (this.#wasInterrupted) return false
    this.#followLogin()
    const isStranger = this.user === undefined
    const bytesMax = isStranger ? commandBytesMaxWithoutLogin : Limits.redisRequestBytesMax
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
    if (!this.#permit.hasRequestsLeft) return this.#dismiss(tooManyCommands)
    this.#permit.countRequest()
    // From here on, the pipeline or the transaction accounts for the command's memory.
    this.#inputMemory.release()
    const bytes = this.#parser.commandBytes
    // A pending login must not keep the input alive that it arrived with.
    const call = this.#checked(callOf(this, isStranger ? args.map(keptTextOf) : args))
    const reply = queueInTransaction(this, call, bytes) ?? call
    if (reply !== call || call instanceof Refusal) {
      pipeline.addReply(reply as Reply)
      return true
    }
    const slot = commonSlotOf(call.keys)
    if (slot !== undefined && call.command.group !== 'transactions') pipeline.addToSlotQueue(call, bytes, slot)
    else if (pipeline.isEmpty) pipeline.addAlone(call, bytes)
    else {
      this.#waiting = args
      if (bytes > smallBytesMax && this.user !== undefined) this.#inputMemory.resize(this.user, bytes)
    }
    return this.#waiting === undefined
  }

  /** Refuses a command that the state of this connection does not allow. */
  #checked(call: CommandCall | Refusal): CommandCall | Refusal {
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
    if (bytes <= smallBytesMax) this.#inputMemory.release()
    else if (this.user === undefined || !this.#inputMemory.resize(this.user, bytes)) {
      this.#dismiss(refusalOf(overloaded))
      return this.#scheduler.add(this)
    }
    if (this.socket.isPaused()) this.socket.resume()
  }

  /** Ends the connection with an error, after the replies to the earlier commands. */
  #dismiss(refusal: Refusal): false {
    this.#isClosing = true
    this.#parser.clear()
    this.#inputMemory.release()
    this.#pipeline.addReply(refusal)
    return false
  }

  get #waitingBytes(): number {
    return this.#waiting === undefined ? 0 : this.#parser.commandBytes
  }

  /** Reports the memory that is not reserved in the thread's budgets. */
  #countBuffers(): void {
    const input = Math.max(0, this.#parser.pendingBytes + this.#waitingBytes - this.#inputMemory.amount)
    const output = Math.max(0, this.#unsentBytes - this.#replyMemory.amount)
    this.#permit.setBuffered(input + output + this.#deferredBytes, this.socket.isPaused())
  }

  // Replies.

  readonly #onReply = (): void => {
    if (this.signal.aborted) return
    if (this.#pipeline.replyBytes > smallBytesMax) this.#reserveReplies()
    if (!this.#isAdvancing) this.#scheduler.add(this)
  }

  get #unsentBytes(): number {
    return this.#pipeline.replyBytes + this.#output.length + this.socket.writableLength
  }

  get #hasOutputSpace(): boolean {
    const bytes = this.#output.length + this.socket.writableLength
    if (bytes <= smallBufferBytes || bytes <= this.#permit.bufferBytesMax(smallBytesMax)) return true
    return this.user !== undefined && this.server.services.admission.responses.fits(this.user, bytes)
  }

  /** Encodes the replies that are next in order. Returns whether there were any. */
  #takeReplies(): boolean {
    let hasTaken = false
    while (!this.#pipeline.isEmpty && this.#deferredBytes === 0 && this.#hasOutputSpace) {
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
      // Write in pieces, so that each completed piece shows that a slow client makes progress.
      for (let at = 0; at < output.length; at += smallBytesMax) {
        const piece = Buffer.from(output.written.subarray(at, at + smallBytesMax))
        socket.write(piece, this.#onWritten)
        if (socket.writableLength === 0) freeBuffer(piece)
      }
      if (isFirst && socket.writableLength > 0) this.#writtenAtMs = this.server.services.clock.monotonicMs()
    }
    const grown = output.length > smallBytesMax ? Buffer.from(output.written.buffer) : undefined
    output.clear(outputBytesKept)
    if (grown !== undefined) freeBuffer(grown)
    this.#awaitsSocket = socket.writableLength > smallBufferBytes
    if (!this.signal.aborted) this.#reserveReplies()
  }

  readonly #onWritten = (): void => {
    if (!this.#awaitsSocket && this.socket.writableLength === 0) return
    this.#writtenAtMs = this.server.services.clock.monotonicMs()
    this.#scheduler.add(this)
  }

  /**
   * Reserves memory for unsent replies. If the thread's budget has no space, they count as buffers
   * of the connection.
   */
  #reserveReplies(): void {
    const bytes = this.#unsentBytes
    if (bytes <= smallBytesMax || this.user === undefined) this.#replyMemory.release()
    else if (!this.#replyMemory.resize(this.user, bytes)) this.#countBuffers()
  }

  // Closing.

  /** Further input is discarded for a moment, or the kernel would reset the connection and drop the replies. */
  #close(): void {
    const { socket } = this
    if (!socket.writable) return
    this.#isClosing = true
    socket.resume()
    socket.end(() => setTimeout(() => socket.destroy(), Limits.lingerMs).unref())
  }

  /**
   * Closes the connection after the running commands, because a busy client would never be idle. No
   * further command starts, so the client can safely resend all commands without a reply.
   */
  closeIfIdle(): void {
    this.#isClosing = true
    this.#scheduler.advance(this)
    const isSilent = this.server.services.clock.monotonicMs() - this.activeAtMs > Limits.lingerMs
    if (this.socket.writableFinished && isSilent) this.socket.destroy()
  }

  tick(nowMs: number): void {
    this.#followLogin()
    const isStalled =
      (this.socket.writableLength > 0 && nowMs - this.#writtenAtMs > stalledMs) ||
      (this.#inputMemory.amount > 0 && this.#needsInput && nowMs - this.activeAtMs > stalledMs)
    if (isStalled) this.socket.destroy()
  }
}
