import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BucketLimits, Limits } from '../../../src/config.ts'
import { RecordTree } from '../../../src/engine/storage/partitions/record-tree.ts'
import { isLeftOut, isPurgeable, isPurgeableAlone } from '../../../src/engine/storage/purgeable.ts'
import { encodeRecord, purgeTimeMs, sizeOfRecord } from '../../../src/engine/storage/record.ts'
import { LeafEntry } from '../../../src/engine/storage/tables/format/leaf-entry.ts'
import { ActorRegistry } from '../../../src/model/versions/actor-registry.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../../src/model/versions/strong/key-metadata.ts'
import type { Vector, Version, VersionSet } from '../../../src/model/versions/version-set.ts'
import { dedupIdOf } from '../../model/versions/sets.ts'
import { fc } from '../../support/property.ts'

const key = new TextEncoder().encode('key')
const stable = { vector: [{ actor: 0, counter: 5 }], horizonMs: 0 }

/** Returns the record of a delete by the first actor that replaced the versions in `vector`. */
function recordOf(
  vector: Vector,
  parts: Partial<VersionSet> = {},
  own: Partial<Version> = {},
): { readonly u8: Uint8Array; readonly i32: Int32Array } {
  const content = { tombstone: true, expiresAtMs: 0, contentType: '', value: new Uint8Array(0) }
  const version = { actor: 0, counter: 3, stamp: undefined, isBlind: false, ...content, ...own }
  const set: VersionSet = { vector, versions: [version], lastBlindStamp: undefined, dedupIds: [], ...parts }
  const u8 = new Uint8Array((sizeOfRecord(set, key.length) + 7) & ~7)
  const i32 = new Int32Array(u8.buffer)
  encodeRecord(u8, i32, 0, 0, 1, key, 0, key.length, set)
  return { u8, i32 }
}

test('RecordTree: replicas with the same delete but different version vectors have equal trees', () => {
  const actors = new ActorRegistry()
  for (const low of [1, 2]) actors.indexOf(low, 0)
  const short = recordOf([{ actor: 0, counter: 3 }])
  // No replica received the earlier dots of the second actor, so this entry never becomes stable.
  const long = recordOf([
    { actor: 0, counter: 3 },
    { actor: 1, counter: 8 },
  ])
  const trees = [short, long].map(({ u8, i32 }) => {
    const tree = new RecordTree(stable, () => 0)
    tree.add(new LeafEntry().setRecord(u8, i32, 0, actors))
    return tree.hashes
  })
  assert.ok(trees[0]!.equals(trees[1]!))
  assert.equal(isPurgeable(short.u8, short.i32, 0, stable), true)
  // Another replica may still have the replaced version.
  assert.equal(isPurgeable(long.u8, long.i32, 0, stable), false)
})

const ownDot = [{ actor: 0, counter: 3 }]
const stamp = { timeUs: 60_000_000, id: 1 }
const blind = { stamp, isBlind: true }

test('isPurgeable(): a record waits until the horizon has passed its last blind stamp and its dedup ids', () => {
  const records = {
    'blind delete': recordOf(ownDot, { lastBlindStamp: stamp }, blind),
    'blind value that has expired': recordOf(
      ownDot,
      { lastBlindStamp: stamp },
      { ...blind, tombstone: false, expiresAtMs: 5 },
    ),
    'delete of a blind value': recordOf(ownDot, { lastBlindStamp: stamp }),
    'dedup ids': recordOf(ownDot, { dedupIds: [{ expiresAtUs: 1, id: 0 }, dedupIdOf(stamp)] }),
    'dedup id without versions': recordOf(ownDot, { versions: [], dedupIds: [dedupIdOf(stamp)] }),
  }
  for (const [name, { u8, i32 }] of Object.entries(records)) {
    assert.equal(isPurgeable(u8, i32, 0, { ...stable, horizonMs: 60_000 }), false, name)
    assert.equal(isPurgeable(u8, i32, 0, { ...stable, horizonMs: 60_001 }), true, name)
    assert.ok(isLeftOut(u8, i32, 0, { ...stable, horizonMs: 60_000 }), `Hash trees do not wait: ${name}`)
  }
})

test('isPurgeableAlone(): a tombstone waits only for its dedup ids', () => {
  const isGone = ({ u8, i32 }: ReturnType<typeof recordOf>, nowMs: number) => isPurgeableAlone(u8, i32, 0, nowMs)
  assert.equal(isGone(recordOf(ownDot, { lastBlindStamp: stamp }), 0), true)
  assert.equal(isGone(recordOf(ownDot, { dedupIds: [dedupIdOf(stamp)] }), 60_000), false)
  assert.equal(isGone(recordOf(ownDot, { dedupIds: [dedupIdOf(stamp)] }), 60_001), true)
  assert.equal(isGone(recordOf(ownDot, { dedupIds: [dedupIdOf(stamp)] }, { tombstone: false }), 60_001), false)
})

test('A deleted or expired strong key stays in trees and tables until its metadata is not needed', () => {
  const metadata = encodeKeyMetadata({ ...emptyKeyMetadata, forgottenMs: 90_000 })
  const deleted = recordOf(ownDot, { lastBlindStamp: stamp, metadata }, blind)
  const expired = recordOf(ownDot, { lastBlindStamp: stamp, metadata }, { ...blind, tombstone: false, expiresAtMs: 5 })
  for (const { u8, i32 } of [deleted, expired]) {
    for (const isGone of [isLeftOut, isPurgeable]) {
      assert.deepEqual(
        [90_000, 90_001].map((horizonMs) => isGone(u8, i32, 0, { ...stable, horizonMs })),
        [false, true],
      )
    }
  }
  assert.deepEqual(
    [0, 89_999, 90_000].map((nowMs) => isPurgeableAlone(deleted.u8, deleted.i32, 0, nowMs)),
    [false, false, true],
  )
})

test('purgeTimeMs() is the latest time that any part of a record waits for', () => {
  const timeMs = fc.integer({ min: 1, max: 2 ** 42 })
  const stamp = timeMs.map((ms) => ({ timeUs: 1000 * ms, id: ms }))
  const content = fc.record({
    tombstone: fc.boolean(),
    expiresAtMs: fc.option(timeMs, { nil: 0 }),
    stamp: fc.option(stamp, { nil: undefined }),
    contentType: fc.constantFrom('text/plain', 'x/odd'),
    value: fc.uint8Array(),
  })
  const parts = fc.record({
    contents: fc.array(content, { minLength: 1, maxLength: 3 }),
    lastBlindStamp: fc.option(stamp, { nil: undefined, freq: 2 }),
    isFirstBlind: fc.boolean(),
    dedupIds: fc.array(stamp.map(dedupIdOf), { maxLength: 2 }),
    forgottenMs: fc.option(timeMs, { nil: 0, freq: 2 }),
  })
  fc.assert(
    fc.property(parts, ({ contents, lastBlindStamp, isFirstBlind, dedupIds, forgottenMs }) => {
      const versions = contents.map((each, actor): Version => {
        const isBlind = actor === 0 && isFirstBlind && lastBlindStamp !== undefined
        const expiresAtMs = each.tombstone ? 0 : each.expiresAtMs
        return { ...each, actor, counter: 1, isBlind, expiresAtMs, stamp: isBlind ? lastBlindStamp : each.stamp }
      })
      const metadata = forgottenMs === 0 ? {} : { metadata: encodeKeyMetadata({ ...emptyKeyMetadata, forgottenMs }) }
      const { u8, i32 } = recordOf(versions, { versions, lastBlindStamp, dedupIds, ...metadata })
      const ends = versions.map(({ tombstone, expiresAtMs }) => (tombstone ? 0 : expiresAtMs || Infinity))
      const stamps = [lastBlindStamp?.timeUs ?? 0, ...dedupIds.map(({ expiresAtUs }) => expiresAtUs)].map(
        (us) => us / 1000,
      )
      assert.equal(purgeTimeMs(u8, i32, 0), Math.max(forgottenMs, ...ends, ...stamps))
    }),
  )
})

test('isPurgeable() keeps a response until the horizon refuses repeats, and all clocks have passed its time', () => {
  const timeMs = 5_000_000
  for (const isKeyed of [false, true]) {
    const metadata = encodeKeyMetadata({
      ...emptyKeyMetadata,
      replyCache: [{ id: 1, isKeyed, openFrom: 0, timeMs, responses: [] }],
    })
    const { u8, i32 } = recordOf([{ actor: 0, counter: 3 }], { metadata })
    const lastMs = isKeyed ? timeMs + BucketLimits.idempotencyMs - Limits.expiryGraceMs : timeMs
    assert.ok(!isPurgeable(u8, i32, 0, { ...stable, horizonMs: lastMs }))
    assert.ok(isPurgeable(u8, i32, 0, { ...stable, horizonMs: lastMs + 1 }))
  }
})
