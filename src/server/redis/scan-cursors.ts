/**
 * The cursors of `SCAN`. Clients need a number, and a position has a whole key. So a cursor is
 *
 *     id * 1024 + partition      below 2^53
 *
 * where the id names a key in the table of the thread that gave it out. The id 0 is the start of the
 * partition. Ids are random, so that no other thread or node mistakes one for its own.
 */
import { randomInt } from 'node:crypto'
import { Limits } from '../../config.ts'
import { bytesOf, textOf } from '../../redis/binary-text.ts'
import type { CursorPosition } from '../../replication/cursor.ts'
import { UserCache } from './user-cache.ts'

/** Memory of an entry besides its key. */
const entryBytes = 128

/** `after` is binary text. */
type Entry = { readonly database: number; readonly after: string }

export class ScanCursors {
  readonly #entries = new UserCache<number, Entry>(
    Limits.redisCursorsBytesMax,
    ({ after }) => entryBytes + after.length,
  )

  /** Returns a new cursor for a position. Evicts old cursors if the table is full. */
  add(user: string, database: number, { partition, after }: CursorPosition): number {
    if (after === undefined) return partition
    const cursor = randomInt(1, 2 ** 53 / Limits.partitions) * Limits.partitions + partition
    this.#entries.set(user, cursor, { database, after: textOf(after) })
    return cursor
  }

  /**
   * Returns the position of a cursor, and forgets the cursor. For an unknown cursor, returns the
   * start of its partition and sets `isLost`.
   */
  take(user: string, database: number, cursor: number): { readonly start: CursorPosition; readonly isLost: boolean } {
    const partition = cursor % Limits.partitions
    const entry = this.#entries.get(user, cursor)
    if (entry?.database !== database) return { start: { partition, after: undefined }, isLost: cursor !== partition }
    this.#entries.delete(user, cursor)
    return { start: { partition, after: bytesOf(entry.after) }, isLost: false }
  }
}
