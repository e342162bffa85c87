/** The rules by which a shard decides whether it may write the next record of a strong key (apply.ts). */
import type { FoundRecord } from '../../engine/storage/found-record.ts'
import type { RecordCursor } from '../../engine/storage/record-cursor.ts'

/**
 * Decides on a request of the leader of `term`, for a key whose record is of `recordTerm`. A single
 * node has the term 0, as has an absent key. Say the request has the term 5:
 *
 *     record of term 6   `deposed`: a later leader has written the key
 *     record of term 5   `run`: this leader has written the key, so no replica has a later record
 *     record of term 4   `needsPrepare`: another replica may have a later record. The leader must
 *                        first read the key from a majority, after which the request `isPrepared`
 */
export function judgeTerm(term: number, recordTerm: number, isPrepared: boolean): 'run' | 'needsPrepare' | 'deposed' {
  if (term > 0 && recordTerm > term) return 'deposed'
  return term > recordTerm && !isPrepared ? 'needsPrepare' : 'run'
}

/** Returns the size of a record's value, or -1 if it has none. So creating an empty value counts as growth. */
export function valueBytesOf(
  record: Pick<RecordCursor, 'count' | 'isTombstone'> & { value: { length: number } },
): number {
  return record.count > 0 && !record.isTombstone ? record.value.length : -1
}

/**
 * Whether the next record of a key takes memory without freeing any, so that it may not use the
 * space that is reserved for deletes. That holds for a new key, and for a value whose `old` record
 * is in a table.
 */
export function needsNewMemory(old: Pick<FoundRecord, 'bytes' | 'isInTable'>, storesValue: boolean): boolean {
  return old.bytes === 0 || (old.isInTable && storesValue)
}
