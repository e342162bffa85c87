/** Turns the errors of the store into Redis errors. Clients act on the first word. */
import { type ErrorCode, type ErrorReason, ErrorTable, refusalReasonOf, SunwiseError } from '../../base/errors.ts'
import { Refusal, type Reply } from '../../model/redis/reply.ts'

export const crossSlot = new Refusal("CROSSSLOT Keys in request don't hash to the same slot", 'cross_slot')

/** The reply for an error of the store. */
export class StoreRefusal extends Refusal {
  readonly error: SunwiseError

  constructor(error: SunwiseError) {
    // A reply is written with one byte per character, so the message is encoded as UTF-8 first.
    super(Buffer.from(`${wordOf(error)} ${error.message} (${error.code})`).toString('latin1'), ...reasonOf(error))
    this.error = error
  }
}

const words: Readonly<Partial<Record<ErrorCode, string>>> = {
  CROSS_SLOT: 'CROSSSLOT',
  FORBIDDEN: 'NOPERM',
  UNAUTHENTICATED: 'WRONGPASS',
  STORE_FULL: 'OOM',
  DISK_FULL: 'OOM',
  WRONG_TYPE: 'WRONGTYPE',
  // The code is retryable for the rest of a batch, but a command would fail again.
  RESPONSE_LIMIT: 'ERR',
}

function reasonOf(error: SunwiseError): [reason: ErrorReason | undefined, feature?: string] {
  if (error.code === 'BAD_KEY' && error.extra?.['bytesMin'] !== undefined) return ['unsupported', 'empty keys']
  return [refusalReasonOf(error) ?? ErrorTable[error.code].redisRefusal]
}

/**
 * Returns the first word of the Redis error. Cluster clients resend a command after TRYAGAIN, so
 * that word is used only if nothing was applied. A write that may have been applied gets UNKNOWN,
 * which no client recognizes or retries. A retry could apply an increment twice.
 */
function wordOf({ code, outcome, retryable }: SunwiseError): string {
  return outcome === 'none' ? (words[code] ?? (retryable ? 'TRYAGAIN' : 'ERR')) : 'UNKNOWN'
}

/**
 * Marks the error of a step before a command's first write as safe to retry, such as creating the
 * bucket or reading a key. Whatever the outcome of that step, the command has changed no key.
 */
export const notWritten = ({ code, message, cause, extra }: SunwiseError): SunwiseError =>
  new SunwiseError(code, message, { outcome: 'none', cause, extra })

/**
 * Returns the reply of a command that only reads. Its request may have failed with an unknown
 * outcome, such as a timeout, but the command cannot have changed anything.
 */
export const replyOfRead = (reply: Reply): Reply =>
  reply instanceof StoreRefusal && reply.error.outcome !== 'none' ? new StoreRefusal(notWritten(reply.error)) : reply

/** Returns the reply for whatever a command has thrown. Anything unexpected is an INTERNAL error. */
export function refusalOf(thrown: unknown): Refusal {
  if (thrown instanceof Refusal) return thrown
  const known = thrown instanceof SunwiseError
  return new StoreRefusal(known ? thrown : new SunwiseError('INTERNAL', 'The command failed', { cause: thrown }))
}
