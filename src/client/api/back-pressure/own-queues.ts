/**
 * An option of `store.bucket` for adapters whose calls are urgent: sessions, rate limiters and
 * locks. Its value names queues of their own, so that they wait behind no burst of the application.
 * Their default time limit includes the whole wait in those queues.
 *
 * The symbol is registered, because a bundler may load the package twice.
 */
import type { BucketOptions } from '../store.ts'

export const ownQueues = Symbol.for('sunwise.ownQueues')

export type InternalBucketOptions = BucketOptions & { readonly [ownQueues]?: string | undefined }
