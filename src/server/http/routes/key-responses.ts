/** Encodes the response to a read or a write of one key, for the fast path and for fastify's path. */
import type { ReadResponse, WriteRequestOptions, WriteResponse } from '../../../model/requests.ts'
import type { WriteMutationKind } from '../../../model/versions/mutation.ts'
import { writeKinds } from '../../../model/write-kinds.ts'
import { Output } from '../../output.ts'
import { parseEntityTags } from '../parsing/request-fields.ts'
import type { HttpRequest } from '../requests/http-request.ts'
import { takeFields, writeContentType, writeNumber, writeReceipt, writeVersion } from '../responses/header-lines.ts'
import { octetStream, siblingsJson, valueBytesOf } from '../responses/stored-value.ts'
import type { Query } from '../schemas/query.ts'

/** The parts of a `KeyOperation` (key-routes.ts) on which its response depends. */
type Operation = {
  readonly request: HttpRequest
  readonly op: 'get' | 'list' | WriteMutationKind
  readonly query: Readonly<Query>
  readonly options: WriteRequestOptions
  readonly value: Uint8Array | undefined
}

/** The header lines of the response that is being built. */
const lines = new Output({ isScratch: true })
const siblingsName = Buffer.from('Sunwise-Siblings: ')
const expiresName = Buffer.from('Sunwise-Expires: ')
const modifiedName = Buffer.from('Sunwise-Modified: ')
const hedgedName = Buffer.from('Sunwise-Hedged: ')
const existedName = Buffer.from('Sunwise-Existed: ')

/** Call this if a response has thrown, because its lines would otherwise join the next response. */
export function discardLines(): void {
  lines.clear()
}

/** Returns whether a Prefer field requests the stored value in the response (RFC 7240). */
function prefersRepresentation(prefer: string | undefined): boolean {
  if (prefer === undefined) return false
  return prefer.split(',').some((preference) => /^\s*return\s*=\s*"?representation"?\s*(;|$)/i.test(preference))
}

function failNotFound(request: HttpRequest): void {
  request.failWithHeaders('NOT_FOUND', 'There is no value under this key', takeFields(lines))
}

export function respondToWrite({ request, op, query, options, value }: Operation, response: WriteResponse): void {
  writeVersion(lines, response)
  if (response.siblings > 1) writeNumber(lines, siblingsName, response.siblings)
  writeNumber(lines, expiresName, response.expiresAtMs)
  writeNumber(lines, modifiedName, response.modifiedAtMs)
  if (response.existed !== undefined) writeNumber(lines, existedName, response.existed ? 1 : 0)
  // Hedged means that several replicas of a merging bucket may have applied the write. The client
  // must then take a new `writeId`, or this write could later count twice.
  if (response.isHedged === true) writeNumber(lines, hedgedName, 1)
  writeReceipt(lines, response.receipt, query.receipt)
  const { degraded } = response.receipt
  // A touch, which only sets a new expiry, changes nothing if the key has no value.
  if (response.existed === false && writeKinds[op as WriteMutationKind].needsValue) return failNotFound(request)
  if (response.value !== undefined) {
    writeContentType(lines, 'application/json')
    return request.respondWithLines(degraded ? 202 : 200, lines, response.value)
  }
  // Return the body only if it is the key's value. That is not certain if the key has siblings, or
  // after a retry: the first attempt may have been applied, and another write may have replaced it.
  const isStored = response.siblings === 1 && !query.isRepeat
  const returnsValue = op === 'put' && isStored && prefersRepresentation(request.fields.prefer)
  // The write is already applied, so a lack of memory only omits the value and causes no error.
  if (!returnsValue || !request.reserveResponse(value!.length))
    return request.respondWithLines(degraded ? 202 : 204, lines, undefined)
  lines.rawText('Preference-Applied: return=representation\r\n')
  writeContentType(lines, options.contentType ?? octetStream)
  request.respondWithLines(degraded ? 202 : 200, lines, value)
}

/** Evaluates `If-Match` and `If-None-Match` of a read (RFC 9110 section 13.2.2). */
function conditionOf(request: HttpRequest, response: ReadResponse): 'proceed' | 'unmodified' | 'failed' {
  const { ifMatch, ifNoneMatch } = request.fields
  if (ifMatch !== undefined) {
    const tags = parseEntityTags('If-Match', ifMatch)
    if (tags !== '*' && (response.etag === undefined || !tags.includes(response.etag))) return 'failed'
  }
  if (ifNoneMatch !== undefined) {
    const tags = parseEntityTags('If-None-Match', ifNoneMatch)
    if (tags === '*' || tags.some((tag) => tag === response.etag)) return 'unmodified'
  }
  return 'proceed'
}

/**
 * Responds to a read, and returns 0. If there is no memory for the body, it sends nothing, and
 * returns the size of the body.
 */
export function respondToRead(operation: Operation, response: ReadResponse): number {
  const { request } = operation
  const { siblings, values, receipt: isComplete } = operation.query
  const { fields } = request
  const winner = response.values[0]
  if (winner === undefined) {
    // An absent key has a context too, which the client can send with its next write.
    writeVersion(lines, { etag: undefined, context: response.context })
    writeReceipt(lines, response.receipt, isComplete)
    failNotFound(request)
    return 0
  }
  const condition = (fields.ifMatch ?? fields.ifNoneMatch) === undefined ? 'proceed' : conditionOf(request, response)
  if (condition === 'failed') {
    const detail = 'The ETag of the key does not match If-Match'
    writeReceipt(lines, response.receipt, isComplete)
    request.failWithHeaders('PRECONDITION_FAILED', detail, takeFields(lines), { etag: response.etag })
    return 0
  }
  const count = response.values.length
  const hasBody = condition === 'proceed' && values !== false
  // Siblings are concurrent values of the key. They are sent as a list, with status 300 unless the
  // client asked for a list. With `siblings=winner`, the client gets only the first.
  const isList = hasBody && (siblings === 'all' || (count > 1 && siblings !== 'winner'))
  // The JSON list of siblings has its values in base64, which is a third larger.
  const bodyBytes = isList ? Math.ceil((valueBytesOf(response) * 4) / 3) : winner.value.length
  if (hasBody && !request.reserveResponse(bodyBytes)) return bodyBytes
  writeVersion(lines, response)
  if (condition === 'proceed' && count > 1) writeNumber(lines, siblingsName, count)
  if (condition === 'proceed' && !isList) {
    writeNumber(lines, expiresName, winner.expiresAtMs)
    writeNumber(lines, modifiedName, winner.modifiedAtMs)
    if (hasBody) writeContentType(lines, winner.contentType)
  }
  writeReceipt(lines, response.receipt, isComplete)
  if (isList) request.respondJson(siblings === 'all' ? 200 : 300, takeFields(lines), siblingsJson(response.values))
  else if (hasBody) request.respondWithLines(200, lines, winner.value)
  else request.respondWithLines(condition === 'proceed' ? 204 : 304, lines, undefined)
  return 0
}
