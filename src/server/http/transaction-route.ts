/**
 * `POST /v1/transaction/{bucket}`: operations on keys with one `{tag}` that apply together or not at
 * all. Body and response are those of a batch, with one more operation: `check`. A faulty or failed
 * operation fails the whole request, and the problem has its index as `operation`.
 */

import { checkIdempotencyKey } from '../../api/idempotency-key.ts'
import { SunwiseError } from '../../base/errors.ts'
import { Limits } from '../../config.ts'
import type { TransactOperation } from '../../replication/requests.ts'
import { Operation } from '../client-counters.ts'
import { authorize } from './access.ts'
import { transactionOperationOf, transactionOperationSchema } from './batch-operation.ts'
import { bytesExpected, elementLimits, resultSchema, writeResults } from './batch-route.ts'
import { JsonElements } from './json-elements.ts'
import { findBucket } from './key-routes.ts'
import type { NodeHttpRequest } from './node-request.ts'
import { identityOf, parametersOf } from './query.ts'
import { checkBodyEncoding, readBody } from './request-body.ts'
import { mediaTypeOf } from './request-fields.ts'
import { type Route, type RouteInput, writeErrors } from './route.ts'
import { listOf } from './schemas.ts'

export const transactionRoute: Route = {
  operationId: 'transaction',
  method: 'POST',
  path: '/v1/transaction/{bucket}',
  // A transaction that writes also needs `write`.
  access: 'read',
  summary: 'Runs operations on keys with one {tag} in a strong bucket, all or none',
  query: parametersOf('transaction'),
  headers: ['Content-Type', 'Idempotency-Key'],
  streamedBody: {
    'application/json': { ...listOf(transactionOperationSchema), maxItems: Limits.transactionOperationsMax },
  },
  responses: {
    200: {
      description: 'All operations were applied. One result per operation',
      content: { 'application/json': listOf(resultSchema) },
    },
  },
  errors: [
    ...writeErrors,
    'CROSS_SLOT',
    'REQUEST_TOO_LARGE',
    'VALUE_TOO_LARGE',
    'UNSUPPORTED_MEDIA_TYPE',
    'BAD_TTL',
    'RESPONSE_LIMIT',
    'UNPROCESSABLE',
  ],
  handle: handleTransaction,
}

function handleTransaction(request: NodeHttpRequest, { params, query }: RouteInput<unknown>): void {
  const { httpContext, fields } = request
  request.operation = Operation.transaction
  const bucket = findBucket(httpContext, params.bucket)
  const identity = identityOf(query, query.isRepeat)
  checkBodyEncoding(request)
  if (mediaTypeOf(fields.contentType) !== 'application/json') {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'A transaction must be application/json: an array of operations')
  }
  const { timeoutMs } = query
  const idempotencyKey = checkIdempotencyKey(fields.idempotencyKey)
  const valueBytesMax = Math.min(httpContext.limits.valueBytesMax, bucket.valueBytesMax)
  const operations: TransactOperation[] = []
  const elements = new JsonElements('array', elementLimits, (element) =>
    addOperation(operations, element, valueBytesMax),
  )
  const refuse = ({ code, message, extra }: SunwiseError): void =>
    request.fail(
      new SunwiseError(code, message, { outcome: 'none', extra: { ...extra, operation: operations.length } }),
    )
  const run = (): void => {
    if (request.failWithoutQuorum()) return
    const options = {
      identity,
      idempotencyKey,
      user: request.requester.name,
      timeoutMs,
      signal: request.connection.signal,
    }
    request.whenCapacityIsFree(bytesExpected(httpContext, operations), 1, timeoutMs, (ended) =>
      httpContext.router.transact(bucket, operations, options, (failure, response) => {
        try {
          if (response === undefined) request.crash(failure)
          else writeResults(request, false, query.receipt, response.results)
        } catch (thrown) {
          request.crash(thrown)
        }
        ended()
      }),
    )
  }
  readBody(request, Limits.batchBytesMax, 'REQUEST_TOO_LARGE', {
    chunk: (bytes) => elements.feed(bytes),
    fault: refuse,
    end() {
      const error = elements.end()
      if (error !== undefined) return refuse(error)
      const isWrite = operations.some(({ op }) => op !== 'get' && op !== 'check')
      authorize(request, isWrite ? 'write' : 'read', bucket.name, run)
    },
  })
}

function addOperation(all: TransactOperation[], element: unknown, valueBytesMax: number): SunwiseError | undefined {
  if (all.length === Limits.transactionOperationsMax) {
    return new SunwiseError('REQUEST_TOO_LARGE', `A transaction may have at most ${all.length} operations`)
  }
  try {
    all.push(transactionOperationOf(element, valueBytesMax))
    return undefined
  } catch (thrown) {
    if (thrown instanceof SunwiseError) return thrown
    throw thrown
  }
}
