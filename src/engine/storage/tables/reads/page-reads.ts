/**
 * Table reads for one page of a list, none of which blocks for long. While reads are fast
 * (inline-read-policy.ts), they go directly to the file. On a slow disk, only blocks that
 * `fetchPage` has fetched are available. Sources then end after those blocks, and the page ends
 * there too.
 */

import type { DiskFile } from '../../../../env.ts'
import { copyWith, type FetchedBlocks, releaseFetched } from './fetched-blocks.ts'
import type { ReadPolicy } from './inline-read-policy.ts'

/** Fetched blocks by table id. Undefined: the read failed, and a direct read will report the error. */
export type FetchedPage = ReadonlyMap<string, FetchedBlocks | undefined>

/** Returns the memory of a page to the pool. The page must not be used afterwards. */
export function releasePage(page: FetchedPage): void {
  for (const blocks of page.values()) if (blocks !== undefined) releaseFetched(blocks)
}

const nothing: FetchedPage = new Map()

export class PageReads {
  readonly #readPolicy: ReadPolicy | undefined
  readonly #slow: () => void
  readonly #fetched: FetchedPage
  /** Whether blocks were left out because the disk is slow. */
  isCut = false

  /** `slow` is called after each slow read. */
  constructor(readPolicy: ReadPolicy | undefined, slow: () => void, fetched: FetchedPage = nothing) {
    this.#readPolicy = readPolicy
    this.#slow = slow
    this.#fetched = fetched
  }

  /**
   * Returns the end of the blocks that may be read now from `block` on. Returns `block` if there
   * are none. `end` is the end of the partition.
   */
  reach(tableId: string, block: number, end: number): number {
    const blocks = this.#fetched.get(tableId)
    if (blocks !== undefined && block >= blocks.firstBlock && block < blocks.endBlock)
      return Math.min(end, blocks.endBlock)
    const isUnreadable = blocks === undefined && this.#fetched.has(tableId)
    if (isUnreadable || this.#readPolicy === undefined || this.#readPolicy.mayWait()) return end
    this.isCut = true
    return block
  }

  /** Returns a file that serves reads from the fetched blocks where possible. */
  fileOf(tableId: string, file: DiskFile): Pick<DiskFile, 'path' | 'readNow'> {
    const blocks = this.#fetched.get(tableId)
    return {
      path: file.path,
      readNow: (buffer, start, end, at) => {
        const copy = blocks && copyWith(blocks.copies, at, end - start)
        if (copy !== undefined) {
          buffer.set(copy.buffer.u8.subarray(at - copy.offset, at - copy.offset + end - start), start)
          return end - start
        }
        const startMs = this.#readPolicy?.begin() ?? 0
        const read = file.readNow(buffer, start, end, at)
        if (this.#readPolicy?.end(startMs, read) === true) this.#slow()
        return read
      },
    }
  }
}
