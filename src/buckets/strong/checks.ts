/** Checks requests to strong buckets, beyond the limits of all buckets (cluster/checks.ts). */
import { isSameBytes, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import { checkRead, checkTimeout, checkWrite } from '../../cluster/checks.ts'
import { acksNeeded } from '../../cluster/quorum.ts'
import { Limits, transactionBytesMax } from '../../config.ts'
import { isReservedKey } from '../../engine/shard/reserved-keys.ts'
import type {
  CommandSequenceRequest,
  QuorumLevel,
  ResolvedBucket,
  TransactOperation,
  TransactRequestOptions,
  WriteOperation,
  WriteRequestOptions,
} from '../../model/requests.ts'
import { slotOfKey, tagOrKeyOf } from '../../model/slots.ts'
import type { MutationKind } from '../../model/versions/mutation.ts'
import { needsMergingBucket, needsStrongBucket } from '../wrong-kind.ts'

export function checkStrongWrite(
  bucket: ResolvedBucket,
  op: MutationKind,
  key: Uint8Array,
  { w, context }: WriteRequestOptions,
): SunwiseError | undefined {
  if (op === 'edit') return needsMergingBucket(bucket)
  if (context === undefined) return checkReserved(key) ?? checkMajority(bucket, w, 'w')
  return new SunwiseError(
    'BAD_CONTEXT',
    `Cannot use a context in the strong bucket "${bucket.name}": use ifMatch with the ETag`,
  )
}

/** Refuses the keys under which a strong bucket stores its intents and idempotency records. */
export function checkReserved(key: Uint8Array): SunwiseError | undefined {
  if (!isReservedKey(key)) return undefined
  return new SunwiseError('BAD_KEY', 'In a strong bucket, no key may begin with the bytes FF FF 00')
}

/**
 * Refuses a level above a majority. A strong request waits for no more replicas than that, so it
 * would succeed without the acks that the client has asked for.
 */
export function checkMajority(
  { name, replicationFactor }: ResolvedBucket,
  level: QuorumLevel | undefined,
  use: 'r' | 'w',
): SunwiseError | undefined {
  if (level === undefined || acksNeeded(level, replicationFactor) <= acksNeeded('quorum', replicationFactor))
    return undefined
  return new SunwiseError('BAD_QUORUM', `Cannot use ${use}=${level} in the strong bucket "${name}": it uses majorities`)
}

export function checkTransaction(
  bucket: ResolvedBucket,
  operations: readonly TransactOperation[],
  { timeoutMs, idempotencyKey }: TransactRequestOptions,
): SunwiseError | undefined {
  if (bucket.consistency !== 'strong') return needsStrongBucket(bucket, 'a transaction')
  if (operations.length === 0) return new SunwiseError('BAD_REQUEST', 'Cannot run a transaction without operations')
  if (operations.length > Limits.transactionOperationsMax) {
    const message = `Cannot run a transaction of ${operations.length} operations: the limit is ${Limits.transactionOperationsMax}`
    return new SunwiseError('REQUEST_TOO_LARGE', message)
  }
  const first = operations[0]!.key
  // A key's tag is its part in braces, whose hash decides the key's slot and so its partition.
  // Different tags can share a slot by chance. That is not enough for a request with an idempotency
  // key, whose record is found by the tag (idempotency.ts).
  const isTogether = (key: Uint8Array): boolean =>
    idempotencyKey === undefined
      ? slotOfKey(key, 0, key.length) === slotOfKey(first, 0, first.length)
      : isSameBytes(tagOrKeyOf(key), tagOrKeyOf(first))
  let bytes = 0
  for (const [index, operation] of operations.entries()) {
    const { op, key, value = noBytes, options = {} } = operation as WriteOperation
    const problem =
      checkWrite(bucket, key, value, options) ??
      checkStrongWrite(bucket, op, key, options) ??
      (isTogether(key) ? undefined : crossSlot())
    if (problem !== undefined)
      return new SunwiseError(problem.code, problem.message, { extra: { ...problem.extra, operation: index } })
    bytes += value.length
  }
  return checkTransactionBytes(bucket, bytes) ?? checkTimeout(timeoutMs)
}

export function checkCommandSequence(
  bucket: ResolvedBucket,
  { key, checks, value, options }: CommandSequenceRequest,
): SunwiseError | undefined {
  if (bucket.consistency !== 'strong') return needsStrongBucket(bucket, 'a command sequence')
  const problem =
    // `checks` are the operations that go with the commands, for their further keys or conditions.
    // With them, the sequence must meet the limits of a transaction. Without them, only the key and
    // the options can be checked here, because the values arise when the commands run in the shard.
    checks.length === 0
      ? (checkRead(bucket, key, options) ?? checkReserved(key))
      : checkTransaction(bucket, [{ op: 'get', key }, ...checks], options)
  return problem ?? checkTransactionBytes(bucket, value.length, commandSequenceSpareBytes)
}

/**
 * Extra bytes allowed for a Redis command sequence, so that the largest value fits together with
 * its key and options.
 */
const commandSequenceSpareBytes = 2 * Limits.keyBytesMax

function checkTransactionBytes(bucket: ResolvedBucket, bytes: number, spareBytes = 0): SunwiseError | undefined {
  const bytesMax = transactionBytesMax(bucket.valueBytesMax, spareBytes)
  if (bytes <= bytesMax) return undefined
  const message = `Cannot write ${bytes} bytes in one transaction: the limit is ${bytesMax}. Split the transaction`
  return new SunwiseError('REQUEST_TOO_LARGE', message)
}

function crossSlot(): SunwiseError {
  const advice = 'give them the same tag, which is the part in braces, as in "{acme}:alice" and "{acme}:bob"'
  return new SunwiseError('CROSS_SLOT', `The keys of a transaction must be stored together: ${advice}`)
}
