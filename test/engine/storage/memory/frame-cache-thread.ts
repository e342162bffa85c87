/**
 * A thread that reads and fills a small cache, which it shares with other threads. Each word of a
 * piece identifies its namespace and piece.
 */
import { parentPort, workerData } from 'node:worker_threads'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { SharedCache, type SharedCacheMemory } from '../../../../src/engine/storage/memory/shared-cache.ts'

export const pieceWords = 60
export const namespaces = 5
export const pieces = 40

/** Word `index` of a piece. */
export function wordOf(namespace: number, piece: number, index: number): number {
  return Math.imul(namespace * 1000 + piece, 0x9e3779b1) + index
}

export type CacheThreadInit = {
  readonly memory: SharedCacheMemory
  readonly seed: number
  /**
   * One i32 for each seed, after the first one. 1 in the first ends all threads. The others hold
   * the lesser of a thread's hits and misses.
   */
  readonly stop: SharedArrayBuffer
}

export type CacheReport = {
  readonly hits: number
  readonly misses: number
  readonly torn: number
  readonly wrong: readonly string[]
}

function run({ memory, seed, stop }: CacheThreadInit): CacheReport {
  const cache = new SharedCache(memory)
  const random = new SeededRandom(seed)
  const stopped = new Int32Array(stop)
  const copy = new Int32Array(pieceWords)
  const made = new Int32Array(pieceWords)
  const wrong: string[] = []
  let hits = 0
  let misses = 0
  let torn = 0
  while (Atomics.load(stopped, 0) === 0 && wrong.length < 5) {
    Atomics.store(stopped, seed, Math.min(hits, misses))
    const namespace = 1 + random.below(namespaces)
    const piece = random.below(pieces)
    if (cache.find(namespace, piece)) {
      const { i32, start } = cache
      for (let index = 0; index < pieceWords; index++) copy[index] = i32[(start >>> 2) + index]!
      if (!cache.isUnchanged()) {
        torn++
        continue
      }
      hits++
      const at = copy.findIndex((word, index) => word !== (wordOf(namespace, piece, index) | 0))
      if (at >= 0) wrong.push(`word ${at} of piece ${piece} of ${namespace} is ${copy[at]}`)
    } else {
      misses++
      for (let index = 0; index < pieceWords; index++) made[index] = wordOf(namespace, piece, index)
      cache.insert(namespace, piece, made, 10, made, 10, pieceWords - 10)
    }
  }
  return { hits, misses, torn, wrong }
}

if (parentPort !== null && (workerData as CacheThreadInit | null)?.memory !== undefined) {
  parentPort.postMessage(run(workerData as CacheThreadInit))
}
