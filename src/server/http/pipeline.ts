/**
 * The requests of one connection on the fast path, from their start until their responses have left.
 *
 * Requests run concurrently, except that a write and any other request of the same key run in the
 * order of their arrival. So the client sees the same results as if they ran one by one (RFC 9112
 * section 9.3.2). Commutative writes need not wait for each other, and so can share a sync. Responses
 * are sent in order, and those of one loop iteration in one write.
 *
 * Beyond a limit, a pipeline takes no request until earlier responses have left. Nothing is refused:
 * the connection stops reading, and TCP slows the client down.
 */
import { Limits } from '../../config.ts'
import { mayPipeline, tooManyRequests } from '../admission.ts'
import type { HttpContext } from './http-context.ts'
import { HttpRequest, type RequestConnection, smallResponseBytesMax, waitMsMin } from './http-request.ts'
import { type KeyOperation, runIfStillAllowed, runKeyOperation } from './key-routes.ts'
import type { RequestHead } from './request-parser.ts'

// An import of node:http would also load Node's `fetch`.
const { STATUS_CODES } = process.getBuiltinModule('node:http')

/** Maximum number of requests of one connection whose responses have not left. */
export const pipelineDepthMax = 256
/** Maximum size of these requests. Each keeps the chunk in which it arrived alive. */
const requestBytesMax = 512 * 1024
/** If this many bytes of responses wait for their turn or for the client, no request starts. */
const unsentBytesMax = 256 * 1024
/** Maximum expected size of the responses to the reads that run. */
const expectedBytesMax = 8 * 1024 * 1024
/** A larger body is written as it is, instead of being copied next to its headers. */
const copiedBytesMax = 16 * 1024

const closingEnd = 'Connection: close\r\n\r\n'

export type PipelineConnection = RequestConnection & {
  /** Ends the headers of a response after which the connection stays open. */
  readonly keepAliveEnd: string
  /** Whether the connection starts requests now. It writes the responses afterwards. */
  readonly isAdvancing: boolean
}

/** The memory of an earlier write, if the kernel took that at once. The next write uses it again. */
let spareOutput: Buffer | undefined

let dateField = ''
let dateValidUntilMs = 0

/** Returns the Date field, which changes once a second. */
function dateFieldAt(nowMs: number): string {
  if (nowMs < dateValidUntilMs && nowMs >= dateValidUntilMs - 60_000) return dateField
  const date = new Date()
  dateValidUntilMs = nowMs + 1000 - date.getMilliseconds()
  dateField = `Date: ${date.toUTCString()}\r\n`
  return dateField
}

/** A request on the fast path. */
export class FastRequest extends HttpRequest {
  readonly needsHost = true
  readonly #pipeline: HttpPipeline
  /** Size of the whole request. */
  readonly bytes: number
  /** Equal for requests of the same key. A collision only costs concurrency. */
  keyHash = 0
  /** Requests of one key with the same kind here may run together. Undefined: it runs alone. */
  sharedKind: SharedKind | undefined = undefined
  /** Number of earlier requests that must finish before this one starts. */
  blockers = 0
  /** Whether a later request waits for this one. */
  isBlocking = false
  /** Starts a request that had to wait. */
  resume: (() => void) | undefined = undefined
  /** The status line and the fields of the response, without the empty line. */
  responseHead = ''
  responseBody: Uint8Array | undefined = undefined

  constructor(httpContext: HttpContext, connection: RequestConnection, pipeline: HttpPipeline, head: RequestHead) {
    super(httpContext, connection, head.method, head.target, head.fields)
    this.#pipeline = pipeline
    this.bytes = head.headBytes + head.bodyBytes
    this.bytesIn = head.bodyBytes
  }

  respond(status: number, headers: string[], body: Uint8Array | undefined): void {
    if (!this.begin(headers)) return
    const bytes = body === undefined ? 0 : body.length
    let head = `HTTP/1.1 ${status} ${STATUS_CODES[status]}\r\n`
    for (let at = 0; at < headers.length; at += 2) head += `${headers[at]}: ${headers[at + 1]}\r\n`
    if (status !== 204 && status !== 304) head += `Content-Length: ${bytes}\r\n`
    this.responseHead = head + dateFieldAt(this.startedAtMs)
    this.responseBody = body
    this.settle(status, bytes)
    this.#pipeline.finished(this)
  }
}

/** FNV-1a of the bucket's id and the key, as a small integer. */
function keyHashOf({ bucket, key }: KeyOperation): number {
  let hash = 0x811c9dc5 ^ bucket.id
  for (let at = 0; at < key.length; at++) hash = Math.imul(hash ^ key[at]!, 0x01000193)
  return hash >> 2
}

const responseBytesOf = ({ responseHead, responseBody }: FastRequest): number =>
  responseHead.length + (responseBody?.length ?? 0)

/** Requests of one such kind may run on one key in any order. */
type SharedKind = 'get' | 'increment' | 'boundedUp' | 'boundedDown'

function sharedKindOf({ op, options, query }: KeyOperation): SharedKind | undefined {
  if (op === 'get') return op
  if (op !== 'increment' || (options.ifMatch ?? options.ifNoneMatch) !== undefined) return undefined
  if ((query.min ?? query.max) === undefined) return op
  // The buyers of a stock may pass each other, but not the increment that fills it.
  return query.increment!.startsWith('-') ? 'boundedDown' : 'boundedUp'
}

const conflict = (a: FastRequest, b: FastRequest): boolean =>
  a.keyHash === b.keyHash && (a.sharedKind === undefined || a.sharedKind !== b.sharedKind)

export class HttpPipeline {
  readonly #httpContext: HttpContext
  readonly #connection: PipelineConnection
  /** Requests whose responses were not written yet, oldest first. */
  #queue: FastRequest[] = []
  /** Requests whose responses were written, but are still in this process. */
  #written: FastRequest[] = []
  /** Calls of `socket.write` whose callback has not run. */
  #pendingWrites = 0
  #unfinished = 0
  #unfinishedWrites = 0
  #requestBytes = 0
  #responseBytes = 0
  /** Expected size of the next read's response. It follows recent ones, and starts cautiously. */
  #readBytes = expectedBytesMax / 32
  /** Requests that no longer have to wait. */
  readonly #unblocked: FastRequest[] = []

  constructor(httpContext: HttpContext, connection: PipelineConnection) {
    this.#httpContext = httpContext
    this.#connection = connection
  }

  /** Whether all responses were written to the socket. */
  get isEmpty(): boolean {
    return this.#queue.length === 0
  }

  /**
   * Whether the finished responses may have reserved memory. They should not wait for other
   * connections, whose reads would be refused for the lack of it.
   */
  get hasLargeResponses(): boolean {
    return this.#responseBytes > smallResponseBytesMax
  }

  /** Approximate size of the unsent responses that are too small to reserve memory. */
  get smallResponseBytes(): number {
    return Math.min(this.#responseBytes, unsentBytesMax)
  }

  /** Whether another request may start. One always may, if nothing is pending. */
  get hasCapacity(): boolean {
    const count = this.#queue.length + this.#written.length
    if (count === 0) return true
    if (count >= pipelineDepthMax || !mayPipeline(this.#httpContext.admission.requests, this.#connection.user))
      return false
    if ((this.#unfinished - this.#unfinishedWrites) * this.#readBytes >= expectedBytesMax) return false
    return (
      this.#requestBytes < requestBytesMax &&
      this.#responseBytes < this.#connection.permit.bufferBytesMax(unsentBytesMax)
    )
  }

  /** Starts a request, now or when earlier ones of its key have finished. */
  add(request: FastRequest, operation: KeyOperation, value: Buffer | undefined): void {
    request.keyHash = keyHashOf(operation)
    request.sharedKind = sharedKindOf(operation)
    const { requests } = this.#httpContext.admission
    const isAdmitted = requests.fits(request.user, 1)
    if (isAdmitted && (request.safe ? this.#unfinishedWrites > 0 : this.#unfinished > 0)) {
      for (const earlier of this.#queue) {
        if (!conflict(earlier, request) || earlier.over) continue
        earlier.isBlocking = true
        request.blockers++
      }
    }
    this.#queue.push(request)
    requests.reserve(request.user, 1)
    this.#requestBytes += request.bytes
    this.#unfinished++
    if (!request.safe) this.#unfinishedWrites++
    if (!isAdmitted) return request.fail(tooManyRequests)
    const isOnTime = request.safe || (request.isFresh && request.queuedMs < waitMsMin)
    if (request.blockers === 0 && isOnTime) return runKeyOperation(request, operation, value)
    // The key of a read is in memory that the next request uses again.
    const kept = { ...operation, key: Buffer.from(operation.key) }
    const start = (): void => this.#startLate(request, kept, value)
    request.resume = request.safe ? start : () => request.unlessAbandoned(start)
    if (request.blockers === 0) request.resume()
  }

  /** The time that a request has waited counts against its timeout. */
  #startLate(request: FastRequest, operation: KeyOperation, value: Buffer | undefined): void {
    const waitedMs = Math.floor(this.#httpContext.clock.monotonicMs() - request.startedAtMs + request.queuedMs)
    const timeoutMs = (operation.options.timeoutMs ?? Limits.timeoutMsDefault) - waitedMs
    if (timeoutMs > 0) runIfStillAllowed(request, { ...operation, options: { ...operation.options, timeoutMs } }, value)
    else request.failLate()
  }

  /** Called when a request has its response. */
  finished(request: FastRequest): void {
    this.#unfinished--
    const bytes = responseBytesOf(request)
    this.#responseBytes += bytes
    if (request.safe) this.#readBytes = Math.max(bytes, this.#readBytes - (this.#readBytes >> 3))
    else this.#unfinishedWrites--
    if (request.isBlocking) this.#unblockAfter(request)
    if (this.#queue[0]?.over !== true || this.#connection.isAdvancing) return
    const { scheduler } = this.#httpContext
    // More responses may become ready in this iteration.
    if (this.#unfinished > 0 || this.#unblocked.length > 0) scheduler.add(this.#connection)
    else if (this.hasLargeResponses) this.#connection.advance()
    else scheduler.serve(this.#connection)
  }

  #unblockAfter(finished: FastRequest): void {
    const queue = this.#queue
    const unblocked = this.#unblocked
    const isNested = unblocked.length > 0
    for (let at = queue.indexOf(finished) + 1; at < queue.length; at++) {
      const later = queue[at]!
      if (!later.over && conflict(finished, later) && --later.blockers === 0) unblocked.push(later)
    }
    // A request that finishes at once calls this method again. The outer call starts what it found.
    if (isNested) return
    for (const request of unblocked) request.resume!()
    unblocked.length = 0
  }

  /** Writes the responses that are ready and next in order. */
  flush(): void {
    const queue = this.#queue
    const { socket, keepAliveEnd } = this.#connection
    let count = 0
    while (count < queue.length && queue[count]!.over) count++
    if (count === 0 || socket.destroyed) return
    const isClosing = this.#connection.isClosing() && count === queue.length
    const ready = queue.splice(0, count)
    let bytes = closingEnd.length
    let hasLarge = false
    for (const { responseHead, responseBody } of ready) {
      const bodyBytes = responseBody?.length ?? 0
      hasLarge ||= bodyBytes > copiedBytesMax
      bytes += responseHead.length + keepAliveEnd.length + (bodyBytes > copiedBytesMax ? 0 : bodyBytes)
    }
    const output = spareOutput !== undefined && bytes <= spareOutput.length ? spareOutput : Buffer.allocUnsafe(bytes)
    spareOutput = undefined
    let start = 0
    let end = 0
    if (hasLarge) socket.cork()
    for (const request of ready) {
      const { responseHead, responseBody: body } = request
      this.#written.push(request)
      end += output.write(responseHead + (isClosing && --count === 0 ? closingEnd : keepAliveEnd), end, 'latin1')
      if (body === undefined) continue
      if (body.length <= copiedBytesMax) {
        output.set(body, end)
        end += body.length
      } else {
        socket.write(output.subarray(start, end))
        socket.write(body)
        start = end
      }
    }
    this.#pendingWrites++
    socket.write(output.subarray(start, end), this.#onWritten)
    if (hasLarge) socket.uncork()
    if (socket.writableLength > 0) return
    if (output.length <= unsentBytesMax) spareOutput = output
    this.#releaseWritten()
  }

  readonly #onWritten = (): void => {
    if (--this.#pendingWrites > 0 || this.#written.length === 0) return
    this.#releaseWritten()
    this.#connection.advance()
  }

  #releaseWritten(): void {
    for (const request of this.#written) {
      this.#requestBytes -= request.bytes
      this.#responseBytes -= responseBytesOf(request)
      request.releaseResponse()
      this.#httpContext.admission.requests.release(request.user, 1)
    }
    this.#written.length = 0
  }

  /** Called when the connection has closed. Requests that have not started never will. */
  close(): void {
    for (const request of this.#queue) if (request.blockers > 0) request.abandon()
    this.#written.push(...this.#queue)
    this.#queue = []
    this.#releaseWritten()
  }
}
