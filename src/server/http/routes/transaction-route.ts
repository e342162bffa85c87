/**
 * `POST /v1/transaction/{bucket}`: operations on keys with one `{tag}` that apply together or not
 * at all. Body and response are those of a batch, with one more operation: `check`. A faulty or
 * failed operation fails the whole request, and the problem has its index as `operation`.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { listOf } from '../../../base/json-schema.ts'
import { BucketLimits, Limits } from '../../../config.ts'
import { checkIdempotencyKey } from '../../../model/idempotency-key.ts'
import type { IdentityOption, RouteOption, WithAll } from '../../../model/request-options.ts'
import type { TransactOperation, TransactRequestOptions } from '../../../model/requests.ts'
import { settled } from '../../../os/settled.ts'
import { Operation } from '../../client-counters.ts'
import { mediaTypeOf } from '../parsing/request-fields.ts'
import { authorize } from '../requests/access.ts'
import { type HttpRequest, OperationKeys } from '../requests/http-request.ts'
import { type BodySink, checkBodyEncoding } from '../requests/request-body.ts'
import { type SentResult, writeResults } from '../responses/batch-results.ts'
import { type Route, responding, writeErrors } from '../route.ts'
import { identityOf, parametersOf, type Query } from '../schemas/query.ts'
import { transactionOperationOf, transactionOperationSchema } from './batch-operation.ts'
import { parsingOperations, readOperations, resultSchema, runOperations } from './batch-route.ts'
import { findBucket } from './key-routes.ts'

/**
 * The least memory that a transaction reserves for reads whose size it cannot learn in advance.
 * Otherwise hundreds of large ones would start at once whenever the recent reads were small.
 */
const unknownReadBytes = 512 * 1024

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
  handle: (request, { params, query }) => readOperations(request, beginTransaction(request, params.bucket, query)),
}

/**
 * Checks the head of a transaction, and returns the receiver of its body, which runs it and responds.
 * @throws SunwiseError that the caller sends as the response
 */
export function beginTransaction(request: HttpRequest, segment: string, query: Readonly<Query>): BodySink {
  const { httpContext, fields } = request
  request.operation = Operation.transaction
  const bucket = findBucket(httpContext, segment)
  request.bucket = bucket
  // The identity lets the store recognize a client's retry, and apply the transaction only once.
  const identity = identityOf(query, query.isRepeat)
  checkBodyEncoding(request)
  if (mediaTypeOf(fields.contentType) !== 'application/json') {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', 'A transaction must be application/json: an array of operations')
  }
  const idempotencyKey = checkIdempotencyKey(fields.idempotencyKey)
  const valueBytesMax = Math.min(httpContext.limits.valueBytesMax, bucket.valueBytesMax)
  const operations: TransactOperation[] = []
  request.keys = new OperationKeys(operations)

  const add = (element: unknown): void => {
    if (operations.length === Limits.transactionOperationsMax) {
      throw new SunwiseError('REQUEST_TOO_LARGE', `A transaction may have at most ${operations.length} operations`)
    }
    operations.push(transactionOperationOf(element, valueBytesMax))
  }

  const respond = responding(request, (results: readonly SentResult[]) =>
    writeResults(request, 'array', query.receipt, results),
  )

  const isWrite = (): boolean => operations.some(({ op }) => op !== 'get' && op !== 'check')

  const run = (): void => {
    if (request.failWithoutQuorum()) return
    // The store remembers the outcome of any other transaction, so it cannot try that one twice.
    const isRepeatable = !isWrite() && idempotencyKey === undefined
    const readBytesMax = isRepeatable ? BucketLimits.transactionResponseBytesMax : undefined
    const user = request.requester.name
    const { signal } = request.connection
    const transact = (timeoutMs: number): Promise<readonly SentResult[]> =>
      settled((done) => {
        const options = { timeoutMs, readBytesMax, identity, idempotencyKey, user, signal }
        options satisfies WithAll<TransactRequestOptions, RouteOption<'transaction'>, IdentityOption>
        httpContext.router.transact(bucket, operations, options, (error, response) => done(error, response?.results))
      })
    const bytesMin = !isRepeatable && operations.some(({ op }) => op === 'get') ? unknownReadBytes : 0
    // Unlike a batch, a transaction is one request to one partition, so it counts as one operation.
    runOperations<SentResult>(request, operations, 1, transact, respond, bytesMin)
  }
  return parsingOperations('array', valueBytesMax, {
    add,
    fault: ({ code, message, extra }) =>
      request.failWith(code, message, 'none', { ...extra, operation: operations.length }),
    end() {
      // Only now is it known which role is needed. The credentials may also have been revoked while
      // the body arrived.
      authorize(request, isWrite() ? 'write' : 'read', bucket.name, run)
    },
  })
}
