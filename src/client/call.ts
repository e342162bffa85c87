/** A request as callers describe it, and the parts of its text that depend on no server. */

import { SunwiseError } from '../base/errors.ts'
import { refusalCodes } from '../model/write-kinds.ts'
import type { RequestLimits } from './api/back-pressure/time-limit.ts'
import type { HttpResponse } from './response-parser.ts'

/** Headers by their lower-case names. Undefined values are left out. */
export type CallHeaders = Record<string, string | undefined>

/** A request. */
export type HttpCall = {
  readonly method: 'GET' | 'PUT' | 'DELETE' | 'POST' | 'PATCH'
  readonly path: string
  readonly headers?: Readonly<CallHeaders> | undefined
  readonly body?: Uint8Array | undefined
  /** Reads can always be retried. */
  readonly isRead: boolean
  /** Whether a write may be sent again after an unknown outcome, as a numbered one may. */
  readonly isRepeatable?: boolean | undefined
  /** Marks a request for the value of one key. Only these may share a connection with others. */
  readonly isPipelined?: boolean
  /**
   * Whether the route takes the parameters `timeout` and, for writes, `repeat`. Each attempt then
   * adds the time it has left, and whether an earlier attempt may have been applied.
   */
  readonly sendsTimeout?: boolean
  /** The key of the request, used to find a server that holds it. */
  readonly key?: Uint8Array | undefined
  /** The bucket of a write of one key. Writes are ordered only within a bucket. */
  readonly bucket?: string
  /** The bucket and the level of a pipelined request. Requests of one group tend to hang together. */
  readonly group?: string | undefined
  /** Whether a write needs no order among other such writes of its key, as an increment. */
  readonly commutes?: boolean
  /** Whether the request tests if a server responds. It gets a new connection. */
  readonly isProbe?: boolean
  /** Requests of one class take similar times. */
  readonly latencyClass?: LatencyClass
  /** Whether a response with status 200 has no end. The call then resolves with its `stream`. */
  readonly isStream?: boolean
  /** Statuses that count as success. */
  readonly accepted: readonly number[]
  /** The time limit covers all attempts together. */
  readonly options: RequestLimits
  /** Whether the sender numbers this write of `key`, when its turn has come (write-order.ts). */
  readonly isNumbered?: boolean
  /**
   * Reads an accepted response, and returns what has to be sent again. `isUnsure` says that an
   * earlier attempt may have been applied. @throws SunwiseError if the response is unreadable
   */
  readonly remainder?: (response: HttpResponse, isUnsure: boolean) => Remainder | undefined
}

/** The part of a call that has failed, and the error that decides on its retry. */
export type Remainder = { readonly call: HttpCall; readonly error: SunwiseError }

export type LatencyClass = 'get' | 'write' | 'batch' | 'list'

/**
 * Returns the error with outcome `unknown`, for a request whose earlier attempt may have been
 * applied. Refusals from a key's reply cache apply to all attempts, and stay unchanged.
 */
export function unsure(error: SunwiseError): SunwiseError {
  if (error.outcome !== 'none' || refusalCodes.includes(error.code)) return error
  const { code, message, extra, cause } = error
  const text = `${message} (an earlier attempt of this request may have been applied)`
  return new SunwiseError(code, text, { outcome: 'unknown', cause, extra })
}

/** Whether a key of a merging bucket has no space to remember a write, which is certain to have changed nothing. */
export const needsNoNumber = ({ code, outcome }: SunwiseError): boolean =>
  code === 'TOO_MANY_WRITERS' && outcome === 'none'

/**
 * Maximum margin between the server's deadline and the client's, in milliseconds. It lets the
 * server's error reach the client in time.
 */
const responseMarginMs = 250

/**
 * Returns the time limit for the server if the client waits `leftMs`. The server must give up
 * first, because its error says why it could not respond.
 */
export function serverTimeoutMs(leftMs: number): number {
  const timeoutMs = leftMs - Math.min(responseMarginMs, leftMs / 5)
  // Rounded, so that most requests have the same query.
  return Math.max(1, Math.floor(timeoutMs > 1000 ? timeoutMs - (timeoutMs % 50) : timeoutMs))
}

/**
 * Returns the header lines of a call.
 *
 * @throws SunwiseError `BAD_REQUEST` if a part of the call could change where the request ends
 */
export function headerLinesOf({ method, path, headers, body }: HttpCall): string {
  if (/[^\x21-\x7e]/.test(path)) throw unsendable('its path has a character that needs an escape')
  let lines = ''
  for (const name in headers) {
    const value = headers[name]
    if (value === undefined) continue
    if (/[^\t\x20-\x7e\x80-\xff]/.test(value)) throw unsendable(`the header ${name} has an invalid character`)
    lines += `${name}: ${value}\r\n`
  }
  return method === 'GET' || method === 'DELETE' ? lines : `${lines}content-length: ${body?.length ?? 0}\r\n`
}

const unsendable = (reason: string): SunwiseError =>
  new SunwiseError('BAD_REQUEST', `The request cannot be sent: ${reason}`)
