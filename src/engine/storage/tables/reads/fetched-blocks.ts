/**
 * Reads blocks of a table for one page of a list, without blocking. That takes one read, unless the
 * list needs only outlines. Each large block then ends a read, which gets only its beginning. If
 * that lacks a part of the outline, or the block has none, a second read gets what is needed.
 */
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../../../base/memory/buffer-pool.ts'
import type { DiskFile } from '../../../../env.ts'
import { bytesThroughOutline } from '../format/sstable.ts'
import { blockOffset, firstReadBytes, planRead } from '../format/sstable-meta.ts'

/** The blocks [firstBlock, endBlock) of a table. */
export type BlockRange = { readonly firstBlock: number; readonly endBlock: number }

/** The first `bytes` of `buffer` are a copy of the file from `offset` on. */
type FileCopy = { readonly offset: number; readonly bytes: number; readonly buffer: PooledBuffer }

/** `copies` have all that the list reads of the blocks. */
export type FetchedBlocks = BlockRange & { readonly copies: readonly FileCopy[] }

/**
 * On a slow disk, a list page prefetches from each table as much as it can take, within
 * `pageBytes`, but at least three blocks. To make progress it needs three records: the cursor's
 * key, the first result, and the next record, which shows that the result is final. Each may be in
 * a different block.
 */
export const pageBytes = { min: 128 * 1024, max: 1024 * 1024 } as const
export const pageBlocksMin = 3

/** Returns the `count` blocks of a range that a list reaches first. */
export function firstBlocksOf({ firstBlock, endBlock }: BlockRange, count: number, isReverse = false): BlockRange {
  return isReverse ? { firstBlock: endBlock - count, endBlock } : { firstBlock, endBlock: firstBlock + count }
}

/**
 * Starts the reads, and returns their size. `done` runs later, and gets undefined if a read has
 * failed. It gets only the first blocks if second reads would exceed `pageBytes`.
 */
export function fetchBlocks(
  file: DiskFile,
  meta: Int32Array,
  range: BlockRange,
  { outlines = false, isReverse = false }: { readonly outlines?: boolean | undefined; readonly isReverse?: boolean },
  done: (fetched: FetchedBlocks | undefined) => void,
): number {
  const copies: FileCopy[] = []
  for (let block = range.firstBlock; block < range.endBlock; ) {
    const { endBlock, bytes } = planRead(meta, block, range.endBlock, Number.POSITIVE_INFINITY, outlines)
    copies.push({ offset: blockOffset(meta, 0, block), bytes, buffer: takeBuffer(bytes) })
    block = endBlock
  }
  fill(file, copies, (isRead) => {
    if (!isRead) return done(undefined)
    if (!outlines) return done({ ...range, copies })
    const rest = planSecondReads(meta, range, isReverse, copies)
    fill(file, rest.copies, (isRestRead) =>
      done(isRestRead ? { ...rest, copies: [...copies, ...rest.copies] } : undefined),
    )
  })
  return copies.reduce((sum, { bytes }) => sum + bytes, 0)
}

/** Returns the copies that a reader of outlines still needs, and the blocks that are complete with them. */
function planSecondReads(
  meta: Int32Array,
  range: BlockRange,
  isReverse: boolean,
  first: readonly FileCopy[],
): FetchedBlocks {
  const copies: FileCopy[] = []
  let count = 0
  for (let sum = 0; count < range.endBlock - range.firstBlock; count++) {
    const block = isReverse ? range.endBlock - 1 - count : range.firstBlock + count
    const offset = blockOffset(meta, 0, block)
    const blockBytes = blockOffset(meta, 0, block + 1) - offset
    const readBytes = firstReadBytes(meta, block, true)
    if (readBytes === blockBytes) continue
    const copy = copyWith(first, offset, readBytes)!
    const bytes = bytesThroughOutline(copy.buffer.i32, offset - copy.offset, blockBytes)
    if (bytes <= readBytes) continue
    sum += bytes
    if (count >= pageBlocksMin && sum > pageBytes.max) break
    copies.push({ offset, bytes, buffer: takeBuffer(bytes) })
  }
  return { ...firstBlocksOf(range, count, isReverse), copies }
}

/** Reads all copies at the same time. Calls `done` at once if there are none. */
function fill(file: DiskFile, copies: readonly FileCopy[], done: (isRead: boolean) => void): void {
  let left = copies.length
  let isRead = true
  if (left === 0) return done(isRead)
  for (const { offset, bytes, buffer } of copies) {
    file.read(buffer.u8, 0, bytes, offset, (error, read) => {
      isRead &&= error === undefined && read === bytes
      if (--left === 0) done(isRead)
    })
  }
}

/** Returns a copy that has `bytes` of the file from `offset` on. */
export function copyWith(copies: readonly FileCopy[], offset: number, bytes: number): FileCopy | undefined {
  return copies.find((copy) => copy.offset <= offset && offset + bytes <= copy.offset + copy.bytes)
}

/** Returns the memory of the blocks to the pool. They must not be used afterwards. */
export function releaseFetched({ copies }: FetchedBlocks): void {
  for (const { buffer } of copies) returnBuffer(buffer)
}
