/**
 * `GET /v1/watch/{bucket}`: the events of a watcher (replication/watch/watcher.ts) as server-sent events
 * (https://html.spec.whatwg.org/multipage/server-sent-events.html). A stream has no ids, because a new
 * connection to any node starts with a reset.
 *
 * The stream takes its connection over, so that an idle watcher keeps none of the objects of a request.
 */
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import { bytesOf } from '../../redis/binary-text.ts'
import type { WatchConsumer, WatcherEvent } from '../../replication/watch/watcher.ts'
import type { Watch } from '../../replication/watch/watchers.ts'
import { Counter } from '../client-counters.ts'
import { forbidden } from './access.ts'
import type { HttpContext } from './http-context.ts'
import type { ConnectionStream, RequestConnection } from './http-request.ts'
import { findBucket } from './key-routes.ts'
import type { NodeHttpRequest } from './node-request.ts'
import { problemOfError } from './problem.ts'
import { parametersOf, type Query } from './query.ts'
import { type Route, readErrors } from './route.ts'
import { text } from './schemas.ts'
import { keyMember, readMembers, receiptMembers } from './stored-value.ts'

const eventsType = 'text/event-stream'
/** The watcher pauses when this much text waits for the client. */
const unsentCharactersMax = 16 * 1024

export const watchRoute: Route = {
  operationId: 'watchKeys',
  method: 'GET',
  path: '/v1/watch/{bucket}',
  access: 'read',
  summary: 'Streams the state of a key, or of all keys with a prefix, and then each change',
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
    if (query.key !== undefined && query.prefix !== undefined)
      throw new SunwiseError('BAD_REQUEST', 'The request has both ?key= and ?prefix=; give one of them')
    if (request.hasBody) throw new SunwiseError('BAD_REQUEST', 'A watch takes no body')
    // nginx would otherwise collect the events.
    const headers = ['Content-Type', eventsType, 'X-Accel-Buffering', 'no']
    if (request.method === 'HEAD') return request.respond(200, headers, undefined)
    const key = query.key ?? query.prefix ?? new Uint8Array(0)
    const stream = new WatchStream(request, bucket.name, query, (consumer) =>
      request.httpContext.watchers.watch(bucket, key, query.key === undefined, consumer),
    )
    request.stream(headers, stream)
  },
}

class WatchStream implements WatchConsumer, ConnectionStream {
  readonly #httpContext: HttpContext
  readonly #connection: RequestConnection
  readonly #authorization: string | undefined
  readonly #bucket: string
  readonly #hasValues: boolean
  readonly #hasReceipts: boolean
  readonly #watch: Watch
  #unsent = ''
  /** Whether text waits for its turn, for the check of the credentials, or for the client. */
  #isSending = false
  #isEnded = false

  constructor(request: NodeHttpRequest, bucket: string, query: Query, start: (consumer: WatchConsumer) => Watch) {
    this.#httpContext = request.httpContext
    this.#connection = request.connection
    this.#authorization = request.fields.authorization
    this.#bucket = bucket
    this.#hasValues = query.values === true
    this.#hasReceipts = query.receipt
    this.#watch = start(this)
    this.#httpContext.counters.add(Counter.watchers)
  }

  take(event: WatcherEvent): boolean {
    this.#send(this.#textOf(event))
    return this.#unsent.length < unsentCharactersMax
  }

  fail(error: SunwiseError): void {
    if (this.#isEnded) return
    this.close()
    this.#httpContext.counters.error(error.code)
    this.#connection.endStream(eventText('problem', JSON.stringify(problemOfError(error))))
  }

  close(): void {
    if (this.#isEnded) return
    this.#isEnded = true
    this.#httpContext.counters.add(Counter.watchers, -1)
    this.#unsent = ''
    this.#watch.close()
  }

  /** The comment shows clients and proxies that the stream lives. Sending it also checks the credentials. */
  tick(silentMs: number): void {
    if (silentMs >= Limits.watchHeartbeatMs && !this.#isSending) this.#send(':\n\n')
  }

  #send(text: string): void {
    this.#unsent += text
    if (this.#isSending) return
    this.#isSending = true
    this.#httpContext.scheduler.defer(this.#connection, () => this.#flushIfAllowed())
  }

  #flushIfAllowed(): void {
    this.#httpContext.credentials.verify(this.#authorization, this.#connection.remoteAddress, (error, caller) => {
      if (this.#isEnded) return
      if (caller?.may('read', this.#bucket) !== true)
        return this.fail(error ?? forbidden(caller!, 'read', this.#bucket))
      const text = this.#unsent
      this.#unsent = ''
      this.#connection.writeStream(text, () => {
        this.#isSending = false
        if (this.#unsent !== '') this.#send('')
        if (this.#unsent.length < unsentCharactersMax) this.#watch.resume()
      })
    })
  }

  #textOf(event: WatcherEvent): string {
    if (event.type === 'reset') return eventText('reset', '{}')
    if (event.type === 'ready') return eventText('ready', event.isDegraded ? '{"degraded":true}' : '{}')
    const { response } = event
    const { values, etag, receipt } = response
    let state = ''
    if (values.length > 0 && this.#hasValues) state = readMembers(response)
    else if (values.length > 0) state = `,"etag":"${etag}"${values.length > 1 ? `,"siblings":${values.length}` : ''}`
    const data = `{${keyMember(bytesOf(event.key))}${state}${receiptMembers(receipt, this.#hasReceipts)}}`
    return eventText(values.length > 0 ? 'put' : 'delete', data)
  }
}

const eventText = (name: string, data: string): string => `event: ${name}\ndata: ${data}\n\n`
