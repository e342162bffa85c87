/**
 * `GET /v1/watch/{bucket}`: streams the events of a watcher (cluster/watch/watcher.ts) as
 * server-sent events (https://html.spec.whatwg.org/multipage/server-sent-events.html). Events have
 * no ids, because a client never resumes a stream: each new connection starts with a reset, and
 * then gets the current state.
 */
import { SunwiseError } from '../../../base/errors.ts'
import { text } from '../../../base/json-schema.ts'
import { anonymous } from '../../../cluster/topology/requester.ts'
import type { WatchConsumer, WatcherEvent } from '../../../cluster/watch/watcher.ts'
import type { Watch } from '../../../cluster/watch/watchers.ts'
import { ThreadLimits } from '../../../config.ts'
import type { ReadResponse } from '../../../model/requests.ts'
import { Counter } from '../../client-counters.ts'
import { missingQuorum } from '../../services.ts'
import type { HttpContext } from '../http-context.ts'
import { forbidden } from '../requests/access.ts'
import { slowClientsDetail } from '../requests/http-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { problemOfError } from '../responses/problem.ts'
import type { ResponseSource, StreamConnection } from '../responses/stream-connection.ts'
import { type EncodedEvent, type EventForm, eventText, formOf, heartbeat } from '../responses/watch-events.ts'
import { type Route, readErrors } from '../route.ts'
import { parametersOf, type Query } from '../schemas/query.ts'
import { findBucket } from './key-routes.ts'

const eventsType = 'text/event-stream'
/** The watcher pauses when this many bytes wait for the client. Also the maximum size of one write. */
const unsentBytesMax = 16 * 1024

export const watchRoute: Route = {
  operationId: 'watchKeys',
  method: 'GET',
  path: '/v1/watch/{bucket}',
  access: 'read',
  summary: 'Streams the state of a key, or of the keys with a prefix and within bounds, and then each change',
  query: parametersOf('watch'),
  responses: {
    200: {
      description:
        'Server-sent events with JSON data: reset, a put for each key, ready, and then put and delete. ' +
        'A reset may come again. A stream that fails ends with the event problem',
      content: { [eventsType]: text },
    },
  },
  errors: readErrors,
  handle(request, { params, query }) {
    const bucket = findBucket(request.httpContext, params.bucket)
    // The stream takes the socket over, and would close it when the rest of a body arrives.
    if (request.hasBody) throw new SunwiseError('BAD_REQUEST', 'A watch takes no body')
    if (request.failWithoutQuorum()) return
    // Without `X-Accel-Buffering`, nginx would buffer the response and so delay the events.
    const headers = ['Content-Type', eventsType, 'X-Accel-Buffering', 'no']
    if (request.method === 'HEAD') return request.respond(200, headers, undefined)
    const stream = new WatchStream(request, bucket.name, query, (consumer) =>
      request.httpContext.services.watchers.watch(bucket, query, consumer),
    )
    stream.begin(request.stream(headers, stream))
  },
}

class WatchStream implements WatchConsumer, ResponseSource {
  readonly #httpContext: HttpContext
  #connection!: StreamConnection
  readonly #remoteAddress: string | undefined
  readonly #authorization: string | undefined
  readonly #requiresQuorum: boolean
  readonly #bucket: string
  readonly #form: EventForm
  readonly #watch: Watch
  readonly #queue: EncodedEvent[] = []
  #unsentBytes = 0
  /** How much of the first event in the queue is sent. */
  #sentBytes = 0
  /** Whether a write is waiting for the scheduler, for the check of credentials, or for the client. */
  #isSending = false
  #isEnded = false

  constructor(request: NodeHttpRequest, bucket: string, query: Query, start: (consumer: WatchConsumer) => Watch) {
    this.#httpContext = request.httpContext
    this.#remoteAddress = request.remoteAddress
    this.#authorization = request.fields.authorization
    this.#requiresQuorum = request.fields.quorum !== undefined
    this.#bucket = bucket
    this.#form = formOf(query.values === true, query.receipt)
    this.#watch = start(this)
    this.#httpContext.counters.add(Counter.watchers)
  }

  /** Call this before the first event. Undefined means that the client has gone. */
  begin(connection: StreamConnection | undefined): void {
    if (connection === undefined) this.close()
    else this.#connection = connection
  }

  /** Returns an error if there is no memory for the event of a read. The read then counts as failed. */
  refusalOf(response: ReadResponse): SunwiseError | undefined {
    if (this.#httpContext.watchEvents.hasSpaceFor(response, this.#form, this.#user)) return undefined
    return new SunwiseError('OVERLOADED', slowClientsDetail)
  }

  take(event: WatcherEvent): boolean {
    const isDegraded =
      event.type === 'change' ? event.response.receipt.degraded : event.type === 'ready' && event.isDegraded
    // A client that sent `Sunwise-Quorum` would rather try another node than get degraded events.
    const missing = isDegraded && this.#requiresQuorum ? missingQuorum(this.#httpContext.health) : undefined
    if (missing !== undefined) {
      this.fail(missing)
      return false
    }
    this.#send(this.#httpContext.watchEvents.encode(event, this.#form))
    return this.#unsentBytes < unsentBytesMax
  }

  fail(error: SunwiseError): void {
    if (this.#isEnded) return
    this.close()
    this.#httpContext.counters.error(error.code)
    // If an event is partly sent, the problem would be appended to its data and corrupt it. So just
    // close the stream. The client discards the incomplete event, and learns of the error when it
    // reconnects.
    const last = this.#sentBytes > 0 ? '' : eventText('problem', JSON.stringify(problemOfError(error)))
    this.#connection.end(Buffer.from(last))
  }

  stop(): void {
    this.fail(new SunwiseError('NOT_READY', 'The node is stopping'))
  }

  close(): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#httpContext.counters.add(Counter.watchers, -1)
    for (const event of this.#queue.splice(0)) this.#httpContext.watchEvents.release(event)
    this.#watch.close()
  }

  /**
   * Sends a heartbeat on an idle stream, so that clients and proxies do not time it out. Each write
   * also checks the credentials, so an idle stream ends after its token is revoked.
   */
  tick(silentMs: number): void {
    if (silentMs >= ThreadLimits.watchHeartbeatMs && !this.#isSending && !this.#isEnded) this.#send(heartbeat)
  }

  get #user(): string {
    return this.#connection.user ?? anonymous.name
  }

  #send(event: EncodedEvent): void {
    this.#httpContext.watchEvents.hold(event, this.#user)
    this.#queue.push(event)
    this.#unsentBytes += event.bytes.length
    if (!this.#isSending) this.#flushLater()
  }

  #flushLater(): void {
    this.#isSending = true
    this.#httpContext.scheduler.defer(this.#connection, () => this.#flushIfAllowed())
  }

  /** Checks the credentials before each write, because a stream can outlive its token or its role. */
  #flushIfAllowed(): void {
    this.#httpContext.credentials.verify(this.#authorization, this.#remoteAddress, (error, caller) => {
      if (this.#isEnded) return
      if (caller?.may('read', this.#bucket) !== true)
        return this.fail(error ?? forbidden(caller!, 'read', this.#bucket))
      this.#connection.write(this.#takePiece(), () => {
        this.#isSending = false
        if (this.#queue.length > 0) this.#flushLater()
        if (this.#unsentBytes < unsentBytesMax) this.#watch.resume()
      })
    })
  }

  /**
   * Takes the bytes of the next write from the queue. A large event is sent in pieces, so that the
   * sockets of its watchers do not each hold a copy of it.
   */
  #takePiece(): Buffer {
    const parts: Buffer[] = []
    for (let left = unsentBytesMax; left > 0 && this.#queue.length > 0; ) {
      const { bytes } = this.#queue[0]!
      const part = bytes.subarray(this.#sentBytes, this.#sentBytes + left)
      parts.push(part)
      left -= part.length
      this.#unsentBytes -= part.length
      // Wraps to 0 when the event is complete.
      this.#sentBytes = (this.#sentBytes + part.length) % bytes.length
      if (this.#sentBytes === 0) this.#httpContext.watchEvents.release(this.#queue.shift()!)
    }
    return parts.length === 1 ? parts[0]! : Buffer.concat(parts)
  }
}
