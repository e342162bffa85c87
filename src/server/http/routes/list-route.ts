/**
 * `GET /v1/kv/{bucket}`: returns one page of keys or, with `Accept: application/x-ndjson`, streams
 * all keys with one per line. A stream requests the next page only when the client has received the
 * previous one. It stops when the client disconnects, or loses its role or its credentials.
 *
 * A stream cannot change its status or headers once they are sent. So if it fails, it sends a line
 * `{"problem":...}` and closes the connection in the middle of the response, so that the list does
 * not look complete. If it degrades, it sends one line `{"degraded":true}` before the keys of its
 * first degraded page.
 */

import { base64url, listOf, named, objectOf, partial, text } from '../../../base/json-schema.ts'
import { checkQuorum } from '../../../cluster/quorum.ts'
import { Limits } from '../../../config.ts'
import type { ListResponseKey, ResolvedBucket } from '../../../model/requests.ts'
import { Operation } from '../../client-counters.ts'
import { acceptsLines } from '../parsing/request-fields.ts'
import { authorize, refuse } from '../requests/access.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { ResponseStream } from '../response-stream.ts'
import { errorOf, problemOfError } from '../responses/problem.ts'
import { type Route, readErrors } from '../route.ts'
import { parametersOf, type Query } from '../schemas/query.ts'
import { pageMembers, versionMembers } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'
import { appendListed, listOptionsOf, requestPage, respondWithPage } from './list-page.ts'

/** Keys per page of a stream. With values there are fewer, because a whole page is in memory at once. */
const streamPageKeys = 1000
const streamPageValues = 64

const listedKey = named('ListedKey', objectOf(partial({ key: text, key64: base64url, ...versionMembers })))

export const listRoute: Route = {
  operationId: 'listKeys',
  method: 'GET',
  path: '/v1/kv/{bucket}',
  access: 'read',
  summary: 'Lists keys, as a page or as a stream of lines',
  query: parametersOf('list'),
  headers: ['Accept'],
  responses: {
    200: {
      description:
        'A page of keys, or one line per key. A stream has a line {"degraded":true} where it degrades, and ' +
        'ends with a line {"problem":...} if it fails',
      headers: ['Sunwise-Acks', 'Sunwise-Degraded'],
      content: {
        'application/json': objectOf({ keys: listOf(listedKey), ...pageMembers }),
        'application/x-ndjson': { anyOf: [listedKey, objectOf({ degraded: { const: true } })] },
      },
    },
  },
  errors: [...readErrors, 'BAD_CURSOR'],
  handle(request, { params, query }) {
    const bucket = beginList(request, params.bucket, query)
    if (bucket === undefined) return
    const limit = query.limit ?? Limits.listLimitDefault
    if (!acceptsLines(request.fields.accept))
      respondWithPage(request, bucket, listOptionsOf(query, limit, query.cursor))
    // A HEAD has no body, so do not list the whole bucket for it.
    else if (request.method === 'HEAD') request.respond(200, ['Content-Type', 'application/x-ndjson'], undefined)
    else streamKeys(request, bucket, query)
  },
}

/** Returns the bucket of a list or a count, or undefined if the request has failed for lack of a quorum. */
export function beginList(
  request: NodeHttpRequest,
  segment: string,
  { r }: Readonly<Query>,
): ResolvedBucket | undefined {
  request.operation = Operation.list
  const bucket = findBucket(request.httpContext, segment)
  request.bucket = bucket
  checkQuorum('r', r, bucket)
  return request.failWithoutQuorum() ? undefined : bucket
}

function streamKeys(request: NodeHttpRequest, bucket: ResolvedBucket, query: Readonly<Query>): void {
  const stream = new ResponseStream(request, 200, ['Content-Type', 'application/x-ndjson'])
  request.excusedMs = Number.POSITIVE_INFINITY
  let isDegraded = false
  const pageKeys = query.values ? streamPageValues : streamPageKeys
  let left = query.limit ?? Number.POSITIVE_INFINITY
  const fail = (thrown: unknown): void => {
    if (stream.started) stream.abort(`{"problem":${JSON.stringify(problemOfError(errorOf(thrown)))}}\n`)
    else refuse(request, thrown)
  }
  const appendLine = (listed: ListResponseKey): string => {
    if (!appendListed(stream.pending, listed)) return ''
    left--
    return '\n'
  }
  const nextPage = (cursor: Uint8Array | undefined): void => {
    // `wholePartitions` keeps a small partition in one page, which then shows it as it was at one
    // moment. Such a page may exceed its limit, so this is off if the client has set a limit.
    const wholePartitions = query.limit === undefined
    const options = { ...listOptionsOf(query, Math.min(pageKeys, left), cursor), wholePartitions }
    requestPage(request, bucket, options, (error, page) => {
      try {
        if (page === undefined) return fail(error)
        if (page.receipt?.degraded === true && !isDegraded) {
          isDegraded = true
          stream.addHeaderIfUnsent('Sunwise-Degraded', '1')
          stream.write('{"degraded":true}\n')
        }
        stream.writeEach(page.keys, appendLine, () => {
          if (page.cursor === undefined || left <= 0) stream.end()
          else {
            // Send the collected text first, so that it does not wait for the next page.
            stream.flush()
            stream.whenReady(() => authorize(request, 'read', bucket.name, () => nextPage(page.cursor), fail))
          }
        })
      } catch (thrown) {
        request.crash(thrown)
      }
    })
  }
  nextPage(query.cursor)
}
