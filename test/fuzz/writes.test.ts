/**
 * Fuzzes the mutations and version sets that peers send. Bytes that a decoder accepts must not
 * break the code behind it, so they are also applied, merged and stored.
 */

import assert from 'node:assert/strict'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import { RequestFlag } from '../../src/engine/frames/request-frame.ts'
import { decodeSet, encodeSet } from '../../src/engine/storage/portable-record.ts'
import { partitionOfKey } from '../../src/model/slots.ts'
import { ActorRegistry } from '../../src/model/versions/actor-registry.ts'
import { apply, needsStrongBucket } from '../../src/model/versions/mutation.ts'
import { decodeMutation, encodeMutation } from '../../src/model/versions/mutation-codec.ts'
import { emptyKeyMetadata, encodeKeyMetadata } from '../../src/model/versions/strong/key-metadata.ts'
import { counterOf, emptyVersionSet, join, type VersionSet } from '../../src/model/versions/version-set.ts'
import { dedupIdOf, mutationOf, plainActors, setOf, versionOf } from '../model/versions/sets.ts'
import { SimClock } from '../sim/sim-clock.ts'
import { SimDisk } from '../sim/sim-disk.ts'
import { entryOf, mergeEntry } from '../support/engine/request-frames.ts'
import { ShardFixture } from '../support/engine/shard-fixture.ts'
import { fuzz } from './fuzzing.ts'

const nowUs = 1000 * new SimClock().epochMs()
const stamp = { timeUs: nowUs + 1, id: 7 }
const lastBlindStamp = { timeUs: nowUs, id: 7 }
const context = { vector: [1, 2].map((low) => ({ low, high: 0, counter: 3 })), lastBlindStamp, dot: undefined }

const mutations = [
  mutationOf({ contentType: 'a/b', expiresAtMs: 2 ** 42 }),
  mutationOf({ stamp, isBlind: true, contentType: 'text/plain' }),
  mutationOf({ kind: 'delete', operand: new Uint8Array(0), stamp, isBlind: true, context }),
  mutationOf({ stamp, needsDedupId: true, context: { ...context, dot: { low: 3, high: 0, counter: 1 } } }),
  mutationOf({ stamp, condition: { ifMatch: [{ term: 1, sequence: 7 }], ifNoneMatch: false } }),
  mutationOf({ stamp, condition: { ifMatch: undefined, ifNoneMatch: true } }),
].map((mutation) => encodeMutation(mutation).slice())

const vector = [1, 2].map((actor) => ({ actor, counter: 4 }))
const sets: readonly VersionSet[] = [
  emptyVersionSet,
  { ...setOf([versionOf(1, 3, { stamp: lastBlindStamp, isBlind: true })], vector.slice(0, 1)), lastBlindStamp },
  {
    ...setOf(
      [versionOf(2, 4, { stamp, isBlind: true }), versionOf(3, 1, { stamp })],
      [...vector, { actor: 3, counter: 1 }],
    ),
    lastBlindStamp: stamp,
  },
  {
    ...setOf([versionOf(1, 4, { stamp }), versionOf(2, 2, { stamp })], vector),
    lastBlindStamp,
    dedupIds: [dedupIdOf(stamp)],
  },
  {
    ...setOf([versionOf(2, 5, { stamp, isBlind: true })], [{ actor: 2, counter: 5 }]),
    lastBlindStamp: stamp,
    metadata: encodeKeyMetadata(emptyKeyMetadata),
  },
]
const encodedSets = sets.map((set) => encodeSet(set, plainActors).slice())

function decoded(bytes: Uint8Array, actors: ActorRegistry): VersionSet {
  const set = decodeSet(bytes, 0, bytes.length, actors.indexOf)
  assert.ok(typeof set !== 'string', `The resulting set is refused: ${set}`)
  return set
}

/** Asserts that a set keeps its invariants, so that peers can read it. */
function assertValid(set: VersionSet, actors: ActorRegistry): void {
  assert.deepEqual(decoded(encodeSet(set, actors), actors).lastBlindStamp, set.lastBlindStamp)
}

fuzz('a mutation has one form in bytes, and applying it leaves a valid set', () => ({
  inputs: mutations,
  check: (input, random) => {
    const mutation = decodeMutation(input)
    if (mutation === undefined) return false
    assert.equal(Buffer.compare(encodeMutation(mutation), input), 0)
    // A shard gives these only to a step.
    if (needsStrongBucket(mutation)) return true
    const actors = new ActorRegistry()
    const set = decoded(encodedSets[random.below(sets.length)]!, actors)
    const actor = actors.indexOf(0x1234_5678, 0x9abc_def0)
    const next = apply(set, mutation, { actor, counter: counterOf(set.vector, actor) + 1 }, actors)
    if (typeof next !== 'string') assertValid(next, actors)
    return true
  },
}))

fuzz('merging any version set that is accepted leaves a valid set', () => ({
  inputs: encodedSets,
  check: (input, random) => {
    const actors = new ActorRegistry()
    const incoming = decodeSet(input, 0, input.length, actors.indexOf)
    if (typeof incoming === 'string') return false
    const local = decoded(encodedSets[random.below(sets.length)]!, actors)
    assertValid(join(local, incoming), actors)
    assertValid(join(incoming, local), actors)
    return true
  },
}))

fuzz('a shard applies or refuses any mutation and any version set of a peer', () => {
  const keys = Array.from({ length: 16 }, (_, index) => Buffer.from(`{tag}${index}`))
  const open = (): ShardFixture => {
    const opened = new ShardFixture({ disk: new SimDisk(), clock: new SimClock() }).open()
    opened.replica.track([partitionOfKey(keys[0]!)], true, 1000, (error) => assert.equal(error, undefined))
    opened.settle()
    return opened
  }
  let fixture = open()
  let executions = 0
  return {
    inputs: [...mutations, ...encodedSets],
    check: (input, random) => {
      // Extreme stamps and counters stay in a key, and then most writes would lose.
      if (++executions % 500 === 0) fixture = open()
      const key = keys[random.below(keys.length)]!
      const written = fixture.run(
        entryOf(FrameKind.write, key, input, { flags: RequestFlag.replicated, bytesMax: 2000 }),
      )
      const merged = fixture.run(mergeEntry(key, input, { flags: RequestFlag.checked }))
      for (const { error } of [written, merged]) assert.notEqual(error?.code, 'INTERNAL')
      for (const set of [written.response?.body, merged.response?.body]) {
        if (set !== undefined && set.length > 0) decoded(set, new ActorRegistry())
      }
      assert.deepEqual(fixture.failures, [])
      return written.error === undefined || merged.error === undefined
    },
  }
})
