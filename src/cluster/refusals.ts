/**
 * A **refusal** is a request that a single Redis would have served, but that Sunwise has refused or
 * dropped. Many applications ignore the error, so the operator must learn of it.
 */
import { errorReasons } from '../base/errors.ts'

/**
 *   unsupported  a command, an option or a subscription that Sunwise lacks
 *   script       a command that Sunwise has, but not inside a script
 *   cross_slot   keys in several slots, for a command that must be atomic
 *   bucket_kind  wrong for this kind of bucket
 *   too_large    a key, a value, a request or its work exceeds a limit
 *   dropped      a write that was not run, because its client had closed the connection, or its EXEC had ended
 */
export const refusalReasons = [...errorReasons, 'dropped'] as const
export type RefusalReason = (typeof refusalReasons)[number]

/**
 * What refusals have in common if they are counted together. No field is a text that the client has
 * chosen, so none can hold a key, a value or a password, and their number is bounded.
 */
export type RefusalKind = {
  readonly reason: RefusalReason
  /** A Redis command in upper case, such as `LPUSH` or `CLIENT TRACKING`, or an operation of HTTP, such as `put`. */
  readonly command: string
  /** What is missing, if the reason is `unsupported`. It completes "Sunwise has no", as `lists` does. */
  readonly feature?: string | undefined
  /** Empty in a store without users. */
  readonly user: string
  /** The name of a bucket that exists or belongs to a Redis database. Empty if the request has none. */
  readonly bucket: string
}

export const refusalKindId = ({ reason, command, feature = '', user, bucket }: RefusalKind): string =>
  `${reason}\n${command}\n${feature}\n${user}\n${bucket}`
