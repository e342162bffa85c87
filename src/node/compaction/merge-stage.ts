/**
 * The stage `merge` of a compaction (compaction-part.ts). Say one replica removes a member of a set,
 * while another adds a different one. Readers join both siblings and no longer see the member, but
 * the second sibling still stores it. Likewise, a key that was created again keeps the values that
 * have expired. Only the next write drops such values, so this stage sends an empty edit.
 */
import { copyOf, noBytes } from '../../base/bytes.ts'
import { SunwiseError } from '../../base/errors.ts'
import type { StoredPage } from '../../cluster/replica/local-lists.ts'
import type { LocalShards } from '../../cluster/replica/local-shards.ts'
import { decodedSet } from '../../engine/frames/key-record.ts'
import { EntryReader } from '../../engine/storage/page-entries.ts'
import type { DataRequests, ResolvedBucket, WriteResponse } from '../../model/requests.ts'
import { ActorRegistry } from '../../model/versions/actor-registry.ts'
import { noEdit } from '../../model/versions/merging/edit.ts'
import { unpackedOf } from '../../model/versions/merging/state.ts'
import { stateOf } from '../../model/versions/merging/state-codec.ts'
import type { VersionSet } from '../../model/versions/version-set.ts'
import { settled } from '../../os/settled.ts'

export type MergeParts = Pick<LocalShards, 'list'> &
  Pick<DataRequests, 'mutate'> & {
    readonly epochMs: () => number
    /** Throws once the compaction has ended. */
    readonly check: () => void
  }

/** Small pages keep the node thread free for requests. Their keys are edited together. */
const pageSize = { limit: 64, bytesMax: 256 * 1024 }
const timeoutMs = 10_000

/** Edits the keys that store hidden values, on all replicas. The partitions must be in order, and repaired. */
export async function mergeKeys(parts: MergeParts, bucket: ResolvedBucket, partitions: number[]): Promise<void> {
  const options = { w: 'all', timeoutMs } as const
  const edit = (key: Uint8Array): Promise<WriteResponse> =>
    settled((done) => parts.mutate(bucket, { op: 'edit', key, edit: noEdit, options }, done))
  for (let left = partitions, after: Uint8Array | undefined; left.length > 0; ) {
    parts.check()
    const request = { bucketId: bucket.id, partitions: left, prefix: noBytes, after, withValues: true, ...pageSize }
    const { entries, covered, end } = await settled<StoredPage>((done) => parts.list(request, timeoutMs, done))
    await Promise.all(keysToEdit(entries, parts.epochMs()).map(edit))
    left = left.slice(end === undefined ? covered : covered - 1)
    after = end
  }
}

function keysToEdit(entries: Uint8Array, nowMs: number): Uint8Array[] {
  const actors = new ActorRegistry()
  const keys: Uint8Array[] = []
  for (const entry = new EntryReader(entries); entry.next(); ) {
    const set = decodedSet(entries.subarray(entry.keyEnd, entry.end), actors)
    if (set instanceof SunwiseError) throw set
    if (hidesValues(set, nowMs)) keys.push(copyOf(entry.key))
  }
  return keys
}

/** A key without a live sibling does not count: it will be purged, and an edit would only delay that. */
function hidesValues(set: VersionSet, nowMs: number): boolean {
  const { versions } = set
  if (versions.every(({ tombstone, expiresAtMs }) => tombstone || (expiresAtMs !== 0 && expiresAtMs <= nowMs)))
    return false
  if (versions.length > 1) return true
  const state = stateOf(set, nowMs)
  if (state === undefined) throw new SunwiseError('INTERNAL', 'A stored value of a merging bucket is malformed')
  return [...unpackedOf(state)].some(([, { items }]) => items.some(({ expiredAtMs }) => expiredAtMs !== 0))
}
