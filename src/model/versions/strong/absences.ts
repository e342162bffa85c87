/**
 * Gives an ETag to the **absence** of a key, so that a condition can require that the key has had no
 * value in between.
 *
 * Say a client watches `lock` while it has no value. Another client creates and deletes it, and the
 * tombstone is purged. No record then shows the change. So the leader's shard remembers each watched
 * absence in memory, and forgets it with the key's next change. `ifMatch` accepts its ETag until then.
 *
 * Within a term, every change passes through this shard. A new term, a restart or a full table only
 * loses ETags, so the condition may fail although nothing has changed, but never the reverse. Keys
 * that share a hash have the same effect.
 */
import { type Ballot, compareBallots } from '../ballot.ts'

/** Maximum number of absences that a shard remembers. It forgets the least recently watched one. */
export const absencesMax = 16 * 1024

/** `lastChange` is the ETag in the key's metadata, which a tombstone keeps. */
type Absence = { readonly term: number; readonly etag: Ballot; readonly lastChange: Ballot }

export class Absences {
  readonly #byKeyHash = new Map<number, Absence>()

  /** Returns the ETag of a key without a value, if it was watched in this term and has not changed since. */
  etagOf(keyHash: number, term: number, lastChange: Ballot): Ballot | undefined {
    const absence = this.#byKeyHash.get(keyHash)
    return absence?.term === term && isUnchanged(absence, lastChange) ? absence.etag : undefined
  }

  /** Like `etagOf`, but takes a new ETag if the absence has none. */
  watch(keyHash: number, term: number, lastChange: Ballot, nextETag: () => Ballot): Ballot {
    const byKeyHash = this.#byKeyHash
    const etag = this.etagOf(keyHash, term, lastChange) ?? nextETag()
    byKeyHash.delete(keyHash)
    byKeyHash.set(keyHash, { term, etag, lastChange })
    if (byKeyHash.size > absencesMax) byKeyHash.delete(byKeyHash.keys().next().value!)
    return etag
  }

  /** Call this for each record that a step stores, with the ETag in its metadata. */
  onWrite(keyHash: number, lastChange: Ballot): void {
    if (this.#byKeyHash.size === 0) return
    const absence = this.#byKeyHash.get(keyHash)
    if (absence !== undefined && !isUnchanged(absence, lastChange)) this.#byKeyHash.delete(keyHash)
  }
}

/** After a purge, the metadata has the ETag 0. A record that only caches a response keeps that. */
function isUnchanged(absence: Absence, lastChange: Ballot): boolean {
  return (lastChange.term === 0 && lastChange.sequence === 0) || compareBallots(absence.lastChange, lastChange) === 0
}
