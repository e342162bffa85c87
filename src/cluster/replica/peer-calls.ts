/**
 * Sends requests that are not about a key to other nodes, and matches the responses to them.
 * Requests about keys use peer-packets.ts. Each request ends with the response, at its deadline, or
 * when the connection to the node is lost.
 *
 * Ids start at a random number, so that responses to an earlier process match no request of this
 * one. An id is used again after 2^30 requests, long after its first request has ended.
 *
 * Has no thread of its own: the caller drives it with `receive`, `lost` and `tick`.
 */

import { IntMap } from '../../base/collections/int-map.ts'
import { messageOf, SunwiseError } from '../../base/errors.ts'
import type { Clock, Random } from '../../env.ts'
import type { Callback } from '../../model/requests.ts'
import { lacksCapacity, type ReplicaRefusal, refusalsText } from '../request-errors.ts'
import { encodePartitionMessage, type PartitionRequest, type PartitionResponse } from './partition-messages.ts'
import type { ReplicaCall } from './replica.ts'

type RequestType = PartitionRequest['type']
type ResponseTo<Type extends RequestType> = Extract<PartitionResponse, { type: `${Type}Response` }>
/** A request without its id and purpose. */
export type PeerRequest = { [Type in RequestType]: Omit<PartitionRequest<Type>, 'requestId' | 'purpose'> }[RequestType]
/** An error as one node reports it to another. Its `extra` is not trusted. */
type PeerFailure = Pick<SunwiseError, 'code' | 'outcome'> & { readonly extra?: SunwiseError['extra'] }

/** A failed call to another node. */
export class CallError extends SunwiseError {
  /**
   * `unreachable`: nothing was sent. `refused`: the node responded with an error. `timeout`: the
   * deadline passed. `lost`: the connection was lost.
   */
  readonly reason: 'unreachable' | 'refused' | 'timeout' | 'lost'

  constructor(reason: CallError['reason'], message: string, { code, outcome, extra }: PeerFailure) {
    super(code, message, { outcome, extra })
    this.reason = reason
  }
}

/** Returns the error for a failure that a node has reported. */
export function refusedBy(node: string, failure: PeerFailure): CallError {
  const { needed, replicas, refusals } = failure.extra ?? {}
  const isRefusal = (each: ReplicaRefusal | null): boolean => typeof each?.node === 'string' && lacksCapacity(each.code)
  const isOfQuorum =
    typeof needed === 'number' && typeof replicas === 'number' && Array.isArray(refusals) && refusals.every(isRefusal)
  const message = isOfQuorum ? refusalsText(needed, replicas, refusals) : `${messageOf(failure.code)} (${node})`
  return new CallError('refused', message, failure)
}

export function cannotReach(node: string): CallError {
  return new CallError('unreachable', `Cannot reach ${node}`, { code: 'QUORUM_NOT_MET', outcome: 'none' })
}

/** Returns the error for a call without a response. The node may have applied a write. */
export function notAnswered(node: string, reason: 'timeout' | 'lost', isWrite: boolean): CallError {
  const message =
    reason === 'lost'
      ? `Lost the connection to ${node} before it responded`
      : `${node} did not respond before the deadline`
  return new CallError(reason, message, { code: 'TIMEOUT', outcome: isWrite ? 'unknown' : 'none' })
}

/** Calls whose messages have their own channel and format. */
export type SideCalls<Expected> = {
  /** Starts a call. `send` sends the request with this id. Calls `done` exactly once. */
  request(to: string, timeoutMs: number, send: (requestId: number) => void, done: Callback<Expected>): void
  /** Ends the call that a response belongs to, if it is still pending. */
  receive(from: string, requestId: number, response: Expected): void
}

type PendingCall = {
  readonly to: string
  /** The type of the response, or the `SideCalls` that expects it. */
  readonly expects: PartitionResponse['type'] | object
  readonly deadlineMs: number
  /** Undefined for side calls. */
  readonly options: ReplicaCall | undefined
  readonly done: Callback<never>
}

export type PeerCallsOptions = {
  readonly clock: Clock
  readonly random: Random
  /** Queues a message for a node. Returns false if it cannot be sent now. */
  readonly send: (node: string, bytes: Uint8Array) => boolean
}

const idMask = 0x3fff_ffff

export class PeerCalls {
  readonly #options: PeerCallsOptions
  readonly #calls = new IntMap<PendingCall>()
  #lastId: number

  constructor(options: PeerCallsOptions) {
    this.#options = options
    this.#lastId = options.random.u32() & idMask
  }

  /** Number of requests that wait for a response. */
  get pendingCount(): number {
    return this.#calls.size
  }

  /** Sends a request once the call's throttle admits it. Calls `done` exactly once. */
  request<Request extends PeerRequest>(
    to: string,
    request: Request,
    call: ReplicaCall,
    done: Callback<ResponseTo<Request['type']>>,
  ): void {
    const { purpose, throttle } = call
    const requestId = this.#nextId()
    const bytes = encodePartitionMessage({ ...request, requestId, purpose: purpose === 'client' ? undefined : purpose })
    const type: RequestType = request.type
    const send = (): void => {
      if (!this.#options.send(to, bytes)) return done(cannotReach(to), undefined)
      const deadlineMs = this.#options.clock.monotonicMs() + call.timeoutMs
      this.#calls.set(requestId | 0, { to, expects: `${type}Response`, deadlineMs, options: call, done })
    }
    if (throttle === undefined) send()
    else throttle.admit(bytes.length, send)
  }

  /** Returns the calls of another channel. Its responses cannot end the calls of other channels. */
  side<Expected>(): SideCalls<Expected> {
    const side: SideCalls<Expected> = {
      request: (to, timeoutMs, send, done) => {
        const requestId = this.#nextId()
        const deadlineMs = this.#options.clock.monotonicMs() + timeoutMs
        this.#calls.set(requestId | 0, { to, expects: side, deadlineMs, options: undefined, done })
        send(requestId)
      },
      receive: (from, requestId, response) => this.#take(from, requestId, side)?.done(undefined, response as never),
    }
    return side
  }

  #nextId(): number {
    this.#lastId = (this.#lastId + 1) & idMask
    return this.#lastId
  }

  /** Handles a response. Returns false if no request here waits for it. */
  receive(from: string, response: PartitionResponse): boolean {
    const call = this.#take(from, response.requestId, response.type)
    if (call === undefined) return false
    call.options!.throttle?.charge(sizeOf(response))
    if (response.type === 'failure') call.done(refusedBy(from, response.failure), undefined)
    else call.done(undefined, response as never)
    return true
  }

  #take(from: string, requestId: number, type: PendingCall['expects']): PendingCall | undefined {
    const call = this.#calls.get(requestId | 0)
    if (call === undefined || call.to !== from) return undefined
    // A `failure` message can answer any partition request, but no side call, which has its own
    // format.
    if (type === 'failure' ? call.options === undefined : call.expects !== type) return undefined
    this.#calls.delete(requestId | 0)
    return call
  }

  /** Fails the calls to a node after a lost connection. */
  lost(node: string): void {
    for (const [requestId, call] of this.#calls) if (call.to === node) this.#abort(requestId, call, 'lost')
  }

  tick(): void {
    const nowMs = this.#options.clock.monotonicMs()
    for (const [requestId, call] of this.#calls) {
      if (call.deadlineMs <= nowMs) this.#abort(requestId, call, 'timeout')
    }
  }

  #abort(requestId: number, { to, done }: PendingCall, reason: 'timeout' | 'lost'): void {
    this.#calls.delete(requestId)
    // None of these calls writes a key, so the outcome is `none`.
    done(notAnswered(to, reason, false), undefined)
  }
}

/**
 * Returns the approximate size of a response in bytes. It is only for the throttle, so 64 and 96
 * are rough allowances for the other fields of a message and of a summary.
 */
function sizeOf(response: PartitionResponse): number {
  if (response.type === 'summarizeResponse')
    return response.summaries.reduce((sum, { stable, dotSet }) => sum + 96 + stable.length + dotSet.length, 64)
  return 64 + (response.type === 'compareResponse' ? response.stable.length + response.result.length : 0)
}
