import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  mergePages,
  type PageRange,
  type ReplicaPage,
  reachOf,
  readPages,
} from '../../../src/cluster/replica/replica-pages.ts'
import { compareKeys } from '../../../src/engine/shard/key-range.ts'
import { partitionOfKey } from '../../../src/model/slots.ts'
import { toBytes } from '../../support/bytes.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'
import { entriesOf } from './page-entries.ts'

const none = new Uint8Array(0)
/** Most keys of these tests are in one partition. */
const partition = partitionOfKey(toBytes('{t}'))
const range: PageRange = { partitions: [partition], prefix: none, after: undefined }

function keyOf(number: number): string {
  return `{t}${String(number).padStart(3, '0')}`
}

function entryBytes(key: string, set: Uint8Array): Uint8Array {
  const bytes = new Uint8Array(6 + key.length + set.length)
  const view = new DataView(bytes.buffer)
  view.setUint16(0, key.length, true)
  view.setUint32(2, set.length, true)
  bytes.set(toBytes(key), 6)
  bytes.set(set, 6 + key.length)
  return bytes
}

/** Returns a page of at most `limit` keys, from a replica that has these keys. */
function pageOf(held: readonly number[], limit: number): ReplicaPage {
  const entries = Buffer.concat(held.slice(0, limit).map((number) => entryBytes(keyOf(number), Uint8Array.of(number))))
  return { entries, end: held.length > limit ? toBytes(keyOf(held[limit - 1]!)) : undefined, isDurable: true }
}

const heldKeys = fc
  .uniqueArray(fc.integer({ min: 0, max: 60 }), { maxLength: 40 })
  .map((keys) => keys.sort((a, b) => a - b))

test('reachOf() is the first end of any page, in the order of the list', () => {
  const cases: [ends: (string | undefined)[], ascending: string | undefined, descending: string | undefined][] = [
    [[undefined, undefined], undefined, undefined],
    [[undefined, 'k'], 'k', 'k'],
    [['p', undefined, 'k'], 'k', 'p'],
  ]
  const bytesOf = (key: string | undefined) => (key === undefined ? undefined : toBytes(key))
  for (const [ends, ...expected] of cases) {
    const pages = ends.map((end) => ({ end: bytesOf(end) }))
    const reaches = [reachOf(pages, compareKeys), reachOf(pages, (a, b) => compareKeys(b, a))]
    assert.deepEqual(reaches, expected.map(bytesOf), ends.join())
  }
})

test('mergePages() returns each key once, in order, with the versions of every replica that has it', () => {
  fc.assert(
    fc.property(
      fc.array(fc.tuple(heldKeys, fc.integer({ min: 1, max: 9 })), { minLength: 1, maxLength: 4 }),
      (replicas) => {
        const seen: [string, number][] = []
        let after = -1
        for (let isThrough = false; !isThrough; ) {
          const pages = replicas.map(([held, limit]) =>
            pageOf(
              held.filter((number) => number > after),
              limit,
            ),
          )
          const { keys, reach } = mergePages(pages)
          for (const { key, sets } of keys) seen.push([Buffer.from(key).toString(), sets.length])
          isThrough = reach === undefined
          if (reach === undefined) continue
          const next = Number(Buffer.from(reach).toString().slice(3))
          assert.ok(next > after, 'Every page makes progress')
          after = next
        }
        const all = [...new Set(replicas.flatMap(([held]) => held))].sort((a, b) => a - b)
        assert.deepEqual(
          seen,
          all.map((number) => [keyOf(number), replicas.filter(([held]) => held.includes(number)).length]),
        )
      },
    ),
    { numRuns: 500 * scale },
  )
})

test('readPages() decodes the fixed encoding of pages between replicas', () => {
  const entries = Uint8Array.from(
    Buffer.from('0400 02000000 7b747d61 aabb 0400 00000000 7b747d62'.replaceAll(' ', ''), 'hex'),
  )
  const pages = readPages(range, { entries, covered: 1, end: toBytes('{t}c'), isDurable: false })
  const reported = [
    { key: toBytes('{t}a'), set: Uint8Array.of(0xaa, 0xbb) },
    { key: toBytes('{t}b'), set: none },
  ]
  assert.deepEqual(pages, [
    { entries, end: toBytes('{t}c'), isDurable: false, isValueless: undefined, hasSkipped: false },
  ])
  assert.deepEqual(entriesOf(pages![0]!), reported)
})

test('readPages() returns one page per covered partition, and only the last can have an end', () => {
  const tags = ['{a}', '{b}', '{c}', '{d}'].sort((a, b) => partitionOfKey(toBytes(a)) - partitionOfKey(toBytes(b)))
  const [first, second, third, fourth] = tags.map((tag) => `${tag}key`)
  const requested = { ...range, partitions: tags.map((tag) => partitionOfKey(toBytes(tag))) }
  const entries = Buffer.concat([first!, third!].map((key) => entryBytes(key, Uint8Array.of(1))))
  const held = { entries, covered: 3, end: toBytes(`${third}s`), isDurable: true }
  const pages = readPages(requested, held)
  const shown = pages?.map((page) => [
    entriesOf(page).map(({ key }) => Buffer.from(key).toString()),
    page.end && Buffer.from(page.end).toString(),
  ])
  assert.deepEqual(shown, [
    [[first], undefined],
    [[], undefined],
    [[third], `${third}s`],
  ])
  assert.equal(
    readPages(requested, { ...held, covered: 2, end: undefined }),
    undefined,
    'A key beyond the covered partitions is refused',
  )
  assert.equal(
    readPages(requested, { ...held, covered: 0, entries: none, end: undefined }),
    undefined,
    'Nothing covered',
  )
  assert.equal(
    readPages(requested, { ...held, covered: 5, end: undefined }),
    undefined,
    'More partitions than requested are refused',
  )
  const swapped = Buffer.concat([fourth!, second!].map((key) => entryBytes(key, none)))
  assert.equal(
    readPages(requested, { ...held, covered: 4, entries: swapped, end: undefined }),
    undefined,
    'Out of order',
  )
})

test('readPages() refuses pages that do not match the request', () => {
  const two = Buffer.concat([entryBytes('{t}a', Uint8Array.of(1)), entryBytes('{t}b', Uint8Array.of(2))])
  const isTaken = (requested: Partial<PageRange>, entries: Uint8Array, end?: string): boolean =>
    readPages(
      { ...range, ...requested },
      { entries, covered: 1, end: end === undefined ? undefined : toBytes(end), isDurable: true },
    ) !== undefined
  assert.ok(isTaken({}, two))
  assert.ok(isTaken({ prefix: toBytes('{t}'), after: toBytes('{t}A') }, two, '{t}b'))
  assert.ok(isTaken({}, none), 'An empty page is valid')
  assert.ok(!isTaken({ partitions: [partition ^ 1] }, two), 'Keys of another partition')
  assert.ok(!isTaken({ prefix: toBytes('{t}b') }, two), 'Keys without the prefix')
  assert.ok(!isTaken({ after: toBytes('{t}a') }, two), 'A key at or before the cursor is refused')
  assert.ok(!isTaken({}, Buffer.concat([two, two])), 'Keys out of order')
  assert.ok(!isTaken({}, two, '{t}a'), 'An end before the last key is refused')
  assert.ok(!isTaken({ after: toBytes('{t}x') }, none, '{t}x'), 'An end that makes no progress is refused')
  for (let end = 1; end < two.length; end++) {
    if (end !== two.length / 2) assert.ok(!isTaken({}, two.subarray(0, end)), `Cut off at ${end}`)
  }
})

test('readPages() never throws on damaged bytes', () => {
  fc.assert(
    fc.property(
      heldKeys,
      fc.array(fc.tuple(fc.nat(), fc.nat(255)), { maxLength: 4 }),
      fc.uint8Array(),
      (held, flips, tail) => {
        const bytes = Buffer.concat([...held.map((number) => entryBytes(keyOf(number), Uint8Array.of(number))), tail])
        for (const [position, flip] of flips) if (bytes.length > 0) bytes[position % bytes.length]! ^= flip
        const pages = readPages(range, { entries: bytes, covered: 1, end: undefined, isDurable: true })
        const reported = pages?.flatMap(entriesOf).map(({ key }) => Buffer.from(key).toString('latin1')) ?? []
        assert.deepEqual(
          reported,
          [...new Set(reported)].sort((a, b) => (a < b ? -1 : 1)),
        )
      },
    ),
    { numRuns: 2000 * scale },
  )
})

test('mergePages() copies a key that has a set, so that the key does not keep the response in memory', () => {
  const entries = entryBytes(keyOf(1), new Uint8Array(1000))
  const { key } = entriesOf({ entries, end: undefined, isDurable: true })[0]!
  assert.equal(key.buffer.byteLength, keyOf(1).length)
})

test('A key without a set keeps only the keys of its own partition in memory', () => {
  const [first, second] = ['{a}', '{b}'].sort((a, b) => partitionOfKey(toBytes(a)) - partitionOfKey(toBytes(b)))
  const partitions = [first!, second!].map((tag) => partitionOfKey(toBytes(tag)))
  const wanted = entryBytes(first!, none)
  const entries = Buffer.concat([wanted, entryBytes(second!.padEnd(500, 'x'), none)])
  const pages = readPages({ ...range, partitions }, { entries, covered: 2, end: undefined, isDurable: true })
  assert.equal(entriesOf(pages![0]!)[0]!.key.buffer.byteLength, wanted.length)
})
