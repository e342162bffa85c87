import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ContentTypes } from '../../../src/model/versions/content-types.ts'
import type { ContextEntry } from '../../../src/model/versions/context.ts'
import type { Mutation } from '../../../src/model/versions/mutation.ts'
import {
  decodeMutation,
  encodeMutation,
  mutationBytes,
  writeMutation,
} from '../../../src/model/versions/mutation-codec.ts'
import { counterMax } from '../../../src/model/versions/version-set.ts'
import { toHex } from '../../support/bytes.ts'
import { mutationOf } from './sets.ts'

const stamp = { timeUs: 2 ** 40 + 1, id: 2 ** 53 - 1 }
const stampHex = '0100000000010000 ffffffffffff1f00'
const entry = { high: 0x8000_0002, low: 1, counter: 2 ** 32 + 3 }
const entryHex = '01000000 02000080 0300000001000000'
const noOperand = new Uint8Array(0)

const golden: readonly (readonly [mutation: Mutation, hex: string])[] = [
  [mutationOf(), '01 00 0000 03000000 0000000000000000 00000000 01020300'],
  [mutationOf({ kind: 'delete', operand: noOperand }), '02 00 0000 00000000 0000000000000000 00000000'],
  [
    mutationOf({ contentType: 'a/b', expiresAtMs: 2 ** 32 + 5 }),
    '01 01 0000 03000000 0500000001000000 03000000 612f6200 01020300',
  ],
  [
    mutationOf({ contentType: 'application/json', stamp, isBlind: true }),
    `01 05 0300 03000000 0000000000000000 00000000 01020300 ${stampHex}`,
  ],
  [
    mutationOf({
      stamp,
      needsDedupId: true,
      context: { vector: [entry], lastBlindStamp: { timeUs: 4, id: 5 }, dot: { ...entry, counter: 6 } },
    }),
    `01 00 3d00 03000000 0000000000000000 00000000 01020300 ${stampHex} 0100 ${entryHex}
     0400000000000000 0500000000000000 01000000 02000080 0600000000000000`,
  ],
  [
    mutationOf({ operand: noOperand, condition: { ifMatch: undefined, ifNoneMatch: true } }),
    '01 00 4000 00000000 0000000000000000 00000000',
  ],
  [
    mutationOf({ operand: noOperand, condition: { ifMatch: '*', ifNoneMatch: false } }),
    '01 00 8000 00000000 0000000000000000 00000000',
  ],
  [
    mutationOf({
      context: { vector: [], lastBlindStamp: undefined, dot: undefined },
      condition: { ifMatch: [{ term: 7, sequence: 8 }], ifNoneMatch: false },
    }),
    '01 00 0801 03000000 0000000000000000 00000000 01020300 0000 01 0700000000000000 0800000000000000',
  ],
  [mutationOf({ kind: 'touch', operand: noOperand, expiresAtMs: 9 }), '03 00 0000 00000000 0900000000000000 00000000'],
  [mutationOf({ kind: 'get', operand: noOperand }), '04 00 0000 00000000 0000000000000000 00000000'],
  [mutationOf({ kind: 'check', operand: noOperand }), '05 00 0000 00000000 0000000000000000 00000000'],
]

test('encodeMutation() is part of the peer protocol: its bytes never change', () => {
  for (const [mutation, hex] of golden) {
    const bytes = encodeMutation(mutation)
    assert.equal(toHex(bytes), hex.replaceAll(/\s/g, ''))
    assert.deepEqual(decodeMutation(bytes), mutation)
  }
})

test('writeMutation() and decodeMutation() stay within the given byte range', () => {
  for (const [mutation] of golden) {
    const end = 3 + mutationBytes(mutation)
    const into = new Uint8Array(end + 9).fill(0xee)
    writeMutation(into, 3, mutation)
    assert.ok(into.every((byte, at) => (at >= 3 && at < end) || byte === 0xee))
    assert.deepEqual(decodeMutation(into, 3, end), mutation)
    for (let cut = 3; cut < end; cut++) assert.equal(decodeMutation(into, 3, cut), undefined)
    assert.equal(decodeMutation(into, 3, end + 1), undefined)
  }
})

test('encodeMutation() stores a common content type as a code', () => {
  for (const contentType of ContentTypes.slice(1)) {
    const bytes = encodeMutation(mutationOf({ contentType }))
    assert.deepEqual([bytes.length, decodeMutation(bytes)?.contentType], [24, contentType])
  }
})

test('decodeMutation() rejects mutations that break a rule', () => {
  const contextOf = (vector: ContextEntry[], dot?: ContextEntry) => ({
    context: { vector, lastBlindStamp: undefined, dot },
  })
  const invalid: Record<string, Partial<Mutation>> = {
    'blind without a stamp': { isBlind: true },
    'a dedup id without a stamp': { needsDedupId: true },
    'blind at its own last blind stamp': {
      stamp,
      isBlind: true,
      context: { vector: [], lastBlindStamp: stamp, dot: undefined },
    },
    'an actor twice': contextOf([entry, { ...entry, low: 9 }, { ...entry, counter: 1 }]),
    'a counter of 0': contextOf([{ ...entry, counter: 0 }]),
    'a counter above the maximum': contextOf([{ ...entry, counter: counterMax + 1 }]),
    'a dot with a counter of 0': contextOf([], { ...entry, counter: 0 }),
  }
  for (const [name, change] of Object.entries(invalid)) {
    assert.equal(decodeMutation(encodeMutation(mutationOf(change))), undefined, name)
  }
  const plain = encodeMutation(mutationOf())
  assert.equal(decodeMutation(plain.with(0, 99)), undefined, 'an unknown kind')
  assert.equal(decodeMutation(plain.with(1, 1)), undefined, 'an empty content type that is spelled out')
  assert.equal(decodeMutation(plain.with(1, ContentTypes.length)), undefined, 'an unknown content type')
  assert.equal(decodeMutation(plain.with(2, 16)), undefined, 'a last blind stamp without a context')
  assert.equal(decodeMutation(plain.with(3, 2)), undefined, 'an unknown flag')
  assert.equal(decodeMutation(plain.with(-1, 1)), undefined, 'padding that is not zero')
})
