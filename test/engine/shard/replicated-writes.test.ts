/** What a shard does for writes that other replicas also get: closed time, checks, dedup ids. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SeededRandom } from '../../../src/base/seeded-random.ts'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { RequestFlag, type RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import type { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'
import { CompareVerb } from '../../../src/engine/shard/command.ts'
import { decodeSet, encodeSet } from '../../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import type { Mutation } from '../../../src/model/versions/mutation.ts'
import { encodeStable } from '../../../src/model/versions/stability.ts'
import type { Stamp } from '../../../src/model/versions/stamp.ts'
import { emptyVersionSet, type VersionSet } from '../../../src/model/versions/version-set.ts'
import { dedupIdOf } from '../../model/versions/sets.ts'
import { SimClock } from '../../sim/sim-clock.ts'
import { SimDisk } from '../../sim/sim-disk.ts'
import { toBytes } from '../../support/bytes.ts'
import { mergeEntry, writeEntry } from '../../support/engine/request-frames.ts'
import { ShardFixture } from '../../support/engine/shard-fixture.ts'
import { lowerLimits } from '../../support/limits.ts'

const key = toBytes('key')
const partition = partitionOfKey(key)
const hourMs = 3_600_000

class Replica {
  readonly disk = new SimDisk()
  readonly clock = new SimClock()
  /** Indices 0 and 1 are actors of other nodes. */
  readonly #actors = new ActorRegistry()
  #runs = 0
  fixture = this.#open()

  constructor() {
    for (const low of [100, 101]) this.#actors.indexOf(low, 5)
    this.fixture.wait((done) => this.fixture.replica.track([partition], true, 1000, (error) => done(error, true)))
  }

  #open(): ShardFixture {
    const { disk, clock } = this
    return new ShardFixture({
      disk,
      clock,
      segmentBytes: 16384,
      segments: 16,
      actor: { low: ++this.#runs, high: 1 },
    }).open()
  }

  restart(): void {
    this.disk.kill(new SeededRandom(this.#runs))
    this.fixture = this.#open()
  }

  get held(): VersionSet {
    const { store, replica } = this.fixture
    store.find(partition, replica.hashOf(mergeEntry(key, key)), 1, key, 0, key.length)
    return store.setOf(store.found)
  }

  decoded(bytes: Uint8Array): VersionSet {
    const set = decodeSet(bytes, 0, bytes.length, this.#actors.indexOf)
    assert.ok(typeof set !== 'string')
    return set
  }

  #run(entry: RequestFrame): ResponseFrame {
    const { error, response } = this.fixture.run(entry)
    assert.ifError(error)
    return response!
  }

  write(parts: Partial<Mutation>): ResponseFrame {
    return this.#run(writeEntry(key, this.clock.epochMs(), parts))
  }

  merge(set: VersionSet, isChecked = true): ResponseFrame {
    const flags = isChecked ? RequestFlag.checked : 0
    return this.#run(mergeEntry(key, encodeSet(set, this.#actors), { flags, durability: 'sync' }))
  }

  /** Tells the shard that the first write of the first actor is stable, and the horizon. */
  joinStable(horizonMs: number): void {
    const stable = encodeStable({ vector: [{ actor: 0, counter: 1 }], horizonMs }, this.#actors)
    const { replica } = this.fixture
    const { error } = this.fixture.wait((done) =>
      replica.compare(CompareVerb.joinStable, partition, stable, 1000, done),
    )
    assert.equal(error, undefined)
  }

  /** Overwrites another key until all present segments are retired. */
  recycle(): void {
    for (let writes = 0; writes < 150; writes++) {
      assert.equal(this.fixture.put(toBytes('hot'), new Uint8Array(3000)).error, undefined)
      this.fixture.tick()
    }
    assert.ok(this.fixture.store.recycler.segments > 16)
  }
}

const stampAt = (ms: number, id = 1): Stamp => ({ timeUs: 1000 * ms, id })

/** Returns the set of an actor's first write: blind with a stamp, a delete with an empty text. */
function setOf(actor: number, text: string, stamp?: Stamp): VersionSet {
  const content = {
    tombstone: text === '',
    expiresAtMs: 0,
    contentType: 'application/octet-stream',
    value: toBytes(text),
  }
  const version = { actor, counter: 1, stamp, isBlind: stamp !== undefined, ...content }
  return { ...emptyVersionSet, versions: [version], vector: [{ actor, counter: 1 }], lastBlindStamp: stamp }
}

test('Shard: a stamp before the closed time is not applied, and the response has that time', () => {
  const replica = new Replica()
  const closedMs = replica.clock.epochMs() - BucketLimits.stampAgeMsMax
  const late = replica.write({ isBlind: true, stamp: stampAt(closedMs - 1) })
  assert.equal(late.closedMs, closedMs)
  assert.deepEqual([replica.decoded(late.body), replica.held], [emptyVersionSet, emptyVersionSet])
  const inTime = replica.write({ isBlind: true, stamp: stampAt(closedMs) })
  assert.deepEqual(replica.decoded(inTime.body).lastBlindStamp, stampAt(closedMs))
})

test('Shard: the horizon stays closed after a restart with the clock set back', () => {
  for (const recycles of [false, true]) {
    const replica = new Replica()
    const horizonMs = replica.clock.epochMs() - Limits.expiryGraceMs
    replica.joinStable(horizonMs)
    // No record follows, so the tick must log the horizon. After recycling, only heads have it.
    replica.fixture.tick()
    if (recycles) replica.recycle()
    replica.clock.jumpEpoch(-hourMs)
    replica.restart()
    assert.equal(replica.write({ isBlind: true }).closedMs, horizonMs)
    assert.deepEqual(replica.held, emptyVersionSet)
    assert.equal(replica.merge(setOf(0, 'value')).closedMs, horizonMs)
  }
})

test('Shard: the horizon is logged again after a failed write of the log', () => {
  const replica = new Replica()
  replica.joinStable(60_000)
  replica.disk.fail({ kind: 'write', error: 'ENOSPC', times: 1 })
  replica.fixture.tick()
  assert.equal(replica.fixture.store.times.areLogged, false)
  for (let ticks = 0; ticks < 10; ticks++) {
    replica.clock.advance(1000)
    replica.fixture.tick()
  }
  replica.restart()
  assert.equal(replica.fixture.store.times.current.horizonMs, 60_000)
})

test('Shard: a checked merge returns the set without values only if the replica knows more', () => {
  const nowMs = new SimClock().epochMs()
  const sent = setOf(0, 'sent', stampAt(nowMs))
  const causalContextAfter = (held: VersionSet, isChecked = true): VersionSet | undefined => {
    const replica = new Replica()
    replica.merge(held)
    const { body } = replica.merge(sent, isChecked)
    return body.length === 0 ? undefined : replica.decoded(body)
  }
  assert.equal(causalContextAfter(emptyVersionSet), undefined)
  assert.equal(causalContextAfter(sent), undefined)
  assert.equal(causalContextAfter(setOf(1, 'sibling'), false), undefined)
  const valueBytes = causalContextAfter(setOf(1, 'sibling'))?.versions.map(({ value }) => value.length)
  assert.deepEqual(valueBytes, [0, 0])
  assert.deepEqual(causalContextAfter(setOf(1, 'later', stampAt(nowMs + 1)))?.lastBlindStamp, stampAt(nowMs + 1))
  assert.equal(causalContextAfter(setOf(1, 'earlier', stampAt(nowMs - 1)))?.vector.length, 2, 'A greater vector counts')
})

test('Shard: a blind tombstone defeats late writes until the horizon has passed it, and is then purged', () => {
  const replica = new Replica()
  const nowMs = replica.clock.epochMs()
  replica.merge(setOf(0, '', stampAt(nowMs)))
  replica.joinStable(nowMs)
  replica.recycle()
  replica.write({ isBlind: true, stamp: stampAt(nowMs, 0) })
  assert.deepEqual(
    replica.held.versions.map(({ tombstone }) => tombstone),
    [true],
  )
  replica.joinStable(nowMs + 1)
  replica.recycle()
  assert.deepEqual(replica.held, emptyVersionSet)
})

test('Shard: a merge stores a dedup id even if all versions of the key were purged', () => {
  const replica = new Replica()
  const nowMs = replica.clock.epochMs()
  const deleted = setOf(0, '')
  replica.merge(deleted)
  replica.joinStable(nowMs - Limits.expiryGraceMs)
  replica.recycle()
  assert.deepEqual(replica.held, emptyVersionSet)
  const dedupIds = [dedupIdOf(stampAt(nowMs + 600_000, 7))]
  replica.merge({ ...deleted, dedupIds })
  replica.restart()
  replica.write({ operand: toBytes('newer') })
  replica.write({ kind: 'delete', stamp: stampAt(nowMs, 7) })
  assert.deepEqual(
    replica.held.versions.map(({ tombstone }) => tombstone),
    [false],
  )
})

test('Shard: a key forgets no id of a repeated write before the horizon, and refuses further ones at its limit', () => {
  using _ = lowerLimits({ dedupIdsMax: 20 })
  const replica = new Replica()
  const nowMs = replica.clock.epochMs()
  const ahead = dedupIdOf(stampAt(nowMs + 600_000, 0))
  const repeats = Array.from({ length: 30 }, (_, index) => dedupIdOf(stampAt(nowMs - index, 1000 + index)))
  replica.merge({ ...setOf(0, 'value'), dedupIds: [ahead, ...repeats] })
  const context = { vector: [], lastBlindStamp: undefined, dot: undefined }
  const withContext = (id: number) => ({ stamp: stampAt(nowMs, id), isBlind: false, context })
  const { error } = replica.fixture.run(writeEntry(key, nowMs, withContext(1)))
  assert.deepEqual([error?.code, error?.outcome], ['TOO_MANY_WRITERS', 'none'])
  replica.write(withContext(1029))
  assert.equal(replica.held.versions.length, 1, 'The oldest id still stops its duplicate')
  replica.write({ isBlind: true })
  assert.deepEqual(replica.held.dedupIds, [ahead, ...repeats])
  replica.clock.advance(2 * Limits.expiryGraceMs)
  replica.joinStable(nowMs + 1)
  replica.write({})
  assert.deepEqual(replica.held.dedupIds, [ahead])
})
