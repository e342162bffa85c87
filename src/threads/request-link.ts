/**
 * Carries requests from other threads to the node thread of a cluster member, and responses back:
 *
 *    0 u8 kind (request, response, cancel)   4 u32 requestId   8 u32 messageBytes
 *   12 i32 low bits of the monotonic send time in ms, which all threads of a process share
 *   16 the request, its response or its error (request-codec.ts)
 *
 * The node thread responds to every request by its deadline. If the ring buffer has no space for a
 * response, the request times out at its sender a little later.
 *
 * The sender polls the signals of its requests at each tick, and sends a cancel frame for each that
 * has aborted. The node thread gives the coordinator a signal that reflects these frames.
 */
import { AssertionError } from '../base/assert.ts'
import { pad4 } from '../base/bytes.ts'
import { SunwiseError } from '../base/errors.ts'
import type { ClusterRequest } from '../cluster/admin-requests.ts'
import { Limits } from '../config.ts'
import type { Clock, FrameTarget } from '../env.ts'
import { tooLate } from '../replication/quorum.ts'
import { PendingTable } from '../replication/replica/pending.ts'
import type { Callback, ClientSignal, DataRequest } from '../replication/requests.ts'
import { pauseMsMin } from '../server/pause-detector.ts'
import { FrameKind } from '../shard/command.ts'
import { decodeMessage, encodeMessage } from './request-codec.ts'
import type { ThreadLinks } from './thread-links.ts'

export type NodeThreadRequest = DataRequest | ClusterRequest
/** Runs a request on the node thread. Calls `done` once. */
export type NodeCall = (request: NodeThreadRequest, done: Callback<unknown>) => void

const nodeThread = 0
const headBytes = 16
/** How long the sender keeps waiting after a request's deadline. */
const graceMs = 2000
/** A change of the cluster takes several rounds between its voters. */
const changeMs = 60_000
/**
 * How long a write waits after a pause of the process. In this time its sender can notice that the
 * client has gone, and cancel it.
 */
export const cancelWaitMs = 150
const noMessage = new Uint8Array(0)

type Pending = {
  readonly outcome: 'none' | 'unknown'
  readonly done: Callback<unknown>
  /** Undefined once the request was cancelled. */
  signal: ClientSignal | undefined
  id: number
}

/** The sending end. */
export class RequestLink {
  readonly #links: Pick<ThreadLinks, 'beginTo' | 'commitTo'>
  readonly #clock: Clock
  readonly #pending = new PendingTable<Pending>()

  constructor(links: Pick<ThreadLinks, 'beginTo' | 'commitTo'>, clock: Clock) {
    this.#links = links
    this.#clock = clock
  }

  get pendingCount(): number {
    return this.#pending.count
  }

  /** Sends a copy of the request. Fails with OVERLOADED if too many requests wait. */
  readonly request: NodeCall = (request, done) => {
    const message = encodeMessage(request)
    const bytes = pad4(headBytes + message.length)
    if (bytes > Limits.ringMessageBytesMax) return done(tooLarge(bytes), undefined)
    const target = this.#pending.isFull ? undefined : this.#links.beginTo(nodeThread, bytes)
    if (target === undefined) {
      return done(
        new SunwiseError('OVERLOADED', 'Too many requests are waiting for the node thread; try again', {
          outcome: 'none',
        }),
        undefined,
      )
    }
    const nowMs = this.#clock.monotonicMs()
    const pending: Pending = { outcome: isWrite(request) ? 'unknown' : 'none', done, signal: signalOf(request), id: 0 }
    pending.id = this.#pending.add(pending, 0, nowMs + timeoutOf(request) + graceMs)
    writeFrame(target, FrameKind.request, pending.id, message, nowMs)
    this.#links.commitTo(nodeThread)
  }

  /** Handles a response of the node thread. */
  receive(u8: Uint8Array, i32: Int32Array, start: number): void {
    const pending = this.#pending.take(i32[(start >> 2) + 1]! >>> 0)
    if (pending === undefined) return
    const response = messageAt(u8, i32, start)
    if (response instanceof SunwiseError) pending.done(response, undefined)
    else pending.done(undefined, response)
  }

  /** Cancels requests whose client has gone, and fails those whose deadline has passed. */
  tick(): void {
    for (const pending of this.#pending.requests()) {
      const target = pending.signal?.aborted ? this.#links.beginTo(nodeThread, headBytes) : undefined
      if (target === undefined) continue
      pending.signal = undefined
      writeFrame(target, FrameKind.cancel, pending.id, noMessage, 0)
      this.#links.commitTo(nodeThread)
    }
    this.#pending.sweep(this.#clock.monotonicMs(), ({ outcome, done }) =>
      done(new SunwiseError('TIMEOUT', 'The node did not respond before the deadline', { outcome }), undefined),
    )
  }

  /** Fails all requests, because the store is closing or its node thread has ended. */
  close(): void {
    this.#pending.failShard(-1, ({ outcome, done }) =>
      done(new SunwiseError('CLOSED', 'The store closed before the request finished', { outcome }), undefined),
    )
  }
}

/** Returns the receiving end: a handler of frames that runs their requests with `run`. */
export function requestServer(
  links: Pick<ThreadLinks, 'beginResponse' | 'commitResponse'>,
  clock: Clock,
  run: NodeCall,
): (caller: number, u8: Uint8Array, i32: Int32Array, start: number) => void {
  /** The slots of the senders' tables whose latest request was cancelled. */
  const cancelled = new Set<number>()
  return (caller, u8, i32, start) => {
    const requestId = i32[(start >> 2) + 1]!
    const slot = caller * Limits.pendingRequestsMax + (requestId & (Limits.pendingRequestsMax - 1))
    if (u8[start] === FrameKind.cancel) return void cancelled.add(slot)
    if (cancelled.size > 0) cancelled.delete(slot)
    const respond: Callback<unknown> = (error, response) => {
      const message = encodeMessage(error ?? response)
      const target = links.beginResponse(caller, pad4(headBytes + message.length))
      if (target === undefined) return
      writeFrame(target, FrameKind.response, requestId, message, 0)
      links.commitResponse(caller)
    }
    const request = messageAt(u8, i32, start) as NodeThreadRequest
    if (!('options' in request)) return run(request, respond)
    const options: { timeoutMs?: number | undefined; signal?: ClientSignal | undefined } = request.options
    const signal = options.signal && new LinkSignal(cancelled, slot)
    if (signal !== undefined) options.signal = signal
    // The time in the ring buffer counts towards the deadline.
    const waitedMs = (Math.floor(clock.monotonicMs()) - i32[(start >> 2) + 3]!) | 0
    // After a pause, the client may have retried the write at another node, and then written the
    // key again.
    const mayBeStale = waitedMs >= pauseMsMin && signal !== undefined && isWrite(request)
    if (waitedMs > 0) {
      options.timeoutMs = timeoutOf(request) - waitedMs - (mayBeStale ? cancelWaitMs : 0)
      if (options.timeoutMs <= 0) return respond(tooLate(), undefined)
    }
    if (!mayBeStale) return run(request, respond)
    setTimeout(() => (signal.aborted ? respond(clientGone(), undefined) : run(request, respond)), cancelWaitMs)
  }
}

class LinkSignal implements ClientSignal {
  readonly #cancelled: ReadonlySet<number>
  readonly #slot: number

  constructor(cancelled: ReadonlySet<number>, slot: number) {
    this.#cancelled = cancelled
    this.#slot = slot
  }

  get aborted(): boolean {
    return this.#cancelled.has(this.#slot)
  }
}

const clientGone = (): SunwiseError =>
  new SunwiseError('ABORTED', 'The client closed its connection before the write started', { outcome: 'none' })

/** Returns the signal of a request. An encoded copy of the request does not have it. */
export function signalOf(request: NodeThreadRequest): ClientSignal | undefined {
  return 'options' in request ? (request.options as { readonly signal?: ClientSignal | undefined }).signal : undefined
}

/**
 * Wraps `run` so that an exception fails only its request, with INTERNAL. `log` receives each such bug.
 *
 * A failed assertion still ends the process, even if a caller on the node thread catches it. It says
 * that the state of the member is wrong, and no input can cause that (base/assert.ts).
 */
export function containingBugs(run: NodeCall, log: (thrown: unknown) => void): NodeCall {
  return (request, done) => {
    let hasResponded = false
    const respond: Callback<unknown> = (error, response) => {
      hasResponded = true
      if (error?.code === 'INTERNAL' && error.cause !== undefined) log(error.cause)
      try {
        done(error, response)
      } catch (thrown) {
        fail(thrown)
      }
    }
    const fail = (thrown: unknown): void => {
      if (thrown instanceof AssertionError) {
        queueMicrotask(() => {
          throw thrown
        })
        throw thrown
      }
      if (hasResponded) log(thrown)
      else respond(thrown instanceof SunwiseError ? thrown : requestFailed(thrown), undefined)
    }
    try {
      run(request, respond)
    } catch (thrown) {
      fail(thrown)
    }
  }
}

const requestFailed = (cause: unknown): SunwiseError =>
  new SunwiseError('INTERNAL', 'The request failed unexpectedly; the log of the node says why', { cause })

function tooLarge(bytes: number): SunwiseError {
  const message = `Cannot run a request of ${bytes} bytes: the limit is ${Limits.ringMessageBytesMax}. Split the batch`
  return new SunwiseError('REQUEST_TOO_LARGE', message)
}

function writeFrame(
  { u8, i32, start }: FrameTarget,
  kind: number,
  id: number,
  message: Uint8Array,
  nowMs: number,
): void {
  i32[start >> 2] = kind
  i32[(start >> 2) + 1] = id
  i32[(start >> 2) + 2] = message.length
  i32[(start >> 2) + 3] = nowMs
  u8.set(message, start + headBytes)
}

function messageAt(u8: Uint8Array, i32: Int32Array, start: number): unknown {
  return decodeMessage(u8, start + headBytes, start + headBytes + i32[(start >> 2) + 2]!)
}

function timeoutOf(request: NodeThreadRequest): number {
  if (request.op === 'change') return changeMs
  return (request.op === 'query' ? undefined : request.options.timeoutMs) ?? Limits.timeoutMsDefault
}

function isWrite(request: NodeThreadRequest): boolean {
  if (request.op === 'batch') return request.operations.some(({ op }) => op !== 'get')
  return request.op !== 'get' && request.op !== 'confirm' && request.op !== 'list' && request.op !== 'query'
}
