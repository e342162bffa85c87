/** The results of lists, before they become responses for a client. */
import type { VersionSet } from '../versions/version-set.ts'
import type { CursorPosition } from './cursor.ts'
import type { ListPage, Receipt } from './requests.ts'

/** The versions that a quorum of replicas holds, and the consistency that the list achieved. */
export type Found = { readonly set: VersionSet; readonly receipt: Receipt }

export type FoundPage = Omit<ListPage, 'keys'> & {
  /** The live keys. */
  readonly keys: readonly Uint8Array[]
  /** The versions of each key. Empty in a list without values. */
  readonly found: readonly Found[]
  /** Where the list continues. */
  readonly end: CursorPosition
}
