/**
 * Declares the page that a list has collected from the replicas (coordinator/quorum-list.ts).
 * buckets/router/response-builder.ts turns it into the response for the client.
 */
import type { ListPage, Receipt } from '../model/requests.ts'
import type { ListedSet } from './replica/replica-pages.ts'

/** The portable record that a quorum of replicas holds, and the consistency that the list achieved. */
export type Found = {
  readonly record: ListedSet
  readonly partition: number
  /** Size of its live values. */
  readonly valueBytes: number
  readonly receipt: Receipt
  /** Whether each replica of the receipt has exactly this record. */
  readonly isAgreed: boolean
}

export type FoundPage = Omit<ListPage, 'keys'> & {
  /** The live keys. They and the records may be views of a replica's response. */
  readonly keys: readonly Uint8Array[]
  /** The record of each key. Empty in a list without values. */
  readonly found: readonly Found[]
  /** See `ListRequestOptions`. */
  readonly borrows: boolean
}
