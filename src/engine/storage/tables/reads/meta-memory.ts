/**
 * Allocates the memory for the metas of a shard's open tables.
 *
 * A process cannot return a part of shared memory to the system. Say a young store has given its
 * spare memory to the caches, and its tables then grow tenfold. If their metas took new memory, the
 * shard would exceed its budget. So once the budget has nothing to spare, the caches give up their
 * frames to the metas, one way at a time.
 */
import { SunwiseError } from '../../../../base/errors.ts'
import type { SharedCache, SharedCacheMemory, SlabArea } from '../../memory/shared-cache.ts'

export const granuleBytes = 4096

type MetaSlabs = {
  /** The metas' own slabs, then the frames of `blocks`, then those of `records`. */
  readonly metas: readonly SharedArrayBuffer[]
  readonly blocks: SharedCacheMemory
  readonly records: SharedCacheMemory
}

export class MetaMemory {
  readonly #caches: readonly { readonly cache: SharedCache; readonly firstSlab: number }[]
  /** Free memory, sorted by position. */
  readonly #free: SlabArea[]
  /** For each slab, the offset from which it was never used. */
  readonly #touchedEnds: number[]
  bytesUsed = 0
  /** Memory that metas have ever used, or that the caches have given up. */
  bytesTouched = 0
  /** The new memory that the budget allows. Beyond it, metas take new memory only if the caches have none left. */
  spareBytes = Number.POSITIVE_INFINITY

  constructor(memory: MetaSlabs, blocks: SharedCache, records: SharedCache) {
    const { metas } = memory
    const firstOfRecords = metas.length - memory.records.frames.length
    const ownSlabs = firstOfRecords - memory.blocks.frames.length
    this.#caches = [
      { cache: blocks, firstSlab: ownSlabs },
      { cache: records, firstSlab: firstOfRecords },
    ]
    this.#free = metas.slice(0, ownSlabs).map(({ byteLength }, slab) => ({ slab, start: 0, bytes: byteLength }))
    this.#touchedEnds = metas.map(({ byteLength }, slab) => (slab < ownSlabs ? 0 : byteLength))
  }

  /** Allocates from the first free area that is large enough, and prefers used memory to new. @throws STORE_FULL */
  take(bytes: number): SlabArea {
    const wanted = Math.ceil(bytes / granuleBytes) * granuleBytes
    const newBytesOf = ({ slab, start }: SlabArea): number => Math.max(0, start + wanted - this.#touchedEnds[slab]!)
    const find = (newBytesMax: number): SlabArea | undefined =>
      this.#free.find((area) => area.bytes >= wanted && newBytesOf(area) <= newBytesMax)
    let area = find(0) ?? find(this.spareBytes)
    while (area === undefined && this.#shrinkCaches()) area = find(0)
    area ??= find(wanted)
    if (area === undefined) {
      const message = `Cannot open a table: there is no memory for ${wanted} bytes of its filter and index; start with more --memory`
      throw new SunwiseError('STORE_FULL', message)
    }
    const newBytes = newBytesOf(area)
    this.#touchedEnds[area.slab]! += newBytes
    this.bytesTouched += newBytes
    this.spareBytes -= newBytes
    this.bytesUsed += wanted
    const taken = { ...area, bytes: wanted }
    area.start += wanted
    area.bytes -= wanted
    if (area.bytes === 0) this.#free.splice(this.#free.indexOf(area), 1)
    return taken
  }

  give(area: SlabArea): void {
    this.bytesUsed -= area.bytes
    if (area.bytes > 0) this.#addFree(area)
  }

  /** Takes one way from each cache. Returns false if none had any. */
  #shrinkCaches(): boolean {
    const before = this.bytesTouched
    for (const { cache, firstSlab } of this.#caches) {
      for (const area of cache.shrink()) {
        this.#addFree({ ...area, slab: firstSlab + area.slab })
        this.bytesTouched += area.bytes
      }
    }
    return this.bytesTouched > before
  }

  #addFree(area: SlabArea): void {
    const free = this.#free
    let index = free.findIndex(({ slab, start }) => slab > area.slab || (slab === area.slab && start > area.start))
    if (index < 0) index = free.length
    free.splice(index, 0, { ...area })
    for (let left = Math.max(0, index - 1); left < free.length - 1 && left <= index; ) {
      const [a, b] = [free[left]!, free[left + 1]!]
      if (a.slab === b.slab && a.start + a.bytes === b.start) {
        a.bytes += b.bytes
        free.splice(left + 1, 1)
      } else left++
    }
  }
}
