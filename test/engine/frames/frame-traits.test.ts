import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FrameKind } from '../../../src/engine/frames/frame.ts'
import { FrameTrait, hasTrait } from '../../../src/engine/frames/frame-traits.ts'
import { RequestFlag, RequestFrame } from '../../../src/engine/frames/request-frame.ts'

test('Only a request that cannot write has the outcome none without a response', () => {
  const requests = Object.entries(FrameKind).filter(
    ([name, kind]) => hasTrait(kind, FrameTrait.forKey) || name === 'list' || name === 'load',
  )
  const harmless = (flags: number) =>
    requests.flatMap(([name, kind]) => {
      const frame = new RequestFrame().create(kind, 1, Uint8Array.of(1), 0)
      frame.flags = flags
      return frame.mayWrite ? [] : name
    })
  assert.equal(requests.length, 12)
  assert.deepEqual(harmless(0), ['read', 'prepare', 'apply', 'list'])
  assert.deepEqual(harmless(RequestFlag.changes), ['read', 'prepare', 'list'])
})

test('A peer can send no kind that stays within a node, and no unknown one', () => {
  const { read, prepare, write, apply, replicate, takeOver, edit, list, load, response, failure } = FrameKind
  assert.deepEqual(
    Array.from({ length: 256 }, (_, kind) => kind).filter((kind) => hasTrait(kind, FrameTrait.fromPeer)),
    [read, prepare, write, apply, replicate, takeOver, edit, list, load, response, failure],
  )
})
