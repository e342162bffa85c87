/**
 * Counts the requests for keys that were too large, or were dropped because their client had gone
 * (cluster/refusals.ts). It needs only the head of a request, because many are refused before their
 * route runs. The rows of a restore are left out: it reports its own failures, and sends a page that
 * was too large again in halves.
 */

import { refusalReasonOf, type SunwiseError } from '../../base/errors.ts'
import type { RefusalReason } from '../../cluster/refusals.ts'
import { writeKindNames, writeKinds } from '../../model/write-kinds.ts'
import { type CountedOperation, isDropError } from '../client-counters.ts'
import type { HttpContext } from './http-context.ts'

type RefusedRequest = {
  readonly httpContext: HttpContext
  readonly method: string
  readonly target: string
  readonly fields: { readonly authorization: string | undefined }
  readonly connection: { readonly remoteAddress: string | undefined; hasDroppedWrite: boolean }
}

const dataPath = /^\/v1\/(kv|batch|transaction)\/([^/?]+)(\/?)/
const writeLine = /(PUT|POST|PATCH|DELETE) (?:https?:\/\/[^/\s]*)?(\/v1\/(?:kv|batch|transaction)\/\S*)/

function operationOf({ method, target }: RefusedRequest, route: string, hasKey: boolean): CountedOperation | undefined {
  if (route === 'batch' || route === 'transaction') return route
  if (method === 'GET' || method === 'HEAD') return hasKey ? 'get' : 'list'
  if (method === 'POST') return /[?&]increment\b/.test(target) ? 'increment' : 'touch'
  return writeKindNames.find((kind) => writeKinds[kind].method === method)
}

/**
 * Counts a refusal, unless the credentials of the request would not have allowed it anyway. The
 * dropped writes of a connection count as one, because only a parser could tell how many are unread.
 */
export function countRefusal(request: RefusedRequest, reason: RefusalReason): void {
  const { httpContext, connection } = request
  const isDropped = reason === 'dropped'
  const [, route, name, slash] = dataPath.exec(request.target) ?? []
  const command = route === undefined ? undefined : operationOf(request, route, slash !== '')
  if (command === undefined || (isDropped && connection.hasDroppedWrite)) return
  const caller = httpContext.credentials.known(request.fields.authorization, connection.remoteAddress)
  if (caller?.may(isDropped ? 'write' : 'read', name) !== true) return
  connection.hasDroppedWrite ||= isDropped
  const bucket = httpContext.buckets.find(name!)?.name ?? ''
  httpContext.counters.refusal({ reason, command, user: caller.name, bucket })
}

/** Counts the error of a request or of an operation in a batch, if it is a refusal. */
export function countError(
  request: RefusedRequest & { readonly gone: boolean },
  error: Pick<SunwiseError, 'code' | 'outcome' | 'extra'>,
  mayWrite: boolean,
): void {
  const reason = refusalReasonOf(error) ?? (mayWrite && isDropError(error, request.gone) ? 'dropped' : undefined)
  if (reason !== undefined) countRefusal(request, reason)
}

/** Counts a closed connection if its unread input has a write. Reads have no body, so a search finds the first. */
export function countUnread(httpContext: HttpContext, connection: RefusedRequest['connection'], input: string): void {
  const found = writeLine.exec(input)
  if (found === null) return
  const fields = { authorization: /^authorization: *(.*)/im.exec(input.slice(found.index))?.[1]?.trimEnd() }
  countRefusal({ httpContext, connection, method: found[1]!, target: found[2]!, fields }, 'dropped')
}
