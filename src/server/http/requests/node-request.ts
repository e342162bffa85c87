/**
 * A request that Node's parser has read (handover.ts). Its body arrives as a stream
 * (request-body.ts), and its response may be one (response-stream.ts).
 */

import type { IncomingMessage, ServerResponse } from 'node:http'
import type { Writable } from 'node:stream'
import { scratchBytesMax } from '../../../base/memory/scratch-bytes.ts'
import { releaseAfterWrite, retainForWrite } from '../../../os/response-buffers.ts'
import type { Output } from '../../output.ts'
import type { HttpContext } from '../http-context.ts'
import { bufferOf } from '../parsing/base64.ts'
import { RequestFields } from '../parsing/request-fields.ts'
import { splitAbsoluteTarget } from '../parsing/target.ts'
import { linesOf, takeFields } from '../responses/header-lines.ts'
import type { ResponseSource, StreamConnection } from '../responses/stream-connection.ts'
import { HttpRequest, type RequestConnection, readFields, smallResponseBytesMax, writeFields } from './http-request.ts'

/**
 * If at most this much of a refused body has not arrived yet, the server reads and discards it, and
 * keeps the connection open. Otherwise it closes the connection after the response.
 */
const discardBytesMax = 64 * 1024

export class NodeHttpRequest extends HttpRequest {
  readonly incoming: IncomingMessage
  readonly response: ServerResponse
  readonly needsHost: boolean
  /** Whether the request has a body, which may not have arrived yet. */
  readonly hasBody: boolean
  /** Whether the whole body was passed on. The request may be applied from then on. */
  bodyTaken = false
  /** Set while the body is read. Returns whether there is memory for `bytes` more of it. */
  admitsBody: ((bytes: number) => boolean) | undefined

  constructor(
    httpContext: HttpContext,
    connection: RequestConnection,
    incoming: IncomingMessage,
    response: ServerResponse,
  ) {
    super(httpContext, connection)
    const fields = new RequestFields(incoming.rawHeaders)
    this.needsHost = incoming.httpVersionMinor !== 0
    const absolute = splitAbsoluteTarget(incoming.url ?? '')
    if (absolute !== undefined) {
      incoming.url = absolute.target
      // The target's host replaces the Host field, but HTTP/1.1 still requires that field.
      if (fields.host !== undefined || !this.needsHost) fields.host = absolute.host
    }
    this.reset(incoming.method ?? '', incoming.url ?? '', fields, httpContext.clock.monotonicMs())
    this.incoming = incoming
    this.response = response
    const length = this.fields.contentLength
    this.hasBody = (length !== undefined && length !== '0') || this.fields.transferEncoding !== undefined
  }

  /** Sends `100 Continue` to a client that waits for it before it sends the body. Call it once. */
  allowBody(): void {
    if (this.fields.expect?.toLowerCase() === '100-continue' && !this.gone) this.response.writeContinue()
  }

  respond(status: number, headers: string[], body: Uint8Array | undefined): void {
    const bytes = body === undefined ? 0 : body.length
    if (this.#hasLargeUnreadBody()) this.connection.dismiss()
    if (!this.#begin(headers)) return
    if (status !== 204 && status !== 304) headers.push('Content-Length', String(bytes))
    const response = this.response
    response.writeHead(status, headers)
    if (body === undefined || this.method === 'HEAD') response.end()
    // Node sends a string together with the headers in one plain write. A Buffer needs a vectored
    // write.
    else if (bytes <= smallResponseBytesMax) response.end(bufferOf(body).toString('latin1'), 'latin1')
    else if (retainForWrite(body)) response.end(body, () => releaseAfterWrite(body))
    else response.end(body)
    this.settle(status, this.method === 'HEAD' ? 0 : bytes)
  }

  respondWithLines(status: number, lines: Output, body: Uint8Array | undefined): void {
    // Copy a small body. The router reuses its memory for the next read (`borrows`), while Node may
    // still be waiting to send it.
    this.respond(status, takeFields(lines), body && body.length <= scratchBytesMax ? Buffer.from(body) : body)
  }

  respondInParts(status: number, headers: string[]): Writable | undefined {
    return this.#begin(headers) ? this.response.writeHead(status, headers) : undefined
  }

  /**
   * Responds with status 200 and a body that lasts as long as the connection. The request ends with
   * this call. Returns undefined if the client has gone.
   */
  stream(headers: string[], source: ResponseSource): StreamConnection | undefined {
    this.connection.dismiss()
    // The body has neither a length nor chunks, so only the close of the connection ends it. After
    // `dismiss`, `#begin` announces that with `Connection: close`.
    if (!this.#begin(headers)) return undefined
    this.settle(200, 0)
    return this.connection.beginStream(`HTTP/1.1 200 OK\r\n${linesOf(headers)}\r\n`, source)
  }

  /** Like `mayRespond`, and adds the headers that all responses have. */
  #begin(headers: string[]): boolean {
    if (!this.mayRespond()) return false
    headers.push('Sunwise-Request-Id', this.requestId, ...(this.safe ? readFields : writeFields))
    if (this.connection.isClosing()) headers.push('Connection', 'close')
    return true
  }

  /** Returns whether the unread part of the body is too large to discard, or of unknown length. */
  #hasLargeUnreadBody(): boolean {
    if (!this.hasBody || this.incoming.complete) return false
    const length = this.fields.contentLength
    return length === undefined || Number(length) - this.bytesIn > discardBytesMax
  }
}
