import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SunwiseError } from '../../../src/base/errors.ts'
import type { LocalShards, StoredSet } from '../../../src/replication/replica/local-shards.ts'
import { allSeen, aloneBit, readWithSeen } from '../../../src/replication/replica/seen-dots.ts'
import { ActorRegistry } from '../../../src/versions/actor-registry.ts'
import { DotSet } from '../../../src/versions/dot-set.ts'
import { encodeSet } from '../../../src/versions/set-codec.ts'
import { add, emptyVersionSet, replace, type VersionSet } from '../../../src/versions/version-set.ts'

const actors = new ActorRegistry()
const [a, b] = [actors.indexOf(1, 1), actors.indexOf(2, 1)]
const version = {
  tombstone: false,
  expiresAtMs: 0,
  stamp: undefined,
  isBlind: false,
  contentType: '',
  value: new Uint8Array(0),
}
const old = add(emptyVersionSet, { ...version, actor: a, counter: 3 })
const latest = add(replace(old, old), { ...version, actor: b, counter: 7 })
const dots = [
  { low: 1, high: 1, counter: 3 },
  { low: 2, high: 1, counter: 7 },
]

/**
 * Reads from a replica that returns these sets in turn, and this dot set. If `dotSet` is undefined,
 * requests for it fail.
 */
function read(sets: readonly VersionSet[], dotSet: Uint8Array | undefined) {
  const left = [...sets]
  let requested = 0
  const replica = {
    read: (_bucketId, _key, _timeoutMs, done) =>
      done(undefined, { set: encodeSet(left.shift()!, actors), isDurable: true }),
    compare: (_verb, _partition, _payload, _timeoutMs, done) => {
      requested++
      done(dotSet === undefined ? new SunwiseError('OVERLOADED', 'Not now') : undefined, dotSet)
    },
  } as Pick<LocalShards, 'read' | 'compare'>
  let reported: { readonly held: StoredSet | undefined; readonly seen: number } | undefined
  const where = { partition: 1, bucketId: 1, key: Uint8Array.of(1) }
  readWithSeen(replica, actors, where, dots, 1000, (_, held, seen) => {
    reported = { held, seen }
  })
  return { ...reported!, requested, left: left.length }
}

/** Encodes the dot set of a replica that has received these writes. */
function dotSetWith(...writes: readonly (readonly [actor: number, counter: number])[]): Uint8Array {
  const dotSet = new DotSet()
  for (const [actor, counter] of writes) dotSet.add(actor, counter)
  return dotSet.encode(actors)
}

test('readWithSeen() does not request the dot set if the vector covers all writes', () => {
  const { seen, requested } = read([latest], undefined)
  assert.deepEqual([seen, requested], [allSeen(dots), 0])
})

test('readWithSeen() counts writes in the dot set as seen, and reads the versions after the dot set', () => {
  const { seen, held, left } = read([emptyVersionSet, latest], dotSetWith([a, 3], [b, 7]))
  assert.equal(seen, allSeen(dots))
  assert.deepEqual(held!.set, encodeSet(latest, actors), 'A write between the two reads is returned')
  assert.equal(left, 0)
})

test('readWithSeen() reports only proven writes if the dot set is incomplete or missing', () => {
  assert.equal(read([old], dotSetWith([a, 3])).seen, 1)
  assert.equal(read([old], undefined).seen, 1)
  assert.equal(read([emptyVersionSet, emptyVersionSet], dotSetWith([b, 7])).seen, 2)
  assert.equal(read([old], new Uint8Array(0)).seen, 1 | aloneBit)
})
