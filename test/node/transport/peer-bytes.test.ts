/** Golden bytes of the peer protocol. Other releases must be able to read them. */

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ByteBudget } from '../../../src/base/memory/byte-budget.ts'
import { encodeFrame, FrameDecoder, FrameType } from '../../../src/node/transport/frame.ts'
import { decodeRefused, encodeRefused, refusals } from '../../../src/node/transport/handshake.ts'
import { SendQueue } from '../../../src/node/transport/send-queue.ts'
import { fromHex, toHex } from '../../support/bytes.ts'

const hexOf = (text: string): string => text.replaceAll(' ', '')

test('Handshake: wire format of a refusal (golden)', () => {
  const refused = { reason: 'cluster', versions: { oldest: 1, newest: 3 } } as const
  assert.equal(toHex(encodeRefused(refused)), '020103')
  assert.deepEqual(decodeRefused(encodeRefused(refused)), refused)
  assert.deepEqual(refusals, ['', 'version', 'cluster', 'sameNode', 'certificate', 'full', 'closing', 'clusterVersion'])
})

test('Frames: wire format of each type (golden)', () => {
  const frames = [
    [0, FrameType.welcome, '07', '53576e31 c0af2807 00 02 0000 01000000 07'],
    [1, FrameType.ping, '01020304', '53576e31 690c1582 01 05 0000 04000000 01020304'],
    [1, FrameType.pong, '01020304', '53576e31 686af71b 01 06 0000 04000000 01020304'],
    [1, FrameType.response, 'aabb', '53576e31 edf1ba2d 01 07 0000 02000000 aabb'],
  ] as const
  for (const [version, type, payload, hex] of frames) {
    const frame = encodeFrame(version, type, fromHex(payload))
    assert.equal(toHex(frame), hexOf(hex))
    const decoder = new FrameDecoder(100, new ByteBudget(1000))
    decoder.version = version
    const taken: string[] = []
    decoder.push(frame, (its, bytes, start, end) => void taken.push(`${its} ${toHex(bytes.subarray(start, end))}`))
    assert.deepEqual(taken, [`${type} ${payload}`])
  }
})

test('Frames: short messages share a frame and long ones are split (golden)', () => {
  const limits = { frameBytesMax: 4120, messageBytesMax: 10_000, queueBytesMax: 10_000 }
  const framesOf = (version: number): string[] => {
    const queue = new SendQueue(limits, new ByteBudget(2 ** 16))
    for (const length of [2, 0, 4101]) assert.ok(queue.push(new Uint8Array(length).fill(0xee)))
    const frames: string[] = []
    for (let frame = queue.take(version); frame !== undefined; frame = queue.take(version)) {
      frames.push(toHex(frame).replace(/(ee){4000,}/, '..'))
      queue.written()
    }
    return frames
  }
  assert.deepEqual(
    framesOf(2),
    [
      '53576e31 eb8aaf7c 02 04 0000 0a000000  02000000 eeee  00000000',
      '53576e31 6be9ec0f 02 04 0000 08100000  04100080 ..',
      '53576e31 366b6b5c 02 04 0000 05000000  01000000 ee',
    ].map(hexOf),
  )
})
