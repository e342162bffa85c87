/**
 * Reads request bodies. Their size is checked while they arrive. A body whose Content-Length
 * exceeds the limit is refused before it is read. If the client disconnects early, the body is
 * dropped. A body of one chunk is not copied.
 *
 * Memory is reserved as a body arrives: a multiple of the received bytes, at most its announced
 * length. A client that only announces a large body thus blocks no others, while a body that has
 * largely arrived has memory reserved for the rest. If memory is short, the body waits in its
 * socket (../../body-memory.ts), and very slow bodies are refused (http-context.ts).
 */

import { waitMsOf } from '../../../base/collections/wait-queue.ts'
import { type ErrorCode, SunwiseError } from '../../../base/errors.ts'
import type { ArrivingBody } from '../http-context.ts'
import { ByteAccumulator, capacityFor } from '../parsing/byte-accumulator.ts'
import type { HttpRequest } from './http-request.ts'
import type { NodeHttpRequest } from './node-request.ts'

/** Receives a body. Either `end` or `fault` is called once, or neither if the client disconnects. */
export type BodySink = {
  /** Receives a chunk and owns its memory. Throws a SunwiseError to refuse the body. */
  chunk(bytes: Buffer): void
  end(): void
  /** The body was refused. The sink has to send the error to the client. */
  fault(error: SunwiseError): void
}

const tooSlow = new SunwiseError('OVERLOADED', 'The body arrives too slowly while others wait for memory; try again')

/** Returns the length announced by Content-Length, or -1 if the length is unknown. */
function announcedBytesOf(request: NodeHttpRequest): number {
  const length = request.fields.contentLength
  return length === undefined || request.fields.transferEncoding !== undefined ? -1 : Number(length)
}

/**
 * Checks that the body is complete and not encoded, because values are stored as they are.
 * @throws SunwiseError `UNSUPPORTED_MEDIA_TYPE`, `BAD_REQUEST`
 */
export function checkBodyEncoding(request: HttpRequest): void {
  const encoding = request.fields.contentEncoding
  if (encoding !== undefined && encoding.trim().toLowerCase() !== 'identity') {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'Content-Encoding is not supported: send the body unencoded')
  }
  if (request.fields.contentRange !== undefined) {
    throw new SunwiseError('BAD_REQUEST', 'Content-Range is not supported: send the whole value')
  }
}

/**
 * Reads the body of a request into `sink`. Refuses it with `tooLarge` above `bytesMax`, and with
 * OVERLOADED if it gets no memory in time.
 */
export function readBody(request: NodeHttpRequest, bytesMax: number, tooLarge: ErrorCode, sink: BodySink): void {
  const { incoming, httpContext, connection } = request
  const announced = announcedBytesOf(request)
  const refuseSize = (): SunwiseError =>
    new SunwiseError(tooLarge, `The body is larger than ${bytesMax} bytes`, { extra: { bytesMax } })
  if (!request.hasBody) {
    sink.end()
    return
  }
  if (announced > bytesMax) {
    sink.fault(refuseSize())
    return
  }
  let isEnded = false
  const sinceMs = httpContext.clock.monotonicMs()
  const arriving: ArrivingBody = {
    // A body is not slow while its bytes wait for this thread.
    readingMs: (nowMs) =>
      connection.awaitsMemory || connection.schedule.isQueued ? 0 : nowMs - sinceMs - request.waitedMs,
    bytesIn: () => request.bytesIn,
    giveWay: () => stop(tooSlow),
  }
  const arrived = (): void => {
    isEnded = true
    request.admitsBody = undefined
    httpContext.arriving.delete(arriving)
  }
  /** Removes the listeners. Needed only if the body is not read to the end. */
  const detach = (): void => {
    arrived()
    incoming.removeListener('data', onData)
    incoming.removeListener('end', onEnd)
    incoming.removeListener('error', onGone)
    incoming.removeListener('close', onGone)
    incoming.on('error', ignore)
  }
  const stop = (error: SunwiseError): void => {
    detach()
    sink.fault(error)
  }
  const memoryFor = (bytes: number): number => (announced < 0 ? bytes : capacityFor(bytes, announced))
  request.admitsBody = (more) => {
    const bytes = memoryFor(request.bytesIn + incoming.readableLength + more)
    if (request.over || connection.bodyMemory.tryReserve(request.user, bytes)) return true
    connection.awaitMemory(bytes, waitMsOf(request.leftMs), (error, waitedMs) => {
      request.waitedMs += waitedMs
      if (request.over) connection.bodyMemory.endArrival()
      else if (error !== undefined) stop(error)
    })
    httpContext.refuseSlowBodies()
    return false
  }
  const onData = (chunk: Buffer): void => {
    if (request.over) {
      detach()
      return
    }
    request.bytesIn += chunk.length
    if (request.bytesIn > bytesMax) {
      stop(refuseSize())
      return
    }
    // Node may have received the first chunks before `admitsBody` was set.
    connection.bodyMemory.reserve(request.user, memoryFor(request.bytesIn))
    // Register an incomplete body, so that it can be refused if it is slow and memory gets short.
    if (request.bytesIn !== announced) httpContext.arriving.add(arriving)
    try {
      sink.chunk(chunk)
    } catch (thrown) {
      if (thrown instanceof SunwiseError) return stop(thrown)
      detach()
      request.crash(thrown)
    }
  }
  const onEnd = (): void => {
    arrived()
    // Node's parser may have found garbage after the body. The client has then received an error,
    // so the request must not be applied.
    if (request.over) return
    // The client may have timed out while the body waited to be read, and written the key through
    // another node. This old write must not replace that one.
    if (request.waitedMs > 0) connection.readAhead(() => request.unlessAbandoned(take))
    else request.unlessAbandoned(take)
  }
  const take = (): void => {
    // The request may be applied from here on. So a later error of the parser must not tell the
    // client that nothing has changed (handover.ts).
    request.bodyTaken = true
    endBody(request, sink)
  }
  const onGone = (): void => {
    // If the connection fails after the body was read, writing the response detects that.
    if (isEnded) return
    detach()
    request.abandon()
  }
  incoming.on('data', onData)
  incoming.on('end', onEnd)
  incoming.on('error', onGone)
  incoming.on('close', onGone)
  request.allowBody()
}

/** Tells `sink` that it has the whole body. Never throws. */
export function endBody(request: HttpRequest, sink: BodySink): void {
  try {
    sink.end()
  } catch (thrown) {
    request.crash(thrown)
  }
}

/** Ignores errors of an abandoned body. */
function ignore(): void {}

/**
 * Reads a whole body and passes it to `take`, which owns its memory. Responds with the error if the
 * body is refused.
 */
export function collectBody(
  request: NodeHttpRequest,
  bytesMax: number,
  tooLarge: ErrorCode,
  take: (body: Buffer) => void,
): void {
  const body = new ByteAccumulator(Math.max(0, announcedBytesOf(request)), 'owned')
  readBody(request, bytesMax, tooLarge, {
    chunk: (bytes) => body.add(bytes),
    end: () => take(body.take()),
    fault: (error) => request.fail(error),
  })
}
