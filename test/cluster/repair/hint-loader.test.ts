import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import { HintLoader } from '../../../src/cluster/repair/hint-loader.ts'
import type { HintCursor, HintPage, ListedHint } from '../../../src/cluster/repair/local-hints.ts'
import { Limits } from '../../../src/config.ts'
import { encodeHintKey } from '../../../src/engine/shard/hint-record.ts'
import { partitionOfSlot, slotOfKey } from '../../../src/model/slots.ts'
import { toBytes } from '../../support/bytes.ts'

const partitionOf = ({ key }: ListedHint): number => partitionOfSlot(slotOfKey(key, 0, key.length))
const hints = Array.from({ length: 60 }, (_, index): ListedHint => {
  return { target: 'n1', bucketId: 1, key: toBytes(`k${index}`), storedAtMs: 0, set: new Uint8Array(0) }
}).sort((a, b) => partitionOf(a) - partitionOf(b) || Buffer.compare(encodeHintKey(a), encodeHintKey(b)))

/** Shards that respond at once, with at most 4 hints or 200 partitions per page. */
class Shards {
  readonly damaged = new Set<number>()
  refuses = 0
  requested = 0

  list(
    { partition, after }: HintCursor,
    isAlone: boolean,
    _bytesMax: number,
    _timeoutMs: number,
    done: (error: SunwiseError | undefined, page: HintPage | undefined) => void,
  ): void {
    this.requested++
    if (this.refuses > 0) {
      this.refuses--
      return done(new SunwiseError('OVERLOADED', 'Not now'), undefined)
    }
    const end = Math.min(Limits.partitions, partition + (isAlone ? 1 : 200))
    for (const bad of this.damaged) {
      if (bad >= partition && bad < end) return done(new SunwiseError('TABLE_CORRUPT', 'Damage'), undefined)
    }
    const behind = hints.filter((hint) => {
      const of = partitionOf(hint)
      if (of < partition || of >= end) return false
      return of > partition || after === undefined || Buffer.compare(encodeHintKey(hint), after) > 0
    })
    const page = behind.slice(0, 4)
    const last = page.at(-1)
    if (behind.length > page.length) {
      return done(undefined, { hints: page, next: { partition: partitionOf(last!), after: encodeHintKey(last!) } })
    }
    done(undefined, { hints: page, next: end >= Limits.partitions ? undefined : { partition: end, after: undefined } })
  }
}

test('HintLoader: loads every hint once, a few per tick', () => {
  const localHints = new Shards()
  const taken: ListedHint[] = []
  const loader = new HintLoader({ localHints, take: (hint) => taken.push(hint) > 0 })
  loader.tick(0)
  assert.equal(localHints.requested, 8, 'One tick loads a bounded number of slices')
  for (let nowMs = 1; !loader.isDone; nowMs++) loader.tick(nowMs)
  assert.deepEqual(taken, hints)
  const { requested } = localHints
  loader.tick(1_000_000)
  assert.equal(localHints.requested, requested)
})

test('HintLoader: pauses while the store is full and continues from the same cursor', () => {
  const localHints = new Shards()
  const taken: ListedHint[] = []
  let capacity = 10
  const loader = new HintLoader({ localHints, take: (hint) => capacity-- > 0 && taken.push(hint) > 0 })
  for (let nowMs = 0; nowMs < 50; nowMs++) loader.tick(nowMs)
  assert.deepEqual(taken, hints.slice(0, 10))
  const { requested } = localHints
  loader.tick(50)
  assert.equal(localHints.requested, requested, 'The loader pauses while the hint store is full')
  capacity = 1000
  loader.resumeLoading()
  for (let nowMs = 51; nowMs < 100; nowMs++) loader.tick(nowMs)
  assert.ok(loader.isDone)
  assert.deepEqual(taken, hints)
})

test('HintLoader: retries a refused request after a delay', () => {
  const localHints = new Shards()
  localHints.refuses = 2
  const taken: ListedHint[] = []
  const loader = new HintLoader({ localHints, take: (hint) => taken.push(hint) > 0 })
  for (let nowMs = 0; nowMs < 1000; nowMs += 50) loader.tick(nowMs)
  assert.equal(localHints.requested, 1)
  for (let nowMs = 1000; nowMs < 5000; nowMs += 50) loader.tick(nowMs)
  assert.deepEqual(taken, hints)
})

test('HintLoader: skips only the partitions that cannot be read', () => {
  const localHints = new Shards()
  const damaged = partitionOf(hints[30]!)
  localHints.damaged.add(damaged)
  const taken: ListedHint[] = []
  const loader = new HintLoader({ localHints, take: (hint) => taken.push(hint) > 0 })
  for (let nowMs = 0; nowMs < 5_000_000 && !loader.isDone; nowMs += 50) loader.tick(nowMs)
  assert.ok(loader.isDone)
  assert.deepEqual(
    taken,
    hints.filter((hint) => partitionOf(hint) !== damaged),
  )
})
