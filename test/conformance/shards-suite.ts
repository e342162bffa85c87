/** Conformance tests of the `Shards` interface in env.ts. Every implementation must pass them. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { FrameKind } from '../../src/engine/frames/frame.ts'
import type { Shards } from '../../src/env.ts'
import { fc } from '../support/property.ts'

export type ShardsUnderTest = {
  /** The interface of one thread to three running shards. */
  readonly shards: Shards
  /** Lets a shard take all visible frames. Returns copies, in order of arrival. */
  readonly take: (shard: number) => readonly Uint8Array[]
  /** Ends the iteration of the thread that owns `shards`. */
  readonly endIteration: () => void
  /** Sends a response from a shard. Its first byte must be at least 129. Returns false if it was dropped. */
  readonly respond: (shard: number, frame: Uint8Array) => boolean
  /** Returns copies of the responses received since the last call, in order. */
  readonly takeResponses: () => readonly Uint8Array[]
  /** Ends the thread of a shard. */
  readonly takeDown: (shard: number) => void
  /** Starts a new thread for the shard. It does not receive frames sent before. */
  readonly bringUp: (shard: number) => void
  /** More bytes than any queue accepts. */
  readonly tooManyBytes: number
}

const frameBytesMin = 8
/** First byte of every command here. Responses start with 129 or more. */
const commandKind = 1
const responseKind = FrameKind.response

function byteOf(number: number, index: number): number {
  return (number * 37 + index * 11 + (index >> 8)) & 255
}

/** Returns a frame whose bytes are all derived from its number. */
function frameOf(number: number, bytes: number, kind = commandKind): Uint8Array {
  const frame = new Uint8Array(bytes)
  for (let index = 0; index < bytes; index++) frame[index] = byteOf(number, index)
  new DataView(frame.buffer).setUint32(4, number, true)
  frame[0] = kind
  return frame
}

function send(shards: Shards, shard: number, frame: Uint8Array): boolean {
  const target = shards.begin(shard, frame.length)
  if (target === undefined) return false
  const { u8, i32, start } = target
  assert.equal(start % 4, 0, 'A frame starts at a multiple of 4')
  assert.ok(start + frame.length <= u8.length, 'The frame lies within its memory')
  u8.set(frame, start)
  // Both views show the same bytes.
  assert.equal(i32[(start >>> 2) + 1], new DataView(frame.buffer, frame.byteOffset).getInt32(4, true))
  i32[(start >>> 2) + 1] = new DataView(frame.buffer, frame.byteOffset).getInt32(4, true)
  shards.commit(shard)
  return true
}

/** Checks the order and the bytes of frames. Their memory may be padded. */
function assertFrames(actual: readonly Uint8Array[], expected: readonly Uint8Array[]): void {
  assert.deepEqual(
    actual.map((frame) => new DataView(frame.buffer, frame.byteOffset).getUint32(4, true)),
    expected.map((frame) => new DataView(frame.buffer, frame.byteOffset).getUint32(4, true)),
    'The frames arrive once and in order',
  )
  for (const [index, frame] of actual.entries()) {
    assert.equal(Buffer.compare(frame, expected[index]!), 0, `The bytes of frame ${index}`)
  }
}

/** Runs the suite with the shards from `makeShards`. Test names start with `name`. */
export function shardsSuite(name: string, makeShards: (t: TestContext) => ShardsUnderTest): void {
  const on = (what: string, run: (under: ShardsUnderTest) => void): void => {
    test(`${name}: ${what}`, (t) => run(makeShards(t)))
  }
  const numbers = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

  on('frames come whole, once, in the order of their commits, each to its shard', ({ shards, take }) => {
    assert.equal(shards.count, 3)
    const frames = numbers(300).map((number) => frameOf(number, frameBytesMin + ((number * 7) % 600)))
    for (const [number, frame] of frames.entries()) assert.ok(send(shards, number % 3, frame))
    shards.publish()
    for (const shard of [2, 0, 1]) {
      assertFrames(
        take(shard),
        frames.filter((_, number) => number % 3 === shard),
      )
      assert.deepEqual(take(shard), [])
    }
  })

  on('a frame may have any length, up to that of the largest value', ({ shards, take }) => {
    const lengths = [8, 9, 10, 11, 12, 13, 100, 4095, 4096, 4097, 300_000, 8, 1_048_576 + 3, 17_000_000, 9]
    const frames = lengths.map((bytes, number) => frameOf(number, bytes))
    for (const frame of frames) assert.ok(send(shards, 1, frame))
    shards.publish()
    const taken: Uint8Array[] = []
    // A frame larger than the queue between threads arrives in pieces, as space becomes available.
    for (let iterations = 0; taken.length < frames.length; iterations++) {
      taken.push(...take(1))
      shards.publish()
      assert.ok(iterations < 1000, `Only ${taken.length} frames came`)
    }
    assertFrames(taken, frames)
  })

  on(
    'a shard need not see a few frames before publish(), and sees everything behind it',
    ({ shards, take, endIteration }) => {
      const frames = numbers(4).map((number) => frameOf(number, 32))
      send(shards, 0, frames[0]!)
      send(shards, 1, frames[1]!)
      assert.deepEqual([take(0), take(1)], [[], []])
      shards.publish()
      assertFrames(take(0), [frames[0]!])
      assertFrames(take(1), [frames[1]!])
      shards.publish()
      assert.deepEqual([take(0), take(1)], [[], []])
      send(shards, 0, frames[2]!)
      send(shards, 0, frames[3]!)
      assert.deepEqual(take(0), [])
      endIteration()
      assertFrames(take(0), [frames[2]!, frames[3]!])
    },
  )

  on('a frame that was begun and not committed is forgotten', ({ shards, take }) => {
    const frames = numbers(3).map((number) => frameOf(number, 48))
    send(shards, 0, frames[0]!)
    for (const bytes of [16, 400, 8]) assert.ok(shards.begin(0, bytes) !== undefined)
    send(shards, 0, frames[1]!)
    assert.ok(shards.begin(0, 1000) !== undefined)
    shards.publish()
    send(shards, 0, frames[2]!)
    shards.publish()
    assertFrames(take(0), frames)
  })

  on('a full queue refuses and loses nothing, and takes frames again when there is space', (under) => {
    const { shards, take, tooManyBytes } = under
    const bytes = Math.floor(tooManyBytes / 64)
    const frames: Uint8Array[] = []
    for (let number = 0; ; number++) {
      const frame = frameOf(number, bytes)
      if (!send(shards, 0, frame)) break
      frames.push(frame)
      assert.ok(frames.length * bytes <= tooManyBytes, 'The queue is bounded')
    }
    assert.equal(shards.isUp(0), true)
    assert.ok(frames.length > 0)
    const other = frameOf(7, 64)
    assert.ok(send(shards, 1, other), 'The queue of another shard still accepts frames')
    const taken: Uint8Array[] = []
    for (let iterations = 0; taken.length < frames.length; iterations++) {
      shards.publish()
      taken.push(...take(0))
      assert.ok(iterations < 10_000, `Only ${taken.length} frames came`)
    }
    assertFrames(taken, frames)
    assertFrames(take(1), [other])
    const last = frameOf(99, bytes)
    assert.ok(send(shards, 0, last))
    const lastTaken: Uint8Array[] = []
    for (let iterations = 0; iterations < 1000 && lastTaken.length === 0; iterations++) {
      shards.publish()
      lastTaken.push(...take(0))
    }
    assertFrames(lastTaken, [last])
  })

  on('a shard that is down takes nothing, and its successor nothing that was meant for it', (under) => {
    const { shards, take, takeDown, bringUp } = under
    assert.deepEqual(
      numbers(3).map((shard) => shards.isUp(shard)),
      [true, true, true],
    )
    send(shards, 1, frameOf(1, 64))
    shards.publish()
    send(shards, 1, frameOf(2, 64))
    takeDown(1)
    assert.deepEqual(
      numbers(3).map((shard) => shards.isUp(shard)),
      [true, false, true],
    )
    assert.equal(send(shards, 1, frameOf(3, 64)), false)
    shards.publish()
    const other = frameOf(4, 64)
    assert.ok(send(shards, 2, other))
    shards.publish()
    assertFrames(take(2), [other])
    bringUp(1)
    assert.equal(shards.isUp(1), true)
    const fresh = frameOf(5, 64)
    assert.ok(send(shards, 1, fresh))
    shards.publish()
    assertFrames(take(1), [fresh])
  })

  on(
    'responses come whole, once, in the order in which each shard made them',
    ({ shards, take, respond, takeResponses }) => {
      const frames = numbers(200).map((number) => frameOf(number, 16 + ((number * 13) % 700), responseKind))
      for (const [number, frame] of frames.entries()) {
        send(shards, number % 3, frameOf(number, 16))
        shards.publish()
        assert.equal(take(number % 3).length, 1)
        assert.ok(respond(number % 3, frame))
      }
      const responses = takeResponses()
      for (const shard of numbers(3)) {
        assertFrames(
          responses.filter((frame) => new DataView(frame.buffer, frame.byteOffset).getUint32(4, true) % 3 === shard),
          frames.filter((_, number) => number % 3 === shard),
        )
      }
      assert.equal(responses.length, frames.length)
      assert.deepEqual(takeResponses(), [])
    },
  )

  test(`${name}: each queue is a queue, whatever is sent, published, taken, ended and restarted`, (t) => {
    const shard = fc.integer({ min: 0, max: 2 })
    const step = fc.oneof(
      {
        weight: 6,
        arbitrary: fc.record({ do: fc.constant('send' as const), shard, bytes: fc.integer({ min: 8, max: 3000 }) }),
      },
      {
        weight: 1,
        arbitrary: fc.record({ do: fc.constant('forget' as const), shard, bytes: fc.integer({ min: 8, max: 3000 }) }),
      },
      { weight: 2, arbitrary: fc.record({ do: fc.constant('publish' as const), shard, bytes: fc.constant(0) }) },
      { weight: 2, arbitrary: fc.record({ do: fc.constant('take' as const), shard, bytes: fc.constant(0) }) },
      { weight: 1, arbitrary: fc.record({ do: fc.constant('flip' as const), shard, bytes: fc.constant(0) }) },
    )
    fc.assert(
      fc.property(fc.array(step, { maxLength: 120 }), (steps) => {
        const { shards, take, takeDown, bringUp } = makeShards(t)
        // A shard may see committed frames early, in order. It must see all published frames.
        const queues = numbers(3).map(() => ({ committed: [] as Uint8Array[], visible: [] as Uint8Array[] }))
        for (const [number, { do: what, shard: which, bytes }] of steps.entries()) {
          const queue = queues[which]!
          if (what === 'send') {
            const frame = frameOf(number, bytes)
            const isSent = send(shards, which, frame)
            assert.ok(shards.isUp(which) || !isSent)
            if (isSent) queue.committed.push(frame)
          } else if (what === 'forget') {
            shards.begin(which, bytes)
          } else if (what === 'publish') {
            shards.publish()
            for (const each of queues) each.visible.push(...each.committed.splice(0))
          } else if (what === 'take') {
            if (!shards.isUp(which)) continue
            const taken = take(which)
            const early = Math.max(0, taken.length - queue.visible.length)
            assertFrames(taken, [...queue.visible.splice(0), ...queue.committed.splice(0, early)])
          } else {
            if (shards.isUp(which)) takeDown(which)
            else bringUp(which)
            queue.committed.length = 0
            queue.visible.length = 0
          }
        }
      }),
      { numRuns: 60 },
    )
  })
}
