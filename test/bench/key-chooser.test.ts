import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  type KeyChooser,
  ScrambledChooser,
  ZipfianChooser,
  zipfianExponent,
} from '../../native-free-bench/load/key-chooser.ts'
import { SeededRandom } from '../../src/base/seeded-random.ts'

const draws = 200_000

function countsOf(chooser: KeyChooser, count: number): Uint32Array {
  const counts = new Uint32Array(count)
  for (let draw = 0; draw < draws; draw++) {
    const record = chooser.next()
    assert.ok(Number.isInteger(record) && record >= 0 && record < count, `${record} of ${count}`)
    counts[record]!++
  }
  return counts
}

/** Returns the share of draws that Zipf's law gives to each rank. */
function zipfShares(count: number): number[] {
  const weights = Array.from({ length: count }, (_, rank) => 1 / (rank + 1) ** zipfianExponent)
  const sum = weights.reduce((total, weight) => total + weight, 0)
  return weights.map((weight) => weight / sum)
}

const near = (actual: number, expected: number, tolerance: number, what: string): void =>
  assert.ok(Math.abs(actual - expected) <= tolerance * expected, `${what}: ${actual}, expected ${expected}`)

test("ZipfianChooser follows Zipf's law: exactly for the first two ranks, closely for the mass of the others", () => {
  const count = 10_000
  const counts = countsOf(new ZipfianChooser(new SeededRandom(2), count), count)
  const shares = zipfShares(count)
  near(counts[0]! / draws, shares[0]!, 0.03, 'rank 1')
  near(counts[1]! / draws, shares[1]!, 0.05, 'rank 2')
  // Gray's method is inexact for single ranks. What matters is the total share of the popular ones.
  for (const ranks of [10, 100, 1000, 5000]) {
    const mass = counts.subarray(0, ranks).reduce((sum, value) => sum + value, 0) / draws
    const expected = shares.slice(0, ranks).reduce((sum, value) => sum + value, 0)
    near(mass, expected, 0.08, `the first ${ranks}`)
  }
})

test('ZipfianChooser draws the same records after growing as when created at that size', () => {
  const grown = new ZipfianChooser(new SeededRandom(3), 1)
  for (let count = 2; count <= 500; count++) grown.grow(count)
  const made = new ZipfianChooser(new SeededRandom(3), 500)
  for (let draw = 0; draw < 1000; draw++) assert.equal(grown.next(), made.next())
})

test('ZipfianChooser works with one and with two records', () => {
  assert.deepEqual([...countsOf(new ZipfianChooser(new SeededRandom(4), 1), 1)], [draws])
  const [first, second] = countsOf(new ZipfianChooser(new SeededRandom(4), 2), 2)
  near(first! / second!, 2 ** zipfianExponent, 0.03, 'first over second')
})

test('ScrambledChooser spreads the popular records of a Zipf distribution over the whole range', () => {
  const count = 1000
  const counts = countsOf(new ScrambledChooser(new SeededRandom(5), count), count)
  const popular = [...counts.entries()].sort((left, right) => right[1] - left[1]).slice(0, 20)
  const shares = zipfShares(count)
  assert.ok(popular[0]![1] / draws >= 0.95 * shares[0]!)
  const inLowHalf = popular.filter(([record]) => record < count / 2).length
  assert.ok(inLowHalf >= 3 && inLowHalf <= 17, `${inLowHalf} of 20 in the low half`)
})

test('Key choosers draw the same records from the same seed', () => {
  for (const make of [ZipfianChooser, ScrambledChooser]) {
    const left = new make(new SeededRandom('x'), 1000)
    const right = new make(new SeededRandom('x'), 1000)
    for (let draw = 0; draw < 100; draw++) assert.equal(left.next(), right.next(), make.name)
  }
})
