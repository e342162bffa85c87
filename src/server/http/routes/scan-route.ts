/**
 * `GET /v1/rows/{bucket}` returns the next page of a scan (buckets/router/scan.ts).
 * `POST /v1/changed-rows/{bucket}` returns the same page as hashed rows, and leaves out the values
 * that the client has. The node keeps nothing between two requests.
 */
import { setImmediate } from 'node:timers/promises'
import { ByteWriter, copyOf, noBytes } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { ScanPage } from '../../../buckets/router/scan.ts'
import {
  hashedRowsContentType,
  rowHashBytes,
  rowHashesContentType,
  rowHashesMax,
} from '../../../cluster/bulk/hashed-rows.ts'
import { rowsContentType, rowsPageBytes } from '../../../cluster/bulk/rows.ts'
import {
  decodeScanCursor,
  encodeScanCursor,
  firstScanWindow,
  partitionsOfPrefix,
  type ScanCursor,
} from '../../../cluster/bulk/scan-cursor.ts'
import { badCursor } from '../../../cluster/checks.ts'
import { Limits } from '../../../config.ts'
import { restoreMarkBucket, unfinishedRestore } from '../../../model/restore-mark.ts'
import { settled } from '../../../os/settled.ts'
import { Operation } from '../../client-counters.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { mediaTypeOf } from '../parsing/request-fields.ts'
import { authorize } from '../requests/access.ts'
import { runBulk } from '../requests/bulk-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { checkBodyEncoding, collectBody } from '../requests/request-body.ts'
import { type Route, type RouteInput, type RouteResponse, readErrors, responding } from '../route.ts'
import { binary } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'
import { hashRows } from './row-hashing.ts'

/**
 * The buffers of pages that were sent. A new one for each page would cause many major collections.
 * But a collection frees those that no scan uses.
 */
const idle: WeakRef<ByteWriter>[] = []

/** @throws BAD_CURSOR */
function cursorOf(bytes: Uint8Array | undefined, prefix: Uint8Array): ScanCursor {
  const partitions = partitionsOfPrefix(prefix)
  const cursor = bytes === undefined ? { partitions, window: firstScanWindow } : decodeScanCursor(bytes)
  if (cursor === undefined || !cursor.partitions.every((partition) => partitions.includes(partition))) throw badCursor()
  return cursor
}

const pageResponse = (description: string, contentType: string): RouteResponse => ({
  description,
  headers: ['Sunwise-Cursor', 'Sunwise-Bucket', 'Sunwise-Listed', 'Sunwise-Degraded', 'Sunwise-Congested'],
  content: { [contentType]: binary },
})

export const scanRoute: Route = {
  operationId: 'scanRows',
  method: 'GET',
  path: '/v1/rows/{bucket}',
  access: 'read',
  summary: 'Returns a page of keys and values as binary rows, for backups and exports',
  query: ['timeout', 'r', 'prefix', 'prefix64', 'limit', 'localFallback', 'cursor'],
  responses: { 200: pageResponse('A page of rows, which may be empty', rowsContentType) },
  errors: [...readErrors, 'BAD_CURSOR', 'CONFLICT', 'LIST_INTERRUPTED'],
  handle: (request, input) => scan(request, input, undefined),
}

export const changedRowsRoute: Route = {
  ...scanRoute,
  operationId: 'scanChangedRows',
  method: 'POST',
  path: '/v1/changed-rows/{bucket}',
  summary: 'Returns a page of binary rows with their hashes. Those whose hash is in the body have no values',
  headers: ['Content-Type'],
  streamedBody: { [rowHashesContentType]: binary },
  responses: { 200: pageResponse('A page of hashed rows, which may be empty', hashedRowsContentType) },
  errors: [...scanRoute.errors!, 'REQUEST_TOO_LARGE', 'UNSUPPORTED_MEDIA_TYPE', 'UNPROCESSABLE'],
  handle(request, input) {
    request.operation = Operation.list
    const { name } = findBucket(request.httpContext, input.params.bucket)
    checkBodyEncoding(request)
    if (mediaTypeOf(request.fields.contentType) !== rowHashesContentType)
      throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', `Hashes must be ${rowHashesContentType}`)
    collectBody(request, rowHashesMax * rowHashBytes, 'REQUEST_TOO_LARGE', (hashes) => {
      if (hashes.length % rowHashBytes !== 0)
        throw new SunwiseError('UNPROCESSABLE', `The body has ${hashes.length} bytes. Send hashes of ${rowHashBytes}`)
      // Check access again, because the credentials may have been revoked while the body arrived.
      authorize(request, 'read', name, () => scan(request, input, hashes))
    })
  },
}

/** Hashing a whole page at once would delay the other clients of this thread by up to 100 ms. */
async function hashInSlices(rows: Uint8Array, knownHashes: Uint8Array): Promise<Uint8Array> {
  const slices = hashRows(rows, knownHashes)
  for (let slice = slices.next(); ; slice = slices.next()) {
    if (slice.done) return slice.value
    await setImmediate()
  }
}

/** Responds with rows, or with hashed rows if the request has `knownHashes`. */
function scan(request: NodeHttpRequest, input: RouteInput<unknown>, knownHashes: Uint8Array | undefined): void {
  const { httpContext } = request
  const { params, query } = input
  const { prefix = noBytes, r = 'each', limit, localFallback, timeoutMs = Limits.timeoutMsDefault } = query
  request.operation = Operation.list
  const bucket = findBucket(httpContext, params.bucket)
  request.bucket = bucket
  request.list = { prefix, skippedKeys: 0 }
  if (r !== 'all' && r !== 'each' && r !== 'quorum')
    throw new SunwiseError('BAD_QUORUM', `Cannot scan with r=${r}: use quorum, each or all`)
  const options = { cursor: cursorOf(query.cursor, prefix), prefix, r, limit, localFallback }
  if (httpContext.services.buckets.find(restoreMarkBucket) !== undefined) throw unfinishedRestore()
  if (request.failWithoutQuorum()) return

  const run = async (leftMs: number): Promise<ScanPage> => {
    const into = idle.pop()?.deref() ?? new ByteWriter(rowsPageBytes)
    into.clear(rowsPageBytes)
    const page = await settled<ScanPage>((done) =>
      httpContext.services.scan(bucket, { ...options, into, timeoutMs: leftMs }, done),
    )
    // The shards drop the keys of a deleted bucket, so the page may lack some.
    if (httpContext.services.buckets.find(bucket.name)?.id !== bucket.id)
      throw new SunwiseError('BUCKET_NOT_FOUND', `Cannot scan bucket "${bucket.name}": it was deleted`)
    const buffer = new WeakRef(into)
    if (knownHashes === undefined && page.rows.length >= rowsPageBytes / 2) {
      request.response.once('finish', () => idle.push(buffer))
      return page
    }
    // A small response must not hold a whole buffer while its client is slow.
    const rows = knownHashes === undefined ? copyOf(page.rows) : await hashInSlices(page.rows, knownHashes)
    idle.push(buffer)
    return { ...page, rows }
  }
  const respond = ({ rows, next, listed, isDegraded, isCongested }: ScanPage): void => {
    const contentType = knownHashes === undefined ? rowsContentType : hashedRowsContentType
    const headers = ['Content-Type', contentType, 'Sunwise-Listed', String(listed)]
    headers.push('Sunwise-Bucket', `${bucket.consistency} ${bucket.conflict} ${bucket.id}`)
    if (next.partitions.length > 0) headers.push('Sunwise-Cursor', encodeBase64Url(encodeScanCursor(next)))
    if (isDegraded) headers.push('Sunwise-Degraded', '1')
    if (isCongested) headers.push('Sunwise-Congested', '1')
    request.respond(200, headers, rows)
  }
  const sizeOf = ({ rows }: ScanPage): number => rows.buffer.byteLength
  // The hashed rows are a second copy of the page.
  const expectedBytes = (knownHashes === undefined ? 1 : 2) * rowsPageBytes + Limits.listResponseBytesMax
  runBulk(request, { expectedBytes, operations: 1, timeoutMs, run, sizeOf }, responding(request, respond))
}
