/** `POST /v1/rows/{bucket}`: writes a page of rows for a restore (buckets/row-writes.ts). */
import { SunwiseError } from '../../../base/errors.ts'
import { flag, integer, listOf, objectOf } from '../../../base/json-schema.ts'
import { checkRows, type WrittenRows, writeRows } from '../../../buckets/row-writes.ts'
import { rowsContentType, rowsPageBytes } from '../../../cluster/bulk/rows.ts'
import { versionSetBytesMax } from '../../../config.ts'
import type { ResolvedBucket } from '../../../model/requests.ts'
import { freeBuffer } from '../../../os/free-memory.ts'
import { Operation } from '../../client-counters.ts'
import { mediaTypeOf } from '../parsing/request-fields.ts'
import { authorize } from '../requests/access.ts'
import { runBulk } from '../requests/bulk-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { checkBodyEncoding, collectBody } from '../requests/request-body.ts'
import { problemOfError, problemSchema } from '../responses/problem.ts'
import { jsonResponse, type Route, responding, respondWith, writeErrors } from '../route.ts'
import { binary } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'

const loadBytesMin = 64 * 1024

export const writeRowsRoute: Route = {
  operationId: 'writeRows',
  method: 'POST',
  path: '/v1/rows/{bucket}',
  access: 'admin',
  summary: 'Writes a sorted page of binary rows, for a restore. Not atomic',
  query: ['timeout'],
  headers: ['Content-Type'],
  streamedBody: { [rowsContentType]: binary },
  responses: {
    200: jsonResponse(
      'How many rows were stored as tables, were put, were deletions, or had expired, and the indices of the others',
      objectOf({
        loaded: integer,
        put: integer,
        deleted: integer,
        expired: integer,
        isCongested: flag,
        failures: listOf(objectOf({ problem: problemSchema, rows: listOf(integer) })),
      }),
    ),
  },
  errors: [...writeErrors, 'REQUEST_TOO_LARGE', 'UNSUPPORTED_MEDIA_TYPE', 'BAD_TTL', 'UNPROCESSABLE'],
  handle(request, { params }) {
    request.operation = Operation.batch
    const bucket = findBucket(request.httpContext, params.bucket)
    request.bucket = bucket
    checkBodyEncoding(request)
    if (mediaTypeOf(request.fields.contentType) !== rowsContentType)
      throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', `Rows must be ${rowsContentType}`)
    collectBody(request, rowsPageBytes + versionSetBytesMax(bucket.valueBytesMax), 'REQUEST_TOO_LARGE', (page) =>
      // Check access again, because the credentials may have been revoked while the body arrived.
      authorize(request, 'admin', bucket.name, () => writePage(request, bucket, page)),
    )
  },
}

function writePage(request: NodeHttpRequest, bucket: ResolvedBucket, page: Buffer): void {
  if (request.failWithoutQuorum()) return
  const { router, clock } = request.httpContext
  const options = {
    router,
    clock,
    bucket,
    loadBytesMin,
    user: request.user || undefined,
    signal: request.connection.signal,
  }
  const run = (timeoutMs: number) =>
    new Promise<WrittenRows>((resolve) => writeRows(checkRows(bucket, page, clock), { ...options, timeoutMs }, resolve))
  const respond = responding(request, ({ failures, ...counts }: WrittenRows) => {
    freeBuffer(page)
    const problems = Array.from(failures.values(), ({ error, rows }) => ({ problem: problemOfError(error), rows }))
    respondWith(request, { ...counts, failures: problems })
  })
  const cost = { expectedBytes: 0, operations: 1, timeoutMs: request.leftMs }
  runBulk(request, { ...cost, run, sizeOf: () => 0, withoutValues: (written) => written }, respond)
}
