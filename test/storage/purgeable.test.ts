import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecordHasher } from '../../src/storage/partitions/record-hasher.ts'
import { RecordTree } from '../../src/storage/partitions/record-tree.ts'
import { isLeftOut, isPurgeable, isPurgeableAlone } from '../../src/storage/purgeable.ts'
import { encodeRecord, recordBytesOf } from '../../src/storage/record.ts'
import { ActorRegistry } from '../../src/versions/actor-registry.ts'
import { emptyNote, encodeNote } from '../../src/versions/strong/note.ts'
import type { Vector, Version, VersionSet } from '../../src/versions/version-set.ts'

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
  const set: VersionSet = { vector, versions: [version], cutoff: undefined, keptIds: [], ...parts }
  const u8 = new Uint8Array((recordBytesOf(set, key.length) + 7) & ~7)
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
    const tree = new RecordTree(new RecordHasher(actors, () => false), stable)
    tree.add(u8, i32, 0)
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

test('isPurgeable(): a record waits until the horizon has passed its cutoff and its kept ids', () => {
  const records = {
    'blind delete': recordOf(ownDot, { cutoff: stamp }, blind),
    'blind value that has expired': recordOf(ownDot, { cutoff: stamp }, { ...blind, tombstone: false, expiresAtMs: 5 }),
    'delete of a blind value': recordOf(ownDot, { cutoff: stamp }),
    'kept ids': recordOf(ownDot, { keptIds: [{ timeUs: 1, id: 0 }, stamp] }),
    'kept id without versions': recordOf(ownDot, { versions: [], keptIds: [stamp] }),
  }
  for (const [name, { u8, i32 }] of Object.entries(records)) {
    assert.equal(isPurgeable(u8, i32, 0, { ...stable, horizonMs: 60_000 }), false, name)
    assert.equal(isPurgeable(u8, i32, 0, { ...stable, horizonMs: 60_001 }), true, name)
    assert.ok(isLeftOut(u8, i32, 0, { ...stable, horizonMs: 60_000 }), `Hash trees do not wait: ${name}`)
  }
})

test('isPurgeableAlone(): a tombstone waits only for its kept ids', () => {
  const isGone = ({ u8, i32 }: ReturnType<typeof recordOf>, nowMs: number) => isPurgeableAlone(u8, i32, 0, nowMs)
  assert.equal(isGone(recordOf(ownDot, { cutoff: stamp }), 0), true)
  assert.equal(isGone(recordOf(ownDot, { keptIds: [stamp] }), 60_000), false)
  assert.equal(isGone(recordOf(ownDot, { keptIds: [stamp] }), 60_001), true)
  assert.equal(isGone(recordOf(ownDot, { keptIds: [stamp] }, { tombstone: false }), 60_001), false)
})

test('A deleted or expired strong key stays in trees and tables until its note is not needed', () => {
  const note = encodeNote({ ...emptyNote, forgottenMs: 90_000 })
  const deleted = recordOf(ownDot, { cutoff: stamp, note }, blind)
  const expired = recordOf(ownDot, { cutoff: stamp, note }, { ...blind, tombstone: false, expiresAtMs: 5 })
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
