/**
 * `DELETE /v1/kv/{bucket}?prefix=TEXT`: deletes all keys with a prefix. It lists a page of keys,
 * deletes them in a batch, and repeats, so it is not atomic. Once half of the timeout has passed,
 * it starts no further page and responds with a cursor. The client sends that cursor to continue.
 */

import { SunwiseError, withOutcome } from '../../../base/errors.ts'
import { integer, objectOf } from '../../../base/json-schema.ts'
import { checkQuorum } from '../../../cluster/quorum.ts'
import { Limits } from '../../../config.ts'
import type { RouteOption, WithAll } from '../../../model/request-options.ts'
import type { BatchRequestOptions, DataOperationResult, ListPage, ResolvedBucket } from '../../../model/requests.ts'
import { settled } from '../../../os/settled.ts'
import { Operation } from '../../client-counters.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { authorize, refuse } from '../requests/access.ts'
import { runBulk } from '../requests/bulk-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { isDegraded } from '../responses/batch-results.ts'
import { jsonResponse, type Route, respondWith, writeErrors } from '../route.ts'
import { parametersOf, type Query } from '../schemas/query.ts'
import { pageMembers } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'
import { listOptionsOf, requestPage } from './list-page.ts'

const cleared = objectOf({ deleted: integer, ...pageMembers })

export const clearRoute: Route = {
  operationId: 'clearKeys',
  method: 'DELETE',
  path: '/v1/kv/{bucket}',
  access: 'write',
  summary: 'Deletes all keys with a prefix. Not atomic',
  query: parametersOf('clear'),
  responses: {
    200: jsonResponse('The number of deleted keys. Unless it is complete, repeat the request with the cursor', cleared),
    202: {
      ...jsonResponse('The same, but the list or a delete was degraded, so keys may remain or return', cleared),
      headers: ['Sunwise-Degraded'],
    },
  },
  errors: [...writeErrors, 'BAD_CURSOR'],
  handle(request, { params, query }) {
    request.operation = Operation.batch
    const bucket = findBucket(request.httpContext, params.bucket)
    request.bucket = bucket
    checkQuorum('r', query.r, bucket)
    checkQuorum('w', query.w, bucket)
    // A script whose variable for the key or the prefix is empty must not empty the whole bucket.
    if (query.all === (query.prefix !== undefined)) {
      const message =
        'Cannot tell which keys to delete. Give either /KEY for one key, ?prefix=TEXT for many, or ?all=1 for all'
      throw new SunwiseError('BAD_REQUEST', message)
    }
    if (!request.failWithoutQuorum()) clear(request, bucket, query)
  },
}

function clear(request: NodeHttpRequest, bucket: ResolvedBucket, query: Readonly<Query>): void {
  const { router, counters } = request.httpContext
  const { w, durability, timeoutMs = Limits.timeoutMsDefault } = query
  const deadlineMs = performance.now() + timeoutMs
  // At least 1, because 0 is not a valid timeout.
  const leftMs = (): number => Math.max(1, Math.floor(deadlineMs - performance.now()))
  let deleted = 0
  let hasDeleted = false
  let degraded = false
  // Once a key may have been deleted, an error must not tell the client that nothing has changed.
  const fail = (thrown: unknown): void =>
    refuse(request, hasDeleted && thrown instanceof SunwiseError ? withOutcome(thrown, 'partial') : thrown)

  const nextPage = (cursor: Uint8Array | undefined): void => {
    const options = { ...listOptionsOf(query, Limits.batchOperationsMax, cursor), timeoutMs: leftMs() }
    requestPage(request, bucket, options, (error, page) =>
      page === undefined ? fail(error) : authorize(request, 'write', bucket.name, () => deleteKeys(page), fail),
    )
  }

  const deleteKeys = ({ keys, cursor, receipt }: ListPage): void => {
    degraded ||= receipt?.degraded === true
    const operations = keys.map(({ key }) => ({ op: 'delete', key }) as const)
    const batch = (): Promise<readonly DataOperationResult[]> => {
      const user = request.requester.name || undefined
      const options = { w, durability, user, timeoutMs: leftMs(), signal: request.connection.signal }
      options satisfies WithAll<BatchRequestOptions, RouteOption<'clear'> & RouteOption<'batch' | 'delete'>, 'r'>
      return settled((done) => router.batch(bucket, operations, options, done))
    }
    // Deletes return no values, so they need no memory for reads.
    const bulk = { expectedBytes: 0, operations: operations.length, timeoutMs: leftMs(), run: batch, sizeOf: () => 0 }
    runBulk(request, { ...bulk, withoutValues: (results) => results }, (failure, results) => {
      if (results === undefined) return fail(failure)
      counters.batch(bucket.id, results)
      const errors = results.flatMap((result) => ('error' in result ? result.error : []))
      for (const result of results)
        if (result.op === 'delete' && 'response' in result && result.response.existed) deleted++
      hasDeleted ||= errors.length < results.length
      degraded ||= results.some(isDegraded)
      // Prefer the error of a delete that may have been applied, so that its outcome is reported.
      if (errors.length > 0) fail(errors.find(({ outcome }) => outcome !== 'none') ?? errors[0])
      // A page that starts late could time out, and the client would get an error and no cursor.
      else if (cursor !== undefined && leftMs() > timeoutMs / 2) nextPage(cursor)
      else respond(cursor)
    })
  }

  const respond = (cursor: Uint8Array | undefined): void => {
    const progress = { deleted, cursor: cursor && encodeBase64Url(cursor), complete: cursor === undefined }
    if (degraded) request.respondJson(202, ['Sunwise-Degraded', '1'], JSON.stringify({ ...progress, degraded }))
    else respondWith(request, progress)
  }

  nextPage(query.cursor)
}
