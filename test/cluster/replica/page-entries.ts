import { mergePages, type ReplicaPage } from '../../../src/cluster/replica/replica-pages.ts'

/** Returns the keys and the sets that a list takes from one page with values. */
export function entriesOf(page: ReplicaPage): { key: Uint8Array; set: Uint8Array }[] {
  return mergePages([page]).keys.map(({ key, sets: [set] }) => ({ key, set: set!.u8.subarray(set!.start, set!.end) }))
}
