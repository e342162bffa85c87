/**
 * Gives the keys of a page their responses. A server writes one response after the other, so it
 * borrows them. Its page then holds only the records, and no objects for values and contexts, which
 * would survive garbage collections while the page is sent.
 */
import { copyOf } from '../../base/bytes.ts'
import { pooledBytesMax } from '../../base/memory/byte-pool.ts'
import type { Found, FoundPage } from '../../cluster/found.ts'
import type { ListResponseKey, ReadOptions, ReadResponse } from '../../model/requests.ts'

/** Returns the response for a listed record. */
export type ReadFound = (key: Uint8Array, found: Found, form: Pick<ReadOptions, 'borrows'>) => ReadResponse

/** A page keeps no record that exceeds its live values by more, because only those count against its limit. */
const surplusBytesMax = 512
const [borrowed, owned] = [{ borrows: true }, { borrows: false }]

class BorrowedKey implements ListResponseKey {
  readonly key: Uint8Array
  readonly valueBytes: number
  readonly #found: Found
  readonly #read: ReadFound

  constructor(key: Uint8Array, found: Found, read: ReadFound) {
    this.key = key
    this.valueBytes = found.valueBytes
    this.#found = found
    this.#read = read
  }

  get response(): ReadResponse {
    return this.#read(this.key, this.#found, borrowed)
  }
}

/** A large value is copied at once, into memory that a server can free when the value is sent. */
function mayKeep({ record, valueBytes }: Found): boolean {
  return record.end - record.start <= Math.min(pooledBytesMax, valueBytes + surplusBytesMax)
}

export function listedKeys({ keys, found, borrows }: FoundPage, read: ReadFound): ListResponseKey[] {
  if (found.length === 0) return keys.map((key) => ({ key, response: undefined }))
  if (borrows && found.every(mayKeep)) return keys.map((key, index) => new BorrowedKey(key, found[index]!, read))
  const listed: ListResponseKey[] = []
  for (const [index, key] of keys.entries()) {
    const response = read(key, found[index]!, owned)
    // A value may have expired while the page was collected. A key must not keep its record in memory.
    if (response.values.length > 0) listed.push({ key: copyOf(key), response })
  }
  return listed
}
