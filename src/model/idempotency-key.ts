import { SunwiseError } from '../base/errors.ts'
import { quote } from '../base/suggestion.ts'

/** Returns the idempotency key of a write, if it has one. @throws SunwiseError `BAD_REQUEST` */
export function checkIdempotencyKey(text: unknown): string | undefined {
  if (text === undefined || (typeof text === 'string' && /^[!-~]{1,255}$/.test(text))) return text
  const advice = 'use a string of 1 to 255 visible ASCII characters without spaces, such as a UUID'
  const given = typeof text === 'string' ? quote(text) : `of type ${typeof text}`
  throw new SunwiseError('BAD_REQUEST', `Cannot use the idempotency key ${given}: ${advice}`)
}
