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
import type { CursorPosition } from '../../replication/coordinator/cursor.ts'

/** What an entry needs besides its key. */
const entryBytes = 128

export class ScanCursors {
  /** Oldest first. The keys are binary text. */
  readonly #entries = new Map<number, { readonly database: number; readonly after: string }>()
  #bytes = 0

  /** Returns the cursor of a position. At the limit, it forgets the oldest ones. */
  add(database: number, { partition, after }: CursorPosition): number {
    if (after === undefined) return partition
    const cursor = randomInt(1, 2 ** 53 / Limits.partitions) * Limits.partitions + partition
    this.#entries.set(cursor, { database, after: textOf(after) })
    this.#bytes += entryBytes + after.length
    for (const oldest of this.#entries.keys()) {
      if (this.#bytes <= Limits.redisCursorsBytesMax) break
      this.#delete(oldest)
    }
    return cursor
  }

  /** Returns the position of a cursor, and forgets it. If it `isLost`, that is the start of its partition. */
  take(database: number, cursor: number): { readonly start: CursorPosition; readonly isLost: boolean } {
    const partition = cursor % Limits.partitions
    const entry = this.#entries.get(cursor)
    if (entry?.database !== database) return { start: { partition, after: undefined }, isLost: cursor !== partition }
    this.#delete(cursor)
    return { start: { partition, after: bytesOf(entry.after) }, isLost: false }
  }

  #delete(cursor: number): void {
    this.#bytes -= entryBytes + this.#entries.get(cursor)!.after.length
    this.#entries.delete(cursor)
  }
}
