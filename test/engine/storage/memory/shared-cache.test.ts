import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Worker } from 'node:worker_threads'
import { SeededRandom } from '../../../../src/base/seeded-random.ts'
import { createSharedCacheMemory, SharedCache } from '../../../../src/engine/storage/memory/shared-cache.ts'
import { scale } from '../../../tier.ts'
import { type CacheReport, type CacheThreadInit, pieceWords, wordOf } from './frame-cache-thread.ts'

const frameBytes = 256

function cacheOf(frames: number, ways = 8): SharedCache {
  const cache = new SharedCache(createSharedCacheMemory(frames * frameBytes, frameBytes))
  for (let way = 0; way < ways; way++) cache.grow()
  return cache
}

function insert(cache: SharedCache, namespace: number, piece: number, words = pieceWords, isLarge = false): void {
  const made = Int32Array.from({ length: words }, (_, index) => wordOf(namespace, piece, index))
  if (isLarge) cache.insertLarge(namespace, piece, made, 6, made, 6, words - 6)
  else cache.insert(namespace, piece, made, 6, made, 6, words - 6)
}

/** Returns whether a piece is cached. Fails if its content is wrong. */
function holds(cache: SharedCache, namespace: number, piece: number, words = pieceWords): boolean {
  if (!cache.find(namespace, piece)) return false
  const found = cache.i32.slice(cache.start >>> 2, (cache.start >>> 2) + words)
  assert.ok(cache.isUnchanged())
  assert.deepEqual(
    [...found],
    Array.from({ length: words }, (_, index) => wordOf(namespace, piece, index) | 0),
  )
  return true
}

test('SharedCache returns the pieces that were inserted, and no others (slow)', () => {
  for (let seed = 0; seed < 20 * scale; seed++) {
    const random = new SeededRandom(seed)
    const cache = cacheOf(64, 1 + random.below(8))
    let found = 0
    for (let round = 0; round < 3000; round++) {
      const namespace = 1 + random.below(4)
      const piece = random.below(30)
      if (holds(cache, namespace, piece)) found++
      else insert(cache, namespace, piece)
    }
    assert.ok(found > 100, `Seed ${seed}: ${found} hits`)
  }
})

test('SharedCache ignores inserts before grow() and large pieces, and separates namespaces', () => {
  const cache = cacheOf(64, 0)
  insert(cache, 1, 1)
  assert.equal(holds(cache, 1, 1), false)
  assert.equal(cache.bytes, 0)
  cache.grow()
  assert.ok(cache.bytes >= 8 * frameBytes && cache.bytes < 9 * frameBytes)
  insert(cache, 1, 1, frameBytes / 4 + 1)
  assert.equal(holds(cache, 1, 1), false)
  insert(cache, 1, 1, frameBytes / 4)
  assert.ok(holds(cache, 1, 1, frameBytes / 4))
  assert.equal(holds(cache, 2, 1), false)
  for (let way = 0; way < 20; way++) cache.grow()
  assert.equal(cache.ways, 8)
  assert.ok(cache.isComplete)
})

test('SharedCache stores pieces larger than a frame completely or not at all (slow)', () => {
  for (let seed = 0; seed < 6 * scale; seed++) {
    const random = new SeededRandom(seed)
    const cache = cacheOf(2048, 1 + random.below(8))
    const wordsMax = Math.floor(cache.bytes / 32 / 4)
    const copy = new Int32Array(wordsMax)
    const wordsOf = (namespace: number, piece: number): number =>
      7 + ((namespace * 7919 + piece * 104_729) % (wordsMax - 64))
    let found = 0
    for (let round = 0; round < 1500; round++) {
      const namespace = 1 + random.below(4)
      const piece = random.pick([random.below(30), (1 << 22) - 1 - random.below(10)])
      const words = wordsOf(namespace, piece)
      if (words * 4 <= frameBytes) {
        if (!holds(cache, namespace, piece, words)) insert(cache, namespace, piece, words)
      } else if (cache.copyLarge(namespace, piece, words, copy)) {
        found++
        const at = copy.subarray(0, words).findIndex((word, index) => word !== (wordOf(namespace, piece, index) | 0))
        assert.equal(at, -1, `Seed ${seed}: piece ${piece} of ${namespace} has a wrong word`)
      } else insert(cache, namespace, piece, words, true)
    }
    assert.ok(found > 150, `Seed ${seed}: ${found} hits`)
  }
})

test('SharedCache keeps pieces that are read often and evicts those read once (slow)', () => {
  const cache = cacheOf(1024)
  const hot = Array.from({ length: 200 }, (_, piece) => piece)
  for (const piece of hot) insert(cache, 1, piece)
  let misses = 0
  for (let round = 0; round < 200; round++) {
    for (const piece of hot) {
      if (holds(cache, 1, piece)) continue
      misses++
      insert(cache, 1, piece)
    }
    for (let cold = 0; cold < 200; cold++) insert(cache, 2, round * 200 + cold)
  }
  assert.ok(cache.displaced > 1000, `${cache.displaced} pieces were displaced`)
  assert.ok(misses < 0.02 * 200 * hot.length, `${misses} of ${200 * hot.length} reads of hot pieces missed`)
})

test('SharedCache.shrink() stops readers and writers of the last way, and keeps the other pieces', (t) => {
  const memory = createSharedCacheMemory(8 * frameBytes, frameBytes)
  const [own, other] = [new SharedCache(memory), new SharedCache(memory)]
  for (let way = 0; way < 3; way++) own.grow()
  for (const piece of [0, 1, 2]) insert(other, 1, piece)
  // Another thread is filling a frame of the only set.
  new Int32Array(memory.sets)[0] = 1
  assert.deepEqual([own.shrink(), own.ways], [[], 3])
  new Int32Array(memory.sets)[0] = 0

  assert.ok(other.find(1, 2))
  assert.deepEqual(own.shrink(), [{ slab: 0, start: 2 * frameBytes, bytes: frameBytes }])
  assert.equal(other.isUnchanged(), false)
  assert.deepEqual(
    [0, 1, 2].map((piece) => holds(other, 1, piece)),
    [true, true, false],
  )
  own.grow()
  assert.equal(own.ways, 2)

  // The cache shrinks twice more after a writer has read the ways, and before it takes the lock.
  const frames = new Uint8Array(memory.frames[0]!)
  const { compareExchange } = Atomics
  const shrinkFirst = (...args: Parameters<typeof compareExchange>) => {
    lock.mock.restore()
    assert.equal(own.shrink().length + own.shrink().length, 2)
    frames.fill(0)
    return compareExchange(...args)
  }
  const lock = t.mock.method(Atomics, 'compareExchange', shrinkFirst)
  const piece = new Int32Array(8).fill(1)
  assert.equal(other.insert(1, 3, piece, 0, piece, 0, 8, true), false)
  assert.deepEqual([other.ways, frames.includes(1)], [0, false])
})

test('SharedCache never returns torn or wrong pieces to concurrent threads (slow)', {
  timeout: 60_000 * scale,
}, async (t) => {
  const memory = createSharedCacheMemory(16 * frameBytes, frameBytes)
  const own = new SharedCache(memory)
  for (let way = 0; way < 2; way++) own.grow()
  const stop = new SharedArrayBuffer(16)
  const words = new Int32Array(stop)
  const threads = [1, 2, 3].map((seed) => {
    const data: CacheThreadInit = { memory, seed, stop }
    const worker = new Worker(new URL('./frame-cache-thread.ts', import.meta.url), { workerData: data })
    return new Promise<CacheReport>((resolve, reject) => {
      worker.once('message', resolve)
      worker.once('error', reject)
    })
  })
  for (let way = 2; way < 8; way++) {
    await sleep(250 * scale)
    own.grow()
  }
  // A busy machine starts threads slowly. Wait until each of them has done some work.
  const untilMs = performance.now() + 30_000 * scale
  while ([1, 2, 3].some((seed) => Atomics.load(words, seed) <= 1000) && performance.now() < untilMs) await sleep(50)
  Atomics.store(words, 0, 1)
  const reports = await Promise.all(threads)
  t.diagnostic(JSON.stringify({ reports, displaced: own.displaced }))
  for (const { wrong, hits, misses } of reports) {
    assert.deepEqual(wrong, [])
    assert.ok(hits > 1000 && misses > 1000)
  }
  assert.ok(own.displaced > 1000)
})
