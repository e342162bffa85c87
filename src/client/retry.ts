/**
 * Decides whether a request is sent again after an error, and when. The functions are pure.
 *
 * A request is retried only if it is a read, if it certainly changed nothing, or if it is a
 * numbered write. If a server is not ready, the request goes to the next one at once. After any
 * other refusal, the retry waits for a random time.
 */
import { backoffDelay } from '../base/backoff.ts'
import { SunwiseError } from '../base/errors.ts'
import { numberIn } from './http-response.ts'
import type { Request } from './request.ts'
import type { HttpResponse } from './response-parser.ts'

/** Bounds of the random pause before a retry. It doubles each time. */
const pauseBoundsMs = { first: 50, max: 2_000 } as const
/** With this much time left, a retry at another server is always worth starting. */
const retryMsMax = 500

/** A failed attempt, and what is left for the next one. */
export type AttemptFailure = {
  readonly error: SunwiseError
  /** Undefined if the error arose in the client. */
  readonly response: HttpResponse | undefined
  readonly durationMs: number
  readonly leftMs: number
  /** Whether a retry would go to a healthy server that the request has not tried. */
  readonly isElsewhere: boolean
}

type History = Readonly<Pick<Request, 'call' | 'attempts' | 'attemptsMax' | 'isUnsure' | 'refusal'>>

/** Whether another server may be able to respond now. */
export const isAway = ({ code }: SunwiseError): boolean =>
  code === 'NOT_READY' || code === 'SHARD_UNAVAILABLE' || code === 'QUORUM_NOT_MET' || code === 'TIMEOUT'

/**
 * Whether the server has refused the credentials, or this client the server's certificate. Nothing
 * was applied then.
 */
export const failsAuthentication = (result: HttpResponse | SunwiseError, isSent: boolean): boolean =>
  result instanceof SunwiseError ? result.code === 'BAD_CONFIG' && !isSent : result.status === 401

/** Returns the pause before the retry, or undefined if the request fails. `random` is from 0 to 1. */
export function retryPauseMs(request: History, failure: AttemptFailure, random: number): number | undefined {
  if (request.attempts >= request.attemptsMax || !isRetryable(request, failure)) return undefined
  const { error, response, isElsewhere } = failure
  let pauseMs = random * backoffDelay(pauseBoundsMs, request.attempts)
  if (!isElsewhere) pauseMs += 1000 * Math.max(0, numberIn(response?.header('retry-after')) ?? 0)
  else if (isAway(error) || isBadCertificate(failure)) pauseMs = 0
  // An attempt that cannot finish in time would only replace a known failure with a timeout of
  // unknown outcome.
  let neededMs = 2 * failure.durationMs
  if (isElsewhere) neededMs = request.call.isRead ? 0 : Math.min(neededMs, retryMsMax)
  return pauseMs + neededMs < failure.leftMs ? pauseMs : undefined
}

/**
 * Returns the error of a request that is not retried. Prefers that of an earlier attempt, in which
 * a server gave a reason, because the last attempt may have had little time or have reached no
 * server.
 */
export function finalError({ refusal }: History, { error, response }: AttemptFailure): SunwiseError {
  const isUnreached = error.code === 'NOT_READY' && response === undefined
  const isSilence = (error.code === 'TIMEOUT' || isUnreached) && error.outcome === 'none'
  return isSilence ? (refusal ?? error) : error
}

function isRetryable({ call, isUnsure, refusal }: History, failure: AttemptFailure): boolean {
  const { error, isElsewhere } = failure
  if (!call.isRead && call.isRepeatable !== true && error.outcome !== 'none') return false
  // A retry would exceed the response limit again. Only a smaller request can succeed.
  if (error.code === 'RESPONSE_LIMIT') return false
  if (isElsewhere) return error.retryable || isBadCertificate(failure)
  // A link between sites is rarely back within the deadline, so each server is asked only once. A
  // write that may have been applied continues, because only a repeat can tell its outcome.
  const isUnapplied = error.outcome === 'none' && !isUnsure
  return error.retryable && !(isUnapplied && refusal?.extra?.['siteUnreachable'] === true)
}

/** A certificate that the client refuses concerns only one server. */
const isBadCertificate = ({ error, response }: AttemptFailure): boolean =>
  error.code === 'BAD_CONFIG' && response === undefined
