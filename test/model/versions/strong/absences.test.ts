import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Ballot } from '../../../../src/model/versions/ballot.ts'
import { Absences, absencesMax } from '../../../../src/model/versions/strong/absences.ts'

const purged = { term: 0, sequence: 0 }
let sequence = 0
const nextETag = (): Ballot => ({ term: 1, sequence: ++sequence })

test('Absences: a change ends an absence even if its tombstone is purged, and a purge alone does not', () => {
  const absences = new Absences()
  const deleted = nextETag()
  const etag = absences.watch(7, 1, deleted, nextETag)
  for (const rewritten of [deleted, purged]) absences.onWrite(7, rewritten)
  assert.deepEqual([absences.etagOf(7, 1, deleted), absences.etagOf(7, 1, purged)], [etag, etag])
  assert.equal(absences.etagOf(7, 1, nextETag()), undefined, 'A change that its step has not stored yet')
  absences.onWrite(7, nextETag())
  assert.equal(absences.etagOf(7, 1, purged), undefined)
  assert.notDeepEqual(absences.watch(7, 1, purged, nextETag), etag)
})

test('Absences: a later term knows none, because another leader may have changed the key', () => {
  const absences = new Absences()
  absences.watch(7, 1, purged, nextETag)
  assert.equal(absences.etagOf(7, 3, purged), undefined)
})

test('Absences: a full table forgets the least recently watched key', () => {
  const absences = new Absences()
  const watch = (keyHash: number): Ballot => absences.watch(keyHash, 1, purged, nextETag)
  const first = watch(0)
  for (let keyHash = 1; keyHash < absencesMax; keyHash++) watch(keyHash)
  watch(0)
  watch(absencesMax)
  assert.deepEqual([absences.etagOf(0, 1, purged), absences.etagOf(1, 1, purged)], [first, undefined])
})
