import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encodeTrackedDotSets } from '../../../../src/engine/storage/log/log-control.ts'
import { fittingDotSets, PartitionDotSets } from '../../../../src/engine/storage/log/partition-dot-sets.ts'
import { simpleRecordBytes } from '../../../../src/engine/storage/record.ts'
import { DotSet } from '../../../../src/model/versions/dot-set.ts'
import type { ActorTable } from '../../../../src/model/versions/version-set.ts'
import { encodeSimple } from '../../../support/engine/simple-record.ts'

const actors: ActorTable = { lowOf: (index) => index, highOf: () => 7 }
const noBytes = new Uint8Array(0)
const partition = 3
const own = 1
const peer = 2

/** Returns a record of one version with this dot. */
function recordOf(actor: number, counter: number): { readonly u8: Uint8Array; readonly i32: Int32Array } {
  const u8 = new Uint8Array(simpleRecordBytes(0, 4, 0, 0))
  const i32 = new Int32Array(u8.buffer)
  encodeSimple(
    u8,
    i32,
    0,
    0,
    1,
    0,
    0,
    actor,
    counter,
    0,
    undefined,
    Uint8Array.of(1, 2, 3, 4),
    0,
    4,
    noBytes,
    0,
    0,
    noBytes,
    0,
    0,
  )
  return { u8, i32 }
}

function publish(dotSets: PartitionDotSets, actor: number, counter: number): void {
  const { u8, i32 } = recordOf(actor, counter)
  dotSets.onPublished(partition, u8, i32, 0)
}

test('PartitionDotSets: the first dot set of a complete partition covers all earlier writes', () => {
  const dotSets = new PartitionDotSets()
  dotSets.recordCounter(partition, own, 5)
  dotSets.recordCounter(partition, peer, 9)
  dotSets.adopt(own)
  assert.equal(dotSets.nextCounter(partition), 6)
  const dotSet = dotSets.begun(partition, false)
  assert.deepEqual(dotSet.bases(), [
    { actor: own, counter: 5 },
    { actor: peer, counter: 9 },
  ])
  assert.ok(dotSets.begun(partition, true).isEmpty, 'A new partition starts empty')
})

test('PartitionDotSets: a missing dot leaves a gap for a peer, but not for the own actor', () => {
  const dotSets = new PartitionDotSets()
  dotSets.adopt(own)
  dotSets.take(partition, dotSets.begun(partition, true))
  publish(dotSets, own, 1)
  publish(dotSets, own, 3)
  publish(dotSets, peer, 1)
  publish(dotSets, peer, 3)
  const dotSet = dotSets.dotSetOf(partition)!
  assert.equal(dotSet.base(own), 3)
  assert.equal(dotSet.base(peer), 1)
  assert.ok(dotSet.covers(peer, 3) && !dotSet.covers(peer, 2))
})

test('PartitionDotSets: untracked partitions have no dot set', () => {
  const dotSets = new PartitionDotSets()
  dotSets.adopt(own)
  publish(dotSets, peer, 1)
  assert.equal(dotSets.dotSetOf(partition), undefined)
  assert.equal(dotSets.isAnyTracked, false)
})

test('PartitionDotSets: replayed records extend only dot sets that the log contains', () => {
  const dotSets = new PartitionDotSets()
  const reported = new DotSet()
  reported.raiseBase(peer, 4)
  dotSets.take(partition, reported)
  const { u8, i32 } = recordOf(peer, 5)
  dotSets.onReplayed(partition, u8, i32, 0)
  dotSets.onReplayed(partition + 1, u8, i32, 0)
  dotSets.adopt(own)
  assert.equal(dotSets.dotSetOf(partition)!.base(peer), 5)
  assert.equal(dotSets.dotSetOf(partition + 1), undefined)
})

test('PartitionDotSets: a new actor starts at counter 1, and the old counter is kept', () => {
  const dotSets = new PartitionDotSets()
  dotSets.adopt(own)
  dotSets.useCounter(partition, 7)
  dotSets.changeActor(peer)
  assert.equal(dotSets.nextCounter(partition), 1)
  assert.deepEqual(dotSets.counters(0), [{ partition, actor: own, counter: 7 }])
})

test('fittingDotSets() encodes dot sets that do not fit as empty, and respects the limit', () => {
  const dotSets = [1, 2, 3].map((each): [number, DotSet] => {
    const dotSet = new DotSet()
    dotSet.raiseBase(own, each)
    return [each, dotSet]
  })
  // Adjacent partitions, a separate one, and many with empty dot sets.
  const rest = Array.from({ length: 1000 }, (_, index): [number, DotSet] => [index + 20, new DotSet()])
  const all = [...dotSets.slice(0, 2), [9, dotSets[2]![1]] as [number, DotSet], ...rest]
  const emptyBytes = new DotSet().encode(actors).length
  const reportedWhole = (bytesMax: number): number => {
    const reported = fittingDotSets(all, actors, bytesMax)
    assert.deepEqual(
      reported.map(({ partition }) => partition),
      all.map(([partition]) => partition),
      'Every partition is listed, since a missing one counts as complete',
    )
    const encoded = encodeTrackedDotSets(reported)
    assert.ok(encoded.length <= bytesMax + 32, `${encoded.length} bytes, with a limit of ${bytesMax}`)
    return reported.filter(({ dotSet }) => dotSet.length > emptyBytes).length
  }
  const least = (count: number): number => {
    // The size of three runs of adjacent partitions, if all dot sets were empty.
    let bytesMax = 36
    while (reportedWhole(bytesMax) < count) bytesMax++
    return bytesMax
  }
  const bytes = [0, 1, 2, 3].map(least)
  assert.ok(bytes[0]! < bytes[1]! && bytes[1]! < bytes[2]! && bytes[2]! < bytes[3]!)
  assert.ok(bytes[3]! < 300, 'Empty partitions take few bytes')
})

test('PartitionDotSets: replaceDotSet() replaces the earlier dot set, and take() adds to it', () => {
  const dotSets = new PartitionDotSets()
  const [before, anew, after] = [3, 1, 2].map((counter) => {
    const dotSet = new DotSet()
    dotSet.add(7, counter)
    return dotSet
  })
  dotSets.take(4, before!)
  dotSets.replaceDotSet(4, anew!)
  dotSets.take(4, after!)
  assert.equal(dotSets.dotSetOf(4)!.covers(7, 1), true)
  assert.equal(dotSets.dotSetOf(4)!.covers(7, 2), true)
  assert.equal(dotSets.dotSetOf(4)!.covers(7, 3), false)
})

test('PartitionDotSets: a dot set lags behind the log until it has a dot that recovery could not add', () => {
  const dotSets = new PartitionDotSets()
  dotSets.take(partition, new DotSet())
  const lagsAfter = (counter: number): boolean => {
    const { u8, i32 } = recordOf(peer, counter)
    dotSets.onReplayed(partition, u8, i32, 0)
    return dotSets.lagsBehindLog(partition)
  }
  assert.deepEqual([5, 1_000_000].map(lagsAfter), [false, true])
  dotSets.dotSetOf(partition)!.raiseBase(peer, 1_000_000)
  assert.equal(dotSets.lagsBehindLog(partition), false)
})
