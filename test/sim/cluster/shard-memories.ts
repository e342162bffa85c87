/**
 * Reuses the memory of simulated shards. When a node is killed, the areas that it may have written
 * are zeroed, and the next start takes them. A start then costs microseconds. Allocating megabytes
 * of zeros would take milliseconds.
 */

import assert from 'node:assert/strict'
import { Limits } from '../../../src/config.ts'
import { createArenaMemory } from '../../../src/engine/storage/memory/arena.ts'
import { chunkBytes, createIndexMemory } from '../../../src/engine/storage/memory/hash-index.ts'
import { SharedDots } from '../../../src/engine/storage/partitions/shared-dots.ts'
import { controlWords, type ShardMemory } from '../../../src/engine/storage/shard-memory.ts'
import { createTableMemory, ViewWord } from '../../../src/engine/storage/tables/reads/table-view.ts'
import { lowerLimits } from '../../support/limits.ts'

export type MemoryPlan = {
  readonly segmentBytes: number
  readonly segments: number
  /** Chunks of the index. It needs 2,048 in reserve (hash-index.ts), and one for each partition with keys. */
  readonly chunksMax: number
  readonly tableMetaBytes: number
  readonly tableCacheBytes: number
}

const actorsMax = 4096
const free = new Map<MemoryPlan, ShardMemory[]>()

/** Returns zeroed memory. */
export function takeMemory(plan: MemoryPlan): ShardMemory {
  return free.get(plan)?.pop() ?? create(plan)
}

/**
 * Returns memory to the pool. It must no longer be in use. `chunksTaken` is the maximum number of
 * chunks that its index has used.
 */
export function giveMemory(plan: MemoryPlan, memory: ShardMemory, chunksTaken: number): void {
  const { control, arena, index, actors, tables } = memory
  const { blocks, records } = tables
  const last = new Int32Array(actors)
  assert.equal(last.at(-1), 0, 'A simulated node has few actors')
  zero(control, arena.generations, ...arena.slabs, index.partitions, index.directories, actors, memory.dots)
  new Uint8Array(index.chunks[0]!, 0, Math.min(chunksTaken, plan.chunksMax) * chunkBytes).fill(0)
  zero(tables.control, tables.runs, tables.slots, tables.pins, ...tables.metas)
  for (const cache of [blocks, records]) zero(cache.control, cache.sets, ...cache.frames)
  new Int32Array(tables.control)[ViewWord.version] = 2
  const list = free.get(plan)
  if (list === undefined) free.set(plan, [memory])
  else list.push(memory)
}

const { partitions } = Limits

function create({ segmentBytes, segments, chunksMax, tableMetaBytes, tableCacheBytes }: MemoryPlan): ShardMemory {
  // Offsets in this memory were fixed when the modules loaded, even if a run has fewer partitions.
  using _ = lowerLimits({ partitions })
  return {
    // Simulated nodes estimate no sizes.
    usage: new SharedArrayBuffer(8),
    oversized: new SharedArrayBuffer(8),
    control: new SharedArrayBuffer(controlWords * 4),
    arena: createArenaMemory(segmentBytes, segments),
    index: createIndexMemory(chunksMax),
    actors: new SharedArrayBuffer(actorsMax * 8),
    dots: new SharedArrayBuffer(SharedDots.bytes),
    tables: createTableMemory(tableMetaBytes, tableCacheBytes),
  }
}

function zero(...buffers: readonly SharedArrayBuffer[]): void {
  for (const buffer of buffers) new Uint8Array(buffer).fill(0)
}
