/**
 * Refuses operations and options that only another kind of bucket supports. A single node refuses
 * them too, so that an application does not break when it moves to a cluster.
 */
import { SunwiseError } from '../base/errors.ts'
import type { ResolvedBucket, WriteRequestOptions } from '../model/requests.ts'
import { type MutationKind, MutationKinds } from '../model/versions/mutation.ts'

/** Refuses any write but a put or a delete. */
export function checkPutOrDelete(bucket: ResolvedBucket, op: MutationKind): SunwiseError | undefined {
  if (MutationKinds[op].isAvailable === true) return undefined
  return op === 'edit' ? needsMergingBucket(bucket) : needsStrongBucket(bucket, op, ', or one with conflict "merge"')
}

/** Refuses conditions and idempotency keys, which need a total order of the key's writes. */
export function checkUnordered(bucket: ResolvedBucket, options: WriteRequestOptions): SunwiseError | undefined {
  if (options.idempotencyKey !== undefined) return needsStrongBucket(bucket, 'an idempotency key')
  return (options.ifMatch ?? options.ifNoneMatch) === undefined ? undefined : needsStrongBucket(bucket, 'a condition')
}

export function needsMergingBucket({ name }: ResolvedBucket): SunwiseError {
  const message = `Cannot edit a key of the bucket "${name}": create a bucket with conflict "merge"`
  return new SunwiseError('NEEDS_MERGING_BUCKET', message)
}

export function needsStrongBucket({ name }: ResolvedBucket, what: string, otherwise = ''): SunwiseError {
  const advice = `use the bucket "strong", or create a bucket with consistency "strong"${otherwise}`
  return new SunwiseError('NEEDS_STRONG_BUCKET', `Cannot use ${what} in the available bucket "${name}": ${advice}`)
}
