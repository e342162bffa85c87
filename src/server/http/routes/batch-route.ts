/**
 * `POST /v1/batch/{bucket}`: up to 1000 operations in one request. A batch is not atomic. The
 * response has a status for each operation, in request order. The body is parsed while it arrives,
 * but applied only when it is complete and well-formed. An incomplete body thus changes nothing. A
 * well-formed operation with a bad field fails alone.
 *
 * The values in one response are limited to `Limits.responseBytesMax` bytes. Further reads get
 * RESPONSE_LIMIT, and the client can repeat them. The first key is returned whatever its size.
 */

import { SunwiseError } from '../../../base/errors.ts'
import { boolean, integer, listOf, named, objectOf, optional, partial, text } from '../../../base/json-schema.ts'
import { checkQuorum } from '../../../cluster/quorum.ts'
import { Limits } from '../../../config.ts'
import type { RouteOption, WithAll } from '../../../model/request-options.ts'
import type { DataOperation, DataOperationResult, TransactOperation } from '../../../model/requests.ts'
import { discardValues } from '../../../os/response-buffers.ts'
import { settled } from '../../../os/settled.ts'
import type { Caller } from '../../auth/caller.ts'
import { Operation } from '../../client-counters.ts'
import type { HttpContext } from '../http-context.ts'
import { acceptsLines, mediaTypeOf } from '../parsing/request-fields.ts'
import { countError } from '../refusals.ts'
import { authorize, forbidden, withCaller } from '../requests/access.ts'
import { type BulkRequest, runBulk } from '../requests/bulk-request.ts'
import { type HttpRequest, OperationKeys, slowClientsDetail } from '../requests/http-request.ts'
import type { NodeHttpRequest } from '../requests/node-request.ts'
import { type BodySink, checkBodyEncoding, readBody } from '../requests/request-body.ts'
import { lineType, type SentResult, writeResults } from '../responses/batch-results.ts'
import { problemSchema } from '../responses/problem.ts'
import { valueBytesOf } from '../responses/stored-value.ts'
import { type Route, responding, writeErrors } from '../route.ts'
import { responseHeaders } from '../schemas/header-names.ts'
import { parametersOf, type Query } from '../schemas/query.ts'
import { versionMembers } from '../schemas/schemas.ts'
import { batchOperationOf, batchOperationSchema, operationsParser } from './batch-operation.ts'
import { findBucket } from './key-routes.ts'
import { readObjectBytes } from './list-page.ts'

const receipt = objectOf({
  acks: integer,
  replicas: integer,
  degraded: boolean,
  durable: boolean,
  epoch: integer,
  ...partial({ siblings: integer, repaired: integer, linearizable: boolean }),
  nodes: optional(listOf(objectOf(partial({ node: text, isFallback: boolean, isDurable: boolean })))),
})
const resultMembers = partial({
  acks: { ...text, description: responseHeaders['Sunwise-Acks'] },
  degraded: { const: true, description: 'Present if no majority of the replicas took part. A write then has 202' },
  linearizable: { ...boolean, description: 'Only in strong buckets: whether it reflects all earlier writes' },
  receipt,
  ...versionMembers,
  existed: { ...boolean, description: 'Whether the key had a value. Missing for a put in an available bucket' },
  problem: problemSchema,
})
export const resultSchema = named('BatchResult', objectOf({ status: integer, ...resultMembers }))

export const batchRoute: Route = {
  operationId: 'batch',
  method: 'POST',
  path: '/v1/batch/{bucket}',
  // The handler checks the role `write` for each operation that writes.
  access: 'read',
  summary: 'Runs up to 1,000 operations. Not atomic',
  query: parametersOf('batch'),
  headers: ['Content-Type', 'Accept'],
  streamedBody: {
    'application/json': { ...listOf(batchOperationSchema), maxItems: Limits.batchOperationsMax },
    [lineType]: batchOperationSchema,
  },
  responses: {
    200: {
      description: 'One result per operation, each with its own status',
      headers: ['Sunwise-Degraded'],
      content: { 'application/json': listOf(resultSchema), [lineType]: resultSchema },
    },
  },
  errors: [...writeErrors, 'REQUEST_TOO_LARGE', 'UNSUPPORTED_MEDIA_TYPE', 'BAD_TTL', 'RESPONSE_LIMIT', 'UNPROCESSABLE'],
  handle: (request, { params, query }) =>
    withCaller(request, (caller) => readOperations(request, beginBatch(request, params.bucket, query, caller))),
}

/**
 * Checks the head of a batch, and returns the receiver of its body, which runs it and responds.
 * @throws SunwiseError that the caller sends as the response
 */
export function beginBatch(request: HttpRequest, segment: string, query: Readonly<Query>, caller: Caller): BodySink {
  const { httpContext } = request
  request.operation = Operation.batch
  const bucket = findBucket(httpContext, segment)
  request.bucket = bucket
  checkQuorum('r', query.r, bucket)
  checkQuorum('w', query.w, bucket)
  checkBodyEncoding(request)
  const mediaType = mediaTypeOf(request.fields.contentType)
  if (mediaType !== 'application/json' && mediaType !== lineType) {
    throw new SunwiseError('UNSUPPORTED_MEDIA_TYPE', `A batch must be application/json (an array) or ${lineType}`)
  }
  const inLines = mediaType === lineType
  const outLines = inLines || acceptsLines(request.fields.accept)
  const writeError = caller.may('write', bucket.name) ? undefined : forbidden(caller, 'write', bucket.name)
  const valueBytesMax = Math.min(httpContext.limits.valueBytesMax, bucket.valueBytesMax)
  /** The operations to apply. */
  const operations: DataOperation[] = []
  request.keys = new OperationKeys(operations)
  /** For each operation of the request, in order: the error that refuses it, or undefined if it is applied. */
  const errors: (SunwiseError | undefined)[] = []

  const add = (element: unknown): void => {
    if (errors.length === Limits.batchOperationsMax) {
      throw new SunwiseError('REQUEST_TOO_LARGE', `A batch may have at most ${Limits.batchOperationsMax} operations`)
    }
    try {
      const operation = batchOperationOf(element, valueBytesMax, query.isRepeat)
      if (operation.op !== 'get' && writeError !== undefined) throw writeError
      operations.push(operation)
      errors.push(undefined)
    } catch (thrown) {
      if (!(thrown instanceof SunwiseError)) throw thrown
      errors.push(thrown)
    }
  }

  /** Combines the results of the applied operations with the errors of the others, in request order. */
  const respond = responding(request, (results: readonly DataOperationResult[]) => {
    httpContext.counters.batch(bucket.id, results)
    let next = 0
    // A refused operation may have no valid `op`. It gets `get`, which the response does not show.
    const all = errors.map((error): SentResult => (error === undefined ? results[next++]! : { op: 'get', error }))
    for (const result of all) if ('error' in result) countError(request, result.error, result.op !== 'get')
    writeResults(request, outLines ? 'lines' : 'array', query.receipt, all)
  })

  const run = (): void => {
    if (request.failWithoutQuorum()) return
    if (operations.length === 0) return respond(undefined, [])
    const { r, w, durability } = query
    const { signal } = request.connection
    const user = caller.name || undefined
    const batch: BulkRequest<readonly DataOperationResult[]>['run'] = (timeoutMs, reserve) =>
      settled((done) => {
        const options = { timeoutMs, r, w, durability, user, signal, reserve }
        options satisfies WithAll<Parameters<typeof httpContext.router.batch>[2], RouteOption<'batch'>, 'isRepeat'>
        httpContext.router.batch(bucket, operations, options, done)
      })
    runOperations(request, operations, operations.length, batch, respond)
  }

  return parsingOperations(inLines ? 'lines' : 'array', valueBytesMax, {
    add,
    // Refuses the whole request and names the faulty operation.
    fault: ({ code, message, extra }) => request.failWith(code, message, 'none', { index: errors.length, ...extra }),
    // Check access again, because the credentials may have been revoked while the body arrived.
    end: () => authorize(request, operations.every(({ op }) => op === 'get') ? 'read' : 'write', bucket.name, run),
  })
}

/** Like `BodySink`. `add` receives each parsed element, and can throw a SunwiseError to refuse the request. */
type OperationSink = Pick<BodySink, 'end' | 'fault'> & { add(element: unknown): void }

/** Reads the body of a batch or a transaction that was handed to fastify. */
export function readOperations(request: NodeHttpRequest, sink: BodySink): void {
  readBody(request, Limits.batchBytesMax, 'REQUEST_TOO_LARGE', sink)
}

/** Returns a receiver that parses the body of a batch or a transaction while it arrives. */
export function parsingOperations(form: 'array' | 'lines', valueBytesMax: number, sink: OperationSink): BodySink {
  const elements = operationsParser(form, valueBytesMax, sink.add)
  return {
    chunk: (bytes) => elements.feed(bytes),
    fault: sink.fault,
    end() {
      try {
        elements.end()
      } catch (thrown) {
        if (thrown instanceof SunwiseError) return sink.fault(thrown)
        throw thrown
      }
      sink.end()
    },
  }
}

/** Runs a batch or a transaction in its turn. `weight` is the number of its requests to the store. */
export function runOperations<Own extends SentResult>(
  request: HttpRequest,
  operations: readonly TransactOperation[],
  weight: number,
  run: BulkRequest<readonly Own[]>['run'],
  done: (error: unknown, results?: readonly (Own | DataOperationResult)[]) => void,
  expectedBytesMin = 0,
): void {
  const { httpContext } = request
  const bulk: BulkRequest<readonly (Own | DataOperationResult)[]> = {
    expectedBytes: Math.max(expectedBytesMin, bytesExpected(httpContext, operations)),
    operations: weight,
    timeoutMs: request.leftMs,
    run,
    // Values beyond the limit are not sent (batch-results.ts).
    sizeOf: (results) => Math.min(recordReads(httpContext, results), Limits.responseBytesMax),
    discard: (results) => results.reduce((bytes, result) => bytes + discardRead(result), 0),
    withoutValues: operations.some(({ op }) => op !== 'get' && op !== 'check') ? withoutValues : undefined,
  }
  runBulk(request, bulk, done)
}

/** Estimates the memory for the reads of a batch from the size of recent reads. */
function bytesExpected({ batchReadBytes }: HttpContext, operations: readonly TransactOperation[]): number {
  let reads = 0
  for (const { op } of operations) if (op === 'get') reads++
  return Math.min(Limits.responseBytesMax, Math.ceil(reads * batchReadBytes)) + reads * readObjectBytes
}

/** Updates the moving average of the bytes per read, which `bytesExpected` uses. Returns the bytes read. */
function recordReads(httpContext: HttpContext, results: readonly SentResult[]): number {
  let reads = 0
  let bytes = 0
  for (const result of results) {
    if (result.op !== 'get') continue
    reads++
    bytes += bytesRead(result)
  }
  // The latest batch has a weight of one quarter.
  if (reads > 0) httpContext.batchReadBytes += (bytes / reads - httpContext.batchReadBytes) / 4
  return bytes
}

const bytesRead = (result: SentResult): number =>
  result.op === 'get' && 'response' in result ? valueBytesOf(result.response) : 0

const discardRead = (result: SentResult): number =>
  result.op === 'get' && 'response' in result ? discardValues(result.response.values) : 0

function withoutValues<Own extends SentResult>(results: readonly Own[]): readonly (Own | DataOperationResult)[] {
  const error = new SunwiseError('OVERLOADED', slowClientsDetail)
  return results.map((result) => (bytesRead(result) > 0 ? { op: 'get', error } : result))
}
