/** The results of quorum reads and lists, before they become responses for a client. */
import type { VersionSet } from '../versions/version-set.ts'
import type { CursorPosition } from './cursor.ts'
import type { ListPage, Receipt } from './requests.ts'

/** The versions that a quorum of replicas holds, and the consistency that the read achieved. */
export type Found = {
  readonly set: VersionSet
  readonly receipt: Receipt
  /**
   * After a read with a term: the highest term that the replicas have promised. Infinite if they
   * differ.
   */
  readonly promised?: number
}

export type FoundPage = Omit<ListPage, 'keys'> & {
  /** The live keys. */
  readonly keys: readonly Uint8Array[]
  /** The versions of each key. Empty in a list without values. */
  readonly found: readonly Found[]
  /** Where the list continues. */
  readonly end: CursorPosition
}
