/** Decodes the response to an `apply` request, and turns a failure in it into an error for the client. */
import { messageOf, SunwiseError } from '../../base/errors.ts'
import { BucketLimits } from '../../config.ts'
import { ResponseFlag, type ResponseFrame } from '../../engine/frames/response-frame.ts'
import type { Condition } from '../../model/versions/mutation.ts'
import { etagText } from '../../model/versions/strong/key-metadata.ts'
import {
  decodeResponse,
  type Failure,
  ResultCursor,
  type StrongOperationResult,
} from '../../model/versions/strong/request-codec.ts'

const refusalTexts: Readonly<Partial<Record<Failure['code'], string>>> = {
  REQUEST_TOO_LARGE:
    'The values that the transaction writes, and reads if it has an idempotency key, are too large together; split it',
  IDEMPOTENCY_KEY_REUSED:
    'A different request has used this idempotency key with the same tag or key in the last ten minutes. ' +
    'Repeat that request unchanged, or use a new idempotency key',
  RESPONSE_LIMIT:
    'Cannot read these keys atomically, because their values exceed ' +
    `${BucketLimits.transactionResponseBytesMax / 2 ** 20} MiB together; read fewer at once`,
  OVERLOADED: 'Too many writes to the key wait for their responses; try again',
}

const textOf = (code: Failure['code']): string => refusalTexts[code] ?? messageOf(code)

function conditionText(condition: Condition | undefined, hasValue: boolean): string {
  if (condition?.ifNoneMatch === true && (hasValue || condition.ifMatch === undefined))
    return 'The key has a value already, and the condition requires none. Use another key, or write without the condition'
  return hasValue
    ? 'The key has changed since the given ETag. Read it again, and use its new ETag'
    : 'The key has no value, and the condition requires one. It may have been deleted or expired, so create it again'
}

const single = [new ResultCursor()] as const

/** What the error for a failure depends on. */
export type SentRequest = {
  /** The client has sent the request before. */
  readonly isRepeat: boolean
  /**
   * The error must not have the index of the failed operation, which in a client's batch would be
   * mistaken for an index in that batch.
   */
  readonly isSingle: boolean
  /** The conditions of the operations. Undefined if none has one. */
  readonly conditions: readonly (Condition | undefined)[] | undefined
}

/** Returns the results of the operations. They are views of `result`, and valid until the next call. */
export function resultsIn(
  result: ResponseFrame,
  request: SentRequest,
): readonly StrongOperationResult[] | SunwiseError {
  const { u8, bodyStart, bodyEnd } = result
  // Fast path without allocation: a success with exactly one result.
  if (single[0].loadSingle(u8, bodyStart, bodyEnd)) return single
  const response = decodeResponse(u8, bodyStart, bodyEnd)
  if (response === undefined)
    return new SunwiseError('INTERNAL', 'Cannot read the response of the leader', { outcome: 'unknown' })
  if (!('code' in response)) return response
  const { isRepeat, isSingle, conditions } = request
  const { code, isFinal, operation, etag, closedMs } = response
  // A final failure, such as a failed condition, is the result of running the request. The key
  // caches it for retries, so no other attempt can apply.
  if (isFinal) {
    const extra = { ...(!isSingle && { operation }), ...(etag && { etag: etagText(etag) }) }
    const message =
      code === 'PRECONDITION_FAILED' ? conditionText(conditions?.[operation], etag !== undefined) : textOf(code)
    return new SunwiseError(code, message, { outcome: 'none', extra })
  }
  if (code === 'RESPONSE_LIMIT') {
    // Of Redis commands that run together, only the first ones may have run.
    const message =
      'An earlier attempt has run, but its response was too large to store; read the keys to see its effect'
    return new SunwiseError(code, message, { outcome: 'unknown' })
  }
  // The reply cache has dropped the response that an earlier attempt would have left: it has
  // evicted those up to `closedMs`, or (ABORTED) the writer has declared this write finished.
  if (closedMs > 0 || code === 'ABORTED') {
    const message = 'The key no longer remembers whether this write was applied; read it to find out'
    return new SunwiseError('TIMEOUT', message, { outcome: 'unknown' })
  }
  // This attempt has not run, but an earlier one may have.
  const outcome = isRepeat || result.has(ResponseFlag.mayHaveApplied) ? 'unknown' : 'none'
  return new SunwiseError(code, textOf(code), { outcome })
}
