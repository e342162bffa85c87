import assert from 'node:assert/strict'
import { test } from 'node:test'
import { DotSet, dotsAheadMax, isNormalForm } from '../../../src/model/versions/dot-set.ts'
import { type ActorTable, counterMax } from '../../../src/model/versions/version-set.ts'
import { expectCoverage } from '../../runner/quotas.ts'
import { fromHex, toHex } from '../../support/bytes.ts'
import { fc } from '../../support/property.ts'
import { scale } from '../../tier.ts'

/** Ids descend as indices ascend, so that the encoded order differs from the order in memory. */
const actors: ActorTable = { highOf: (index) => 0xa000_0000 - index, lowOf: (index) => index * 7 }
const indexOf = (_low: number, high: number): number => 0xa000_0000 - high

function dotSetOf(...dots: [actor: number, counter: number][]): DotSet {
  const dotSet = new DotSet()
  for (const [actor, counter] of dots) dotSet.add(actor, counter)
  return dotSet
}

function decoded(bytes: Uint8Array): DotSet {
  const dotSet = DotSet.decode(bytes, 0, bytes.length, indexOf)
  assert.ok(typeof dotSet !== 'string', `not a dot set: ${String(dotSet)}`)
  return dotSet
}

/** Reference model: a plain set of dots. */
const dotsMost = 140
function assertHolds(dotSet: DotSet, held: ReadonlySet<number>, actor: number): void {
  let base = 0
  while (held.has(base + 1)) base++
  assert.equal(dotSet.base(actor), base)
  assert.equal(dotSet.top(actor), Math.max(0, ...held))
  for (let counter = 1; counter <= dotsMost + 40; counter++) {
    assert.equal(dotSet.covers(actor, counter), held.has(counter), `${actor}.${counter}`)
  }
}

const arbitraryDots = fc.array(fc.tuple(fc.nat(2), fc.integer({ min: 1, max: dotsMost })), { maxLength: 200 })
const heldBy = (dots: [number, number][], actor: number): Set<number> =>
  new Set(dots.filter((dot) => dot[0] === actor).map((dot) => dot[1]))

test('DotSet.add() accepts dots in any order, and the base is the longest run from 1', () => {
  fc.assert(
    fc.property(arbitraryDots, (dots) => {
      const dotSet = dotSetOf(...dots)
      for (let actor = 0; actor <= 2; actor++) assertHolds(dotSet, heldBy(dots, actor), actor)
      assert.equal(dotSet.isEmpty, dots.length === 0)
      assert.deepEqual(
        dotSet.bases(),
        [0, 1, 2].flatMap((actor) => (dotSet.base(actor) > 0 ? [{ actor, counter: dotSet.base(actor) }] : [])),
      )
    }),
    { numRuns: 200 * scale },
  )
})

test('DotSet stays exact while its base moves far beyond the bitmap size (slow)', () => {
  const steps = fc.array(fc.tuple(fc.integer({ min: -4, max: 70 }), fc.nat(9)), { maxLength: 300, size: 'max' })
  fc.assert(
    fc.property(steps, (offsets) => {
      const dotSet = new DotSet()
      const held = new Set<number>()
      for (const [offset, kind] of offsets) {
        const counter = Math.max(1, dotSet.base(0) + offset)
        if (kind === 0) {
          dotSet.raiseBase(0, counter)
          for (let below = 1; below <= counter; below++) held.add(below)
        } else {
          const added = kind < 5 ? dotSet.base(0) + 1 : counter
          dotSet.add(0, added)
          held.add(added)
        }
        const base = dotSet.base(0)
        for (let near = Math.max(1, base - 5); near < base + 300; near++) {
          assert.equal(dotSet.covers(0, near), held.has(near), `${near} above base ${base}`)
        }
        assert.equal(dotSet.top(0), Math.max(...held))
      }
    }),
    { numRuns: 60 * scale },
  )
})

test('DotSet.raiseBase() adds all dots up to a counter and keeps those above', () => {
  fc.assert(
    fc.property(arbitraryDots, fc.integer({ min: 1, max: dotsMost }), (dots, counter) => {
      const dotSet = dotSetOf(...dots)
      dotSet.raiseBase(1, counter)
      const held = heldBy(dots, 1)
      for (let below = 1; below <= counter; below++) held.add(below)
      assertHolds(dotSet, held, 1)
      assertHolds(dotSet, heldBy(dots, 0), 0)
    }),
    { numRuns: 200 * scale },
  )
})

test('DotSet.join() is the union of two sets of dots', () => {
  fc.assert(
    fc.property(arbitraryDots, arbitraryDots, (ours, theirs) => {
      const b = dotSetOf(...theirs)
      const joined = dotSetOf(...ours)
      joined.join(b)
      for (let actor = 0; actor <= 2; actor++) {
        const inA = heldBy(ours, actor)
        const inB = heldBy(theirs, actor)
        assertHolds(joined, inA.union(inB), actor)
        assertHolds(b, inB, actor)
      }
    }),
    { numRuns: 200 * scale },
  )
})

test('DotSet.add() rejects a dot too far above the base until the base catches up', () => {
  const dotSet = new DotSet()
  assert.equal(dotSet.add(0, dotsAheadMax + 1), false)
  assert.equal(dotSet.covers(0, dotsAheadMax + 1), false)
  assert.equal(dotSet.isEmpty, true, 'a refused dot is not recorded')
  assert.equal(dotSet.add(0, dotsAheadMax), true)
  assert.equal(dotSet.covers(0, dotsAheadMax), true)
  assert.equal(dotSet.add(0, 1), true)
  assert.equal(dotSet.add(0, dotsAheadMax + 1), true)
  assert.equal(dotSet.add(0, dotsAheadMax + 2), false)
  for (let counter = 2; counter < dotsAheadMax; counter++) dotSet.add(0, counter)
  assert.equal(dotSet.base(0), dotsAheadMax + 1)
})

test('DotSet supports counters from 1 to 2^48 - 1 and throws on others', () => {
  const dotSet = new DotSet()
  dotSet.raiseBase(1, counterMax - 3)
  dotSet.add(1, counterMax)
  dotSet.add(1, counterMax - 1)
  assert.equal(dotSet.base(1), counterMax - 3)
  assert.equal(dotSet.covers(1, counterMax - 2), false)
  const copy = decoded(dotSet.encode(actors))
  copy.add(1, counterMax - 2)
  assert.equal(copy.base(1), counterMax)
  for (const counter of [0, 0.5, counterMax + 1]) {
    assert.throws(() => dotSet.add(1, counter), /2\^48 - 1/)
    assert.throws(() => dotSet.raiseBase(1, counter), /2\^48 - 1/)
  }
  assert.throws(() => dotSet.add(0x1_0000, 1), /u16/)
})

test('DotSet.encode() writes a stable format', () => {
  const dotSet = dotSetOf([0, 1], [0, 2], [0, 4], [0, 40], [2, 3])
  dotSet.raiseBase(1, 2 ** 33 + 1)
  const expected = [
    '01 00 0300',
    // actor 2: base 0, dot 3
    '0e000000 feffff9f 00000000 0000 0100 04000000',
    // actor 1: base 2^33 + 1
    '07000000 ffffff9f 01000000 0200 0000',
    // actor 0: base 2, dots 4 and 40 at bits 1 and 37
    '00000000 000000a0 02000000 0000 0200 02000000 20000000',
  ]
  assert.equal(toHex(dotSet.encode(actors)), expected.join('').replaceAll(' ', ''))
  assert.equal(toHex(new DotSet().encode(actors)), '01000000')
})

test('DotSet.decode() restores an encoded dot set, and equal dot sets have equal bytes', () => {
  fc.assert(
    fc.property(arbitraryDots, (dots) => {
      const dotSet = dotSetOf(...dots)
      const bytes = dotSet.encode(actors)
      const copy = decoded(bytes)
      for (let actor = 0; actor <= 2; actor++) assertHolds(copy, heldBy(dots, actor), actor)
      assert.deepEqual(dotSetOf(...dots.toReversed()).encode(actors), bytes)
      assert.deepEqual(copy.encode(actors), bytes)
    }),
    { numRuns: 200 * scale },
  )
})

test('DotSet.decode() reads only the given byte range', () => {
  const bytes = dotSetOf([0, 1], [1, 3]).encode(actors)
  const padded = new Uint8Array(bytes.length + 9).fill(0xff)
  padded.set(bytes, 4)
  const dotSet = DotSet.decode(padded, 4, 4 + bytes.length, indexOf)
  assert.ok(typeof dotSet !== 'string')
  assert.deepEqual(dotSet.encode(actors), bytes)
})

const header = '01000100'
const actor0 = '00000000000000a0'
const actor1 = '07000000ffffff9f'
const base1 = '010000000000'

test('DotSet.decode() returns the reason why bytes are invalid', () => {
  const faults: [string, string][] = [
    ['', 'length'],
    ['010000', 'length'],
    ['02000000', 'version'],
    ['00000000', 'version'],
    ['01010000', 'form'],
    ['0100000000', 'length'],
    [`${header}${actor0}${base1}0000ff`, 'length'],
    [`01000200${actor0}${base1}0000`, 'length'],
    [`${header}${actor0}${base1}0100`, 'length'],
    [`01000200${actor0}${base1}0000${actor0}${base1}0000`, 'order'],
    [`01000200${actor0}${base1}0000${actor1}${base1}0000`, 'order'],
    // No dots; a last word of 0; the dot above the base; a dot above 2^48 - 1; too many words.
    [`${header}${actor0}0000000000000000`, 'form'],
    [`${header}${actor0}${base1}010000000000`, 'form'],
    [`${header}${actor0}${base1}010001000000`, 'form'],
    [`${header}${actor0}feffffffffff010002000000`, 'form'],
    [`${header}${actor0}${base1}0108${'00000000'.repeat(2048)}01000000`, 'form'],
  ]
  for (const [hex, fault] of faults) {
    const bytes = fromHex(hex)
    assert.equal(
      DotSet.decode(bytes, 0, bytes.length, () => assert.fail('an actor was noted')),
      fault,
      hex.slice(0, 80),
    )
  }
  const unknown = fromHex(`${header}${actor0}${base1}0000`)
  assert.equal(
    DotSet.decode(unknown, 0, unknown.length, () => -1),
    'actor',
  )
  decoded(unknown)
  decoded(fromHex(`${header}${actor0}fdffffffffff010002000000`))
  decoded(fromHex(`${header}${actor0}${base1}0008${'00000000'.repeat(2047)}01000000`))
})

test('DotSet.decode() refuses every truncation, and never throws on damaged or random bytes', (t) => {
  const bytes = dotSetOf([0, 1], [0, 40], [1, 2], [2, 1], [2, 2]).encode(actors)
  for (let length = 0; length < bytes.length; length++) {
    assert.equal(DotSet.decode(bytes, 0, length, indexOf), 'length')
  }
  // A damaged id may get any index, as long as no two ids share one.
  const anyIndex = (): ((low: number, high: number) => number) => {
    let next = 0
    return () => next++
  }
  for (let bit = 0; bit < bytes.length * 8; bit++) {
    const damaged = bytes.slice()
    damaged[bit >>> 3]! ^= 1 << (bit & 7)
    const dotSet = DotSet.decode(damaged, 0, damaged.length, anyIndex())
    // There is no checksum, so a flipped bit may yield another valid dot set.
    if (typeof dotSet !== 'string') for (const { counter } of dotSet.bases()) assert.ok(counter <= counterMax)
  }
  let dotSets = 0
  fc.assert(
    fc.property(fc.uint8Array({ maxLength: 80 }), fc.nat(3), (random, count) => {
      random.set([1, 0, count, 0].slice(0, random.length))
      const dotSet = DotSet.decode(random, 0, random.length, anyIndex())
      if (typeof dotSet !== 'string') dotSets++
    }),
    { numRuns: 2000 * scale },
  )
  // The fuzz must reach the end of the decoder.
  expectCoverage(t, { dotSets }, ['dotSets'])
})

test('isNormalForm() accepts only the one encoding of the dots of an actor', () => {
  for (const [name, base, words, expected] of [
    ['only a base', 7, [], true],
    ['no dot', 0, [], false],
    ['a gap', 0, [0b10], true],
    ['a dot directly above the base', 7, [0b11], false],
    ['an empty last word', 7, [0b10, 0], false],
    ['the greatest counter', counterMax - 2, [0b10], true],
    ['a greater counter', counterMax - 1, [0b10], false],
  ] as const)
    assert.equal(isNormalForm(base, Uint32Array.from(words)), expected, name)
})
