/**
 * Counts the requests for keys that were too large, or were dropped because their client had gone
 * (cluster/refusals.ts). It needs only the head of a request, because many are refused before their
 * route runs. The rows of a restore are left out: it reports its own failures, and sends a page that
 * was too large again in halves.
 */

import type { RefusalReason } from '../../cluster/refusals.ts'
import { ConnectionLimits } from '../../config.ts'
import { writeKindNames, writeKinds } from '../../model/write-kinds.ts'
import type { CountedOperation } from '../client-counters.ts'
import type { InputQueue } from '../input-queue.ts'
import type { HttpContext } from './http-context.ts'
import { splitAbsoluteTarget } from './parsing/target.ts'

export type RefusedRequest = {
  readonly httpContext: HttpContext
  readonly method: string
  readonly target: string
  readonly fields: { readonly authorization: string | undefined }
  readonly remoteAddress: string | undefined
}

const dataPath = /^\/v1\/(kv|batch|transaction)\/([^/?]+)(\/?)/
/** Within a string of JSON, the quotes would be escaped. */
const writeMember = new RegExp(`"op"\\s*:\\s*"(?:${writeKindNames.join('|')})"`, 'g')

/** Returns whether only the body of a request says if it writes. */
export const hasOperations = ({ target }: RefusedRequest): boolean => /^\/v1\/(?:batch|transaction)\//.test(target)

function operationOf({ method, target }: RefusedRequest, route: string, hasKey: boolean): CountedOperation | undefined {
  if (route === 'batch' || route === 'transaction') return route
  if (method === 'GET' || method === 'HEAD') return hasKey ? 'get' : 'list'
  if (method === 'POST') return /[?&]increment\b/.test(target) ? 'increment' : 'touch'
  return writeKindNames.find((kind) => writeKinds[kind].method === method)
}

/** Counts a refusal, unless the credentials of the request would not have allowed it anyway. */
export function countRefusal(request: RefusedRequest, reason: RefusalReason, count = 1): void {
  const { credentials, buckets, counters } = request.httpContext
  const [, route, name, slash] = dataPath.exec(request.target) ?? []
  const command = route === undefined ? undefined : operationOf(request, route, slash !== '')
  if (command === undefined || count === 0) return
  if (reason === 'dropped' && (command === 'get' || command === 'list')) return
  const caller = credentials.known(request.fields.authorization, request.remoteAddress)
  if (caller?.may(reason === 'dropped' ? 'write' : 'read', name) !== true) return
  counters.refusal({ reason, command, user: caller.name, bucket: buckets.find(name!)?.name ?? '' }, count)
}

/** Counts the writes in the input of a closed connection. No request runs, so the parsing can be lenient. */
export class DroppedRequests {
  readonly #httpContext: HttpContext
  readonly #remoteAddress: string | undefined
  /** The request whose body comes next, if it is still to be counted. */
  #request: RefusedRequest | undefined
  #bodyBytes: number

  /** The input begins with `bodyBytes` of a body. */
  constructor(httpContext: HttpContext, remoteAddress: string | undefined, bodyBytes = 0, request?: RefusedRequest) {
    this.#httpContext = httpContext
    this.#remoteAddress = remoteAddress
    this.#bodyBytes = bodyBytes
    this.#request = request
  }

  /** Takes a head or a body from the input. Returns false if the rest is incomplete or cannot be split. */
  next(input: InputQueue): boolean {
    if (this.#bodyBytes === 0) return this.#takeHead(input)
    const end = input.start + this.#bodyBytes
    if (end > input.chunk.length) return input.join()
    this.#count(input.chunk.subarray(input.start, end))
    input.skip(this.#bodyBytes)
    this.#bodyBytes = 0
    return true
  }

  #takeHead(input: InputQueue): boolean {
    const { chunk, start } = input
    const bytes = chunk.subarray(start, start + ConnectionLimits.headerBytesMax).indexOf('\r\n\r\n')
    if (bytes < 0) return chunk.length - start < ConnectionLimits.headerBytesMax && input.join()
    const head = chunk.toString('latin1', start, start + bytes)
    const [, method, sent] = /^(?:\r\n)?([A-Z]+) (\S+) HTTP\/1\.[01]/.exec(head) ?? []
    if (method === undefined || sent === undefined || /^transfer-encoding:/im.test(head)) return false
    const target = splitAbsoluteTarget(sent)?.target ?? sent
    const fields = { authorization: /^authorization: *(.*)/im.exec(head)?.[1]?.trimEnd() }
    this.#request = { httpContext: this.#httpContext, remoteAddress: this.#remoteAddress, method, target, fields }
    this.#bodyBytes = Number(/^content-length: *(\d+)/im.exec(head)?.[1] ?? 0)
    input.skip(bytes + 4)
    if (this.#bodyBytes === 0) this.#count(undefined)
    return true
  }

  #count(body: Buffer | undefined): void {
    const request = this.#request
    if (request === undefined) return
    const writes = hasOperations(request) ? (body?.toString('latin1').match(writeMember)?.length ?? 0) : 1
    countRefusal(request, 'dropped', writes)
  }
}
