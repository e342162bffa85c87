/**
 * Requests one page of a list within the thread's memory budget, and encodes it as JSON. The fast
 * path (key-routes.ts) and fastify's routes (list-route.ts, clear-route.ts) share this code.
 */

import { Limits } from '../../../config.ts'
import type { ListPage, ListRequestOptions, ListResponseKey, ResolvedBucket } from '../../../model/requests.ts'
import { discardValues, trackBuffer } from '../../../os/response-buffers.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { runBulk } from '../requests/bulk-request.ts'
import type { HttpRequest } from '../requests/http-request.ts'
import { NodeHttpRequest } from '../requests/node-request.ts'
import { ResponseStream } from '../response-stream.ts'
import { keyMember, pushReceipt, readMembers, valueBytesOf } from '../responses/stored-value.ts'
import { responding } from '../route.ts'
import type { Query } from '../schemas/query.ts'

/**
 * Approximate heap overhead of a listed key in bytes, without and with its value. The bytes of the
 * key and the value are counted separately.
 */
const keyObjectBytes = 200
export const readObjectBytes = 1200

const discardListed = ({ response }: ListResponseKey): number => (response ? discardValues(response.values) : 0)

/** Returns a listed key as JSON, and frees its values. */
export function listedText(listed: ListResponseKey): string {
  const text = `{${keyMember(listed.key)}${listed.response === undefined ? '' : readMembers(listed.response)}}`
  discardListed(listed)
  return text
}

const listedItem = (listed: ListResponseKey, index: number): string => (index === 0 ? '' : ',') + listedText(listed)

/** Returns the memory that a page uses while it is written. */
function sizeOf(page: ListPage): number {
  return page.keys.reduce(
    (sum, { key, response }) =>
      sum + key.length + (response ? valueBytesOf(response) + readObjectBytes : keyObjectBytes),
    0,
  )
}

/**
 * Returns the maximum memory that a page needs while it is built. Keys and values count twice,
 * because they are copied once. With values even one key can fill a page, because it may have
 * siblings.
 */
function pageBytesMax({ limit, values }: ListRequestOptions): number {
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

export function listOptionsOf(
  query: Readonly<Query>,
  limit: number,
  cursor: Uint8Array | undefined,
): ListRequestOptions {
  const { prefix, gt, gte, lt, lte, reverse, r, timeoutMs } = query
  return {
    prefix,
    gt,
    gte,
    lt,
    lte,
    reverse,
    cursor,
    limit,
    values: query.values === true,
    r,
    timeoutMs,
  }
}

/** Responds with one page. Never throws after it has requested the page. */
export function respondWithPage(request: HttpRequest, bucket: ResolvedBucket, options: ListRequestOptions): void {
  const respond = (page: ListPage): void => {
    const headers = ['Content-Type', 'application/json']
    if (page.receipt !== undefined) pushReceipt(headers, page.receipt)
    const cursor = page.cursor === undefined ? '' : `,"cursor":"${encodeBase64Url(page.cursor)}"`
    const degraded = page.receipt?.degraded === true ? ',"degraded":true' : ''
    const end = `]${cursor},"complete":${page.cursor === undefined}${degraded}}`
    // The fast path cannot stream. It takes only short lists, so it sends the page in one piece.
    if (!(request instanceof NodeHttpRequest)) {
      const body = Buffer.from(`{"keys":[${page.keys.map(listedText).join()}${end}`)
      return request.respond(200, headers, trackBuffer(body))
    }
    const stream = new ResponseStream(request, 200, headers)
    stream.write('{"keys":[')
    stream.writeEach(page.keys, listedItem, () => {
      stream.write(end)
      stream.end()
    })
  }
  requestPage(request, bucket, options, responding(request, respond))
}
