import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RecordHasher } from '../../src/storage/partitions/record-hasher.ts'
import { RecordTree } from '../../src/storage/partitions/record-tree.ts'
import { isPurgeable } from '../../src/storage/purgeable.ts'
import { encodeRecord, recordBytesOf } from '../../src/storage/record.ts'
import { ActorRegistry } from '../../src/versions/actor-registry.ts'
import type { Vector, VersionSet } from '../../src/versions/version-set.ts'

const key = new TextEncoder().encode('key')
const stable = { vector: [{ actor: 0, counter: 5 }], horizonMs: 0 }

/** Returns the record of a delete by the first actor that replaced the versions in `vector`. */
function recordOf(vector: Vector): { readonly u8: Uint8Array; readonly i32: Int32Array } {
  const version = { actor: 0, counter: 3, tombstone: true, expiresAtMs: 0, timestamp: 0, contentType: '' }
  const set: VersionSet = { vector, versions: [{ ...version, value: new Uint8Array(0) }] }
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
