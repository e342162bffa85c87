/**
 * Requests to other nodes that wait for one answer. Each ends with the answer, at its deadline, or
 * when the connection to the node is lost.
 *
 * Ids start at a random number, so that answers to an earlier process match no request of this one.
 * An id is used again after 2^30 requests, long after its first request has ended.
 *
 * Has no thread of its own: the caller drives it with `receive`, `lost` and `tick`.
 */
import { BriefMap } from '../../base/brief-map.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { Clock, Random } from '../../env.ts'
import { messageOf } from '../checks.ts'
import type { Callback } from '../requests.ts'
import {
  type ComparedMessage,
  type CompareMessage,
  encodeNumbered,
  type ForwardedMessage,
  type ForwardMessage,
  type FoundMessage,
  firstRequestIds,
  type ListedMessage,
  type ListMessage,
  type PeerFailure,
  type Purpose,
  type ReadMessage,
  type Unnumbered,
  type WriteMessage,
  type WrittenMessage,
} from './peer-message.ts'
import type { Call, Throttle } from './replica.ts'

type RequestMessage = WriteMessage | ReadMessage | ForwardMessage | CompareMessage | ListMessage
type RequestType = RequestMessage['type']
type Answers = {
  readonly write: WrittenMessage
  readonly read: FoundMessage
  readonly forward: ForwardedMessage
  readonly compare: ComparedMessage
  readonly list: ListedMessage
}
/** A request without its id and purpose. */
export type PeerRequest<Type extends RequestType = RequestType> = Unnumbered<Extract<RequestMessage, { type: Type }>>

type Reply = Answers[RequestType]

/** A failed call to another node. */
export class CallError extends SunwiseError {
  /**
   * `unreachable`: nothing was sent. `refused`: the node replied with an error. `timeout`: the
   * deadline passed. `lost`: the connection was lost.
   */
  readonly reason: 'unreachable' | 'refused' | 'timeout' | 'lost'
  /** After a refused handoff: the number of hints that the node accepts at a time. */
  readonly credit: number

  constructor(reason: CallError['reason'], message: string, { code, outcome, quorum }: PeerFailure, credit = 0) {
    super(code, message, quorum === undefined ? { outcome } : { outcome, extra: quorum })
    this.reason = reason
    this.credit = credit
  }
}

type PendingCall = {
  readonly to: string
  readonly type: RequestType
  readonly deadlineMs: number
  readonly throttle: Throttle | undefined
  readonly done: Callback<never>
}

export type PeerCallsOptions = {
  readonly clock: Clock
  readonly random: Random
  /** Queues a message for a node. Returns false if it cannot be sent now. */
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

const answerTypes = {
  write: 'written',
  read: 'found',
  forward: 'forwarded',
  compare: 'compared',
  list: 'listed',
} as const
const idMask = 0x3fff_ffff

export class PeerCalls {
  readonly #options: PeerCallsOptions
  readonly #calls = new BriefMap<PendingCall>()
  /** Reused, because every request to a dead node fails this way, and stack traces are slow. */
  #unreachable: { readonly to: string; readonly error: CallError } | undefined
  #lastId: number

  constructor(options: PeerCallsOptions) {
    this.#options = options
    this.#lastId = options.random.u32() & idMask
  }

  /** Number of requests that wait for an answer. */
  get pendingCount(): number {
    return this.#calls.size
  }

  /** Sends a request once the call's throttle admits it. Calls `done` exactly once. */
  ask<Request extends PeerRequest>(
    to: string,
    request: Request,
    call: Call,
    done: Callback<Answers[Request['type']]>,
  ): void {
    const { purpose, throttle } = call
    const { type } = request
    const requestId = this.#nextId(purpose)
    const bytes = encodeNumbered(request, requestId, purpose === 'client' ? undefined : purpose)
    if (throttle === undefined) this.#send(to, type, requestId, bytes, call, done)
    else throttle.admit(bytes.length, () => this.#send(to, type, requestId, bytes, call, done))
  }

  #nextId(purpose: Purpose): number {
    this.#lastId = (this.#lastId + 1) & idMask
    return firstRequestIds[purpose] + this.#lastId
  }

  #send(to: string, type: RequestType, requestId: number, bytes: Uint8Array, call: Call, done: Callback<never>): void {
    const { clock, send } = this.#options
    if (!send(to, bytes)) return done(this.#cannotReach(to), undefined)
    const { timeoutMs, throttle } = call
    this.#calls.set(requestId | 0, { to, type, deadlineMs: clock.monotonicMs() + timeoutMs, throttle, done })
  }

  #cannotReach(to: string): CallError {
    if (this.#unreachable?.to !== to) {
      const error = new CallError('unreachable', `Cannot reach ${to}`, { code: 'QUORUM_NOT_MET', outcome: 'none' })
      this.#unreachable = { to, error }
    }
    return this.#unreachable.error
  }

  /** Handles a reply. Returns false if no request here waits for it. */
  receive(from: string, reply: Reply): boolean {
    const call = this.#calls.get(reply.requestId | 0)
    if (call === undefined || call.to !== from || answerTypes[call.type] !== reply.type) return false
    this.#calls.delete(reply.requestId | 0)
    call.throttle?.charge(sizeOf(reply))
    const { failure } = reply
    if (failure === undefined) call.done(undefined, reply as never)
    else {
      const credit = reply.type === 'written' ? reply.credit : 0
      call.done(new CallError('refused', `${messageOf(failure.code)} (${from})`, failure, credit), undefined)
    }
    return true
  }

  /**
   * The connection to a node was lost. `hasEnded`: its process has ended. Otherwise it may still
   * begin a forwarded write, so that one waits for its deadline.
   */
  lost(node: string, hasEnded: boolean): void {
    for (const [requestId, call] of this.#calls) {
      if (call.to === node && (hasEnded || call.type !== 'forward')) this.#abort(requestId, call, 'lost')
    }
  }

  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [requestId, call] of this.#calls) {
      if (call.deadlineMs <= nowMs) this.#abort(requestId, call, 'timeout')
    }
  }

  #abort(requestId: number, { to, type, done }: PendingCall, reason: 'timeout' | 'lost'): void {
    this.#calls.delete(requestId)
    const message =
      reason === 'lost' ? `Lost the connection to ${to} before it answered` : `${to} did not answer before the deadline`
    // The node may have applied a write.
    const outcome = type === 'write' || type === 'forward' ? 'unknown' : 'none'
    done(new CallError(reason, message, { code: 'TIMEOUT', outcome }), undefined)
  }
}

/** Returns the approximate size of a reply in bytes. */
function sizeOf(reply: Reply): number {
  if (reply.type === 'compared') return 64 + reply.clock.length + reply.attested.length + reply.answer.length
  if (reply.type === 'listed') return 64 + reply.entries.length
  return 64 + (reply.type === 'found' ? (reply.set?.length ?? 0) : 0)
}
