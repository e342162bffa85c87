/**
 * Finds the keys whose value from a full backup may outlive its increment.
 *
 * Say a node stores a row and dies before it has sent it on. The restore repeats the row at other
 * nodes, and the increment then deletes the key there. That delete has not seen the first write,
 * which returns with its node. A single value is a blind write, and loses to the later stamp. But
 * siblings are written with a context, and a merging bucket keeps all concurrent writes.
 */
import { keyText } from '../../base/bytes.ts'
import { visitRows } from '../../cluster/bulk/rows.ts'
import type { BucketSettings } from './backup-format.ts'

/** Beyond this number, all keys of the bucket count as unsure. */
const keysMax = 100_000

/** The keys of one bucket that had a write with an unknown outcome. */
export class UnsureKeys {
  readonly #settings: BucketSettings
  readonly #keys = new Set<string>()

  constructor(settings: BucketSettings) {
    this.#settings = settings
  }

  /** Notes a row of the full backup that a failed attempt may have written. */
  add(row: Uint8Array): void {
    const { consistency, conflict } = this.#settings
    if (consistency === 'strong' || this.#keys.size === keysMax) return
    visitRows(row, ({ key }, values) => {
      if (values.length > (conflict === 'merge' ? 0 : 1)) this.#keys.add(keyText(key))
    })
  }

  /** Returns the unsure keys in a page of the increment. */
  findIn(page: Uint8Array): Uint8Array[] {
    const found: Uint8Array[] = []
    if (this.#keys.size === 0) return found
    visitRows(page, ({ key }) => {
      if (this.#keys.size === keysMax || this.#keys.has(keyText(key))) found.push(key)
    })
    return found
  }
}
