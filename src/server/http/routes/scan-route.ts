/** `GET /v1/rows/{bucket}`: returns the next page of a scan (buckets/router/scan.ts). */
import { ByteWriter, copyOf, noBytes } from '../../../base/bytes.ts'
import { SunwiseError } from '../../../base/errors.ts'
import type { ScanPage } from '../../../buckets/router/scan.ts'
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
import { settled } from '../../../os/settled.ts'
import { Operation } from '../../client-counters.ts'
import { encodeBase64Url } from '../parsing/base64.ts'
import { runBulk } from '../requests/bulk-request.ts'
import { type Route, readErrors, responding } from '../route.ts'
import { binary } from '../schemas/schemas.ts'
import { findBucket } from './key-routes.ts'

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

export const scanRoute: Route = {
  operationId: 'scanRows',
  method: 'GET',
  path: '/v1/rows/{bucket}',
  access: 'read',
  summary: 'Returns a page of keys and values as binary rows, for backups and exports',
  query: ['timeout', 'r', 'prefix', 'prefix64', 'limit', 'localFallback', 'cursor'],
  responses: {
    200: {
      description: 'A page of rows, which may be empty',
      headers: ['Sunwise-Cursor', 'Sunwise-Bucket', 'Sunwise-Listed', 'Sunwise-Degraded', 'Sunwise-Congested'],
      content: { [rowsContentType]: binary },
    },
  },
  errors: [...readErrors, 'BAD_CURSOR', 'LIST_INTERRUPTED'],
  handle(request, { params, query }) {
    const { httpContext } = request
    const { prefix = noBytes, r = 'each', limit, localFallback, timeoutMs = Limits.timeoutMsDefault } = query
    request.operation = Operation.list
    const bucket = findBucket(httpContext, params.bucket)
    request.bucket = bucket
    request.list = { prefix, skippedKeys: 0 }
    if (r !== 'all' && r !== 'each' && r !== 'quorum')
      throw new SunwiseError('BAD_QUORUM', `Cannot scan with r=${r}: use quorum, each or all`)
    const options = { cursor: cursorOf(query.cursor, prefix), prefix, r, limit, localFallback }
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
      // A small response must not hold a whole buffer while its client is slow.
      if (page.rows.length < rowsPageBytes / 2) {
        idle.push(buffer)
        return { ...page, rows: copyOf(page.rows) }
      }
      request.response.once('finish', () => idle.push(buffer))
      return page
    }
    const respond = ({ rows, next, listed, isDegraded, isCongested }: ScanPage): void => {
      const headers = ['Content-Type', rowsContentType, 'Sunwise-Listed', String(listed)]
      headers.push('Sunwise-Bucket', `${bucket.consistency} ${bucket.conflict} ${bucket.id}`)
      if (next.partitions.length > 0) headers.push('Sunwise-Cursor', encodeBase64Url(encodeScanCursor(next)))
      if (isDegraded) headers.push('Sunwise-Degraded', '1')
      if (isCongested) headers.push('Sunwise-Congested', '1')
      request.respond(200, headers, rows)
    }
    const sizeOf = ({ rows }: ScanPage): number => rows.buffer.byteLength
    const expectedBytes = rowsPageBytes + Limits.listResponseBytesMax
    runBulk(request, { expectedBytes, operations: 1, timeoutMs, run, sizeOf }, responding(request, respond))
  },
}
