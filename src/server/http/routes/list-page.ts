/**
 * Requests one page of a list within the thread's memory budget, and encodes it as JSON. The fast
 * path (key-routes.ts) and fastify's routes (list-route.ts, count-route.ts, clear-route.ts) share
 * this code.
 */

import { Limits } from '../../../config.ts'
import type { RouteOption, WithAll } from '../../../model/request-options.ts'
import type { ListPage, ListRequestOptions, ListResponseKey, ResolvedBucket } from '../../../model/requests.ts'
import { discardValues, trackBuffer } from '../../../os/response-buffers.ts'
import { runBulk } from '../requests/bulk-request.ts'
import type { HttpRequest } from '../requests/http-request.ts'
import { NodeHttpRequest } from '../requests/node-request.ts'
import { ResponseStream } from '../response-stream.ts'
import { JsonBytes, JsonFragment } from '../responses/json-bytes.ts'
import { appendRead, keyMember, pushReceipt, valueBytesOf } from '../responses/stored-value.ts'
import { responding } from '../route.ts'
import type { Query } from '../schemas/query.ts'

/**
 * Approximate heap overhead of a listed key in bytes, without and with its value. The bytes of the
 * key and the value are counted separately.
 */
const keyObjectBytes = 200
export const readObjectBytes = 1200

/** A response that is built on access has nothing to free. */
function discardListed(listed: ListResponseKey): number {
  return listed.valueBytes === undefined && listed.response !== undefined ? discardValues(listed.response.values) : 0
}

const keyOpening = new JsonFragment('{"key":"')

/** Appends `separator` and a listed key, and frees its values. Returns false, and appends nothing, if they have expired. */
export function appendListed(json: JsonBytes, { key, response }: ListResponseKey, separator = ''): boolean {
  if (response?.values.length === 0) return false
  json.text(separator)
  if (json.plainText(keyOpening, key)) json.character('"')
  else json.text(`{${keyMember(key)}`)
  if (response !== undefined) {
    appendRead(json, response)
    discardValues(response.values)
  }
  json.character('}')
  return true
}

/** Returns the memory that a page uses while it is written. */
function sizeOf({ keys }: ListPage): number {
  let bytes = 0
  for (const listed of keys) {
    const valueBytes = listed.valueBytes ?? (listed.response && valueBytesOf(listed.response))
    bytes += listed.key.length + (valueBytes === undefined ? keyObjectBytes : valueBytes + readObjectBytes)
  }
  return bytes
}

/**
 * Returns the maximum memory that a page needs while it is built. Keys and values count twice,
 * because they are copied once. With values even one key can fill a page, because it may have
 * siblings.
 */
function pageBytesMax({ limit, values, counts }: ListRequestOptions): number {
  if (counts === true) return 0
  const { listResponseBytesMax, keyBytesMax } = Limits
  return values
    ? limit * readObjectBytes + 2 * listResponseBytesMax
    : limit * keyObjectBytes + 2 * Math.min(listResponseBytesMax, limit * keyBytesMax)
}

/**
 * Requests a page when there is memory to build it. The memory of the finished page stays
 * reserved until the next page, or the end of the response.
 *
 * The request waits in two queues: first for memory, and then for its user's share of the pages in
 * progress (`queuedList` in services.ts). With a single queue, a few slow lists would block the
 * user's batches and transactions even if memory were free.
 */
export function requestPage(
  request: HttpRequest,
  bucket: ResolvedBucket,
  options: ListRequestOptions,
  respond: (error: unknown, page?: ListPage) => void,
): void {
  request.list ??= { prefix: options.prefix, skippedKeys: 0 }
  const recorded = request.list
  const done: typeof respond = (error, page) => {
    recorded.skippedKeys += page?.skippedKeys ?? 0
    respond(error, page)
  }

  const run = (timeoutMs: number): Promise<ListPage> =>
    request.httpContext.services.list(request.user, bucket, { ...options, timeoutMs })
  const { timeoutMs = Limits.timeoutMsDefault } = options
  const discard = ({ keys }: ListPage): number => keys.reduce((bytes, listed) => bytes + discardListed(listed), 0)
  runBulk(request, { expectedBytes: pageBytesMax(options), operations: 1, timeoutMs, run, sizeOf, discard }, done)
}

/** `clear` passes its other options to its batches. */
type PageOption = RouteOption<'list' | 'count'> | Exclude<RouteOption<'clear'>, RouteOption<'batch'> | 'all'>

export function listOptionsOf(query: Readonly<Query>, limit: number, cursor: Query['cursor']): ListRequestOptions {
  const { prefix, gt, gte, lt, lte, reverse, values = false, r, timeoutMs } = query
  const options = { prefix, gt, gte, lt, lte, reverse, cursor, limit, values, borrows: true, r, timeoutMs }
  return options satisfies WithAll<ListRequestOptions, PageOption>
}

/** Responds with one page. Never throws after it has requested the page. */
export function respondWithPage(request: HttpRequest, bucket: ResolvedBucket, options: ListRequestOptions): void {
  const respond = (page: ListPage): void => {
    const headers = ['Content-Type', 'application/json']
    if (page.receipt !== undefined) pushReceipt(headers, page.receipt)
    // Lists on the fast path may overlap, so they cannot stream. They are short, and go out in one piece.
    const stream = request instanceof NodeHttpRequest ? new ResponseStream(request, 200, headers) : undefined
    const json = stream?.pending ?? new JsonBytes()
    let separator = ''
    const append = (listed: ListResponseKey): string => {
      if (appendListed(json, listed, separator)) separator = ','
      return ''
    }
    const end = (): void => {
      appendPageEnd(json, page)
      if (stream === undefined) request.respond(200, headers, trackBuffer(json.take()))
      else stream.end()
    }
    json.text('{"keys":[')
    if (stream !== undefined) return stream.writeEach(page.keys, append, end)
    page.keys.forEach(append)
    end()
  }
  requestPage(request, bucket, options, responding(request, respond))
}

function appendPageEnd(json: JsonBytes, { cursor, receipt }: ListPage): void {
  if (cursor === undefined) json.text('],"complete":true')
  else {
    json.text('],"cursor":"')
    json.base64Url(cursor)
    json.text('","complete":false')
  }
  json.text(receipt?.degraded === true ? ',"degraded":true}' : '}')
}
