/**
 * Stores the cursors of `SCAN`. Redis clients expect a cursor to be a number, but a position in a
 * scan includes a whole key. So a cursor is
 *
 *     id * 1024 + partition      below 2^53
 *
 * where the id refers to a key in the table of the thread that issued the cursor. The id 0 means
 * the start of the partition. Ids are random, so that no thread mistakes another thread's cursor
 * for its own.
 *
 * A thread that does not know a cursor broadcasts the user, the database and the cursor, and the
 * thread that has it responds with the key. If the thread restarted the partition instead, a scan
 * could never get past a partition whose keys do not fit into one reply.
 */
import { randomInt } from 'node:crypto'
import type { CursorPosition } from '../../cluster/cursor.ts'
import { Limits, RedisLimits } from '../../config.ts'
import { textOf, toBytes } from '../../model/redis/binary-text.ts'
import { settled } from '../../os/settled.ts'
import { BroadcastKind, type Broadcasts, type Parts } from '../broadcasts.ts'
import { UserCache } from './user-cache.ts'

/** Memory of an entry besides its key. */
const entryBytes = 128

/** `after` is the key after which the scan continues, with one character per byte. */
type Entry = { readonly database: number; readonly after: string }

export class ScanCursors {
  readonly #broadcasts: Broadcasts
  readonly #entries = new UserCache<number, Entry>(
    RedisLimits.cursorsBytesMax,
    ({ after }) => entryBytes + after.length,
  )

  constructor(broadcasts: Broadcasts) {
    this.#broadcasts = broadcasts
    broadcasts.listen(BroadcastKind.scanCursors, (message) => {
      const [user = '', database, cursor] = message.map(textOf)
      const after = this.#takeOwn(user, Number(database), Number(cursor))
      return after === undefined ? [] : [after]
    })
  }

  /** Returns a new cursor for a position. Evicts old cursors if the table is full. */
  add(user: string, database: number, { partition, after }: CursorPosition): number {
    if (after === undefined) return partition
    const cursor = randomInt(1, 2 ** 53 / Limits.partitions) * Limits.partitions + partition
    this.put(user, database, cursor, { partition, after })
    return cursor
  }

  /** Stores the position of a cursor. A call that fails puts its cursor back, so that the client can repeat it. */
  put(user: string, database: number, cursor: number, { after }: CursorPosition): void {
    if (after !== undefined) this.#entries.set(user, cursor, { database, after: textOf(after) })
  }

  /**
   * Returns the position of a cursor, and forgets the cursor. For an unknown cursor, returns the
   * start of its partition and sets `isLost`. Rejects with OVERLOADED.
   */
  async take(user: string, database: number, cursor: number): Promise<{ start: CursorPosition; isLost: boolean }> {
    const partition = cursor % Limits.partitions
    if (cursor === partition) return { start: { partition, after: undefined }, isLost: false }
    const after = this.#takeOwn(user, database, cursor) ?? (await this.#takeFromOthers(user, database, cursor))
    return { start: { partition, after }, isLost: after === undefined }
  }

  #takeOwn(user: string, database: number, cursor: number): Uint8Array | undefined {
    const entry = this.#entries.get(user, cursor)
    if (entry?.database !== database) return undefined
    // Each page gets a new cursor. If the used ones stayed, one long scan would evict the cursors
    // of the user's other scans. A cursor that is sent twice only repeats some keys.
    this.#entries.delete(user, cursor)
    return toBytes(entry.after)
  }

  async #takeFromOthers(user: string, database: number, cursor: number): Promise<Uint8Array | undefined> {
    const message = [user, String(database), String(cursor)].map(toBytes)
    return (
      await settled<Parts>((done) => this.#broadcasts.send(BroadcastKind.scanCursors, message, 'cluster', done))
    )[0]
  }
}
