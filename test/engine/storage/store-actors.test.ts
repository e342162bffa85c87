/**
 * The actor table of a log. Every actor is defined before a record refers to it, even if a group in
 * between was dropped.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { LogActors } from '../../../src/engine/storage/log/log-actors.ts'
import { createShardMemory } from '../../../src/engine/storage/shard-memory.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { toBytes } from '../../support/bytes.ts'
import { logDirectory } from '../../support/engine/sim-store.ts'
import { StoreFixture } from '../../support/engine/store-fixture.ts'

const newDisk = (): SimDisk => {
  const disk = new SimDisk()
  disk.makeDirectoryNow(logDirectory)
  return disk
}

test('ShardStore.actorIndex() logs an actor again if the group that defined it was dropped', () => {
  const disk = newDisk()
  const fixture = new StoreFixture(disk).open()
  fixture.put('first', toBytes('value'))
  fixture.store.commit()
  const foreign = fixture.store.actors.indexOf(7, 8)
  disk.fail({ kind: 'write', error: 'ENOSPC' })
  assert.equal(typeof fixture.put('dropped', toBytes('value')), 'number')
  fixture.store.commit()
  assert.equal(fixture.failures.length, 1)
  // The next group refers to the actor, too, so the log must define it again.
  const own = fixture.store.actor
  const counter = fixture.store.nextCounter(fixture.partitionOf('kept'))
  const version = {
    actor: own,
    counter,
    tombstone: false,
    expiresAtMs: 0,
    stamp: undefined,
    isBlind: false,
    contentType: 'application/octet-stream',
    value: toBytes('value'),
  }
  const vector = [
    { actor: own, counter },
    { actor: foreign, counter: 3 },
  ]
  assert.equal(
    typeof fixture.putSet('kept', { versions: [version], vector, lastBlindStamp: undefined, dedupIds: [] }),
    'number',
  )
  fixture.store.commit()
  assert.equal(fixture.value('kept'), 'value')
  disk.kill(new SeededRandom(1))

  const next = new StoreFixture(disk, { actor: { low: 5, high: 5 } }).open()
  const named = next
    .get('kept')!
    .vector.map(({ actor }) => [next.store.actors.lowOf(actor), next.store.actors.highOf(actor)])
  assert.deepEqual(named, [
    [1, 2],
    [7, 8],
  ])
  assert.notEqual(next.store.actor, foreign, 'The next run has a new actor')
})

test('ShardStore.changeActor() works with a full log, and the next record uses the new actor', () => {
  const disk = newDisk()
  const fixture = new StoreFixture(disk, { segments: 8 }).open()
  fixture.put('old', toBytes('value'))
  fixture.store.commit()
  disk.fail({ kind: 'create', error: 'ENOSPC', times: Number.POSITIVE_INFINITY })
  let filled = 0
  for (const bytes of [500, 1]) {
    while (typeof fixture.put(`fill-${filled}`, new Uint8Array(bytes)) === 'number') filled++
  }
  fixture.store.commit()
  assert.ok(filled > 0)
  fixture.store.changeActor({ low: 9, high: 9 })
  disk.heal()
  fixture.store.tick(1_000, 1_000)
  assert.equal(typeof fixture.put('new', toBytes('value')), 'number')
  fixture.close()
  const next = new StoreFixture(disk, { actor: { low: 9, high: 9 } }).open()
  const idOf = (key: string): number => next.store.actors.lowOf(next.get(key)!.versions[0]!.actor)
  assert.equal(idOf('old'), 1)
  assert.equal(idOf('new'), 9)
  assert.equal(next.store.nextCounter(next.partitionOf('new')), 2, 'The counter continues after the restart')
})

test('LogActors reserves entries for actors of this node when others fill the table (slow)', () => {
  const { actors: memory } = createShardMemory({ segmentBytes: 8192, segments: 2, chunksMax: 64, budgetBytes: 16_384 })
  const actors = new LogActors(memory)
  const known = Array.from({ length: 61_000 }, (_, low) => ({ low, high: 1 }))
  assert.ok(actors.replay(0, known))
  let low = known.length
  while (actors.indexOf(low, 1) >= 0) low++
  for (let run = 0; run < 100; run++) {
    const index = actors.adopt({ low: run, high: 2 })
    assert.deepEqual([actors.lowOf(index), actors.highOf(index)], [run, 2])
  }
  assert.equal(actors.indexOf(low, 1), -1)
})
