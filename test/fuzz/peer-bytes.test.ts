/**
 * Fuzzes bytes from other nodes: frames in arbitrary pieces, handshakes and
 * messages. Most inputs get correct checksums, so that the code behind the checksum is tested, too.
 */
import assert from 'node:assert/strict'
import { crc32 } from 'node:zlib'
import { putU32, u32At } from '../../src/base/bytes.ts'
import { ByteBudget } from '../../src/base/memory/byte-budget.ts'
import type { SeededRandom } from '../../src/base/seeded-random.ts'
import { decodeMessage, encodeMessage, type MembershipMessage } from '../../src/cluster/membership/messages.ts'
import {
  encodeFrame,
  FrameDecoder,
  type FrameFault,
  FrameType,
  frameHeaderBytes,
} from '../../src/node/transport/frame.ts'
import { decodeRefused, encodeRefused, helloCodec, welcomeCodec } from '../../src/node/transport/handshake.ts'
import { MessageReader, pieceBytesMin } from '../../src/node/transport/message-reader.ts'
import { SendQueue } from '../../src/node/transport/send-queue.ts'
import { fuzz } from './fuzzing.ts'

const equal = (a: Uint8Array, b: Uint8Array): boolean => Buffer.compare(a, b) === 0
const clusterId = 'c0ffee00c0ffee00'
const nodeId = '000000000000a001'
const address = '127.0.0.1:7071'
const hello = { versions: { oldest: 1, newest: 3 }, priority: 'bulk', clusterId, nodeId, address } as const

/** Returns frames with messages of these lengths, as a send queue creates them. */
function framesOf(...lengths: readonly number[]): Uint8Array {
  const limits = { frameBytesMax: pieceBytesMin + 100, messageBytesMax: 2 ** 20, queueBytesMax: 2 ** 20 }
  const queue = new SendQueue(limits, new ByteBudget(2 ** 22))
  for (const length of lengths) assert.ok(queue.push(new Uint8Array(length).fill(length)))
  const frames: Uint8Array[] = []
  for (let frame = queue.take(1); frame !== undefined; frame = queue.take(1)) {
    frames.push(frame.slice())
    queue.written()
  }
  return Buffer.concat(frames)
}

/** Corrects the checksums of all frames, using the lengths in their headers. */
function mend(bytes: Uint8Array): void {
  for (let at = 0; at + frameHeaderBytes <= bytes.length; ) {
    const end = at + frameHeaderBytes + u32At(bytes, at + 12)
    if (end > bytes.length) return
    putU32(bytes, at + 4, crc32(bytes.subarray(at + 8, end)))
    at = end
  }
}

const budgetBytes = 2 ** 16
const messageBytesMax = 10_000

/** Returns a summary of what a connection reads from these pieces. */
function readAll(pieces: readonly Uint8Array[]): string {
  const budget = new ByteBudget(budgetBytes)
  const decoder = new FrameDecoder(8192, budget)
  decoder.version = 1
  const messages = new MessageReader(messageBytesMax, budget)
  let frames = 0
  let heard = 0
  let fault: FrameFault | undefined
  for (const piece of pieces) {
    fault = decoder.push(piece, (type, bytes, start, end) => {
      heard = crc32(bytes.subarray(start, end), heard + type)
      frames++
      return type === FrameType.messages
        ? messages.read(bytes, start, end, (message) => {
            assert.ok(message.length <= messageBytesMax)
            heard = crc32(message, heard + message.length)
          })
        : undefined
    })
    if (fault !== undefined) break
  }
  messages.end()
  decoder.end()
  assert.equal(budget.bytes, 0, 'All memory is released')
  return fault === undefined && frames > 0 ? `${frames} frames, ${heard}` : `${fault} after ${frames}, ${heard}`
}

function cut(bytes: Uint8Array, random: SeededRandom): Uint8Array[] {
  const pieces: Uint8Array[] = []
  for (let at = 0; at < bytes.length; ) {
    const end = Math.min(bytes.length, at + 1 + random.below(random.chance(1, 2) ? 20 : bytes.length))
    pieces.push(bytes.slice(at, end))
    at = end
  }
  return pieces
}

fuzz('frames of any bytes are read alike in whatever pieces they come, or end the connection', () => ({
  inputs: [
    Buffer.concat([encodeFrame(0, FrameType.hello, helloCodec.encode(hello)), framesOf(0, 5, 300)]),
    framesOf(3, 9000, 2, 5000),
    Buffer.concat([
      encodeFrame(1, FrameType.ping, new Uint8Array(4)),
      encodeFrame(1, FrameType.pong, new Uint8Array(4)),
    ]),
  ],
  bytesMax: 16_384,
  check: (input, random) => {
    const bytes = input.slice()
    if (random.chance(7, 8)) mend(bytes)
    const whole = readAll([bytes])
    assert.equal(readAll(cut(bytes, random)), whole)
    return whole.includes('frames')
  },
}))

fuzz('what peers say before all else has one form in bytes, and others are refused', () => ({
  inputs: [
    helloCodec.encode(hello),
    helloCodec.encode({ ...hello, priority: 'probe', clusterId: undefined, address: '[::1]:1' }),
    welcomeCodec.encode({ version: 1, clusterId, nodeId }),
    encodeRefused({ reason: 'full', versions: { oldest: 1, newest: 2 } }),
  ],
  check: (input) => {
    const said = helloCodec.decode(input)
    if (said !== undefined) assert.ok(equal(helloCodec.encode(said), input))
    const welcome = welcomeCodec.decode(input)
    if (welcome !== undefined) assert.ok(equal(welcomeCodec.encode(welcome), input))
    const refused = decodeRefused(input)
    if (refused !== undefined) assert.ok(equal(encodeRefused(refused), input))
    return said !== undefined || welcome !== undefined || refused !== undefined
  },
}))

fuzz('news of members of any bytes are read as they would be written, or not at all', () => {
  const updates = [{ nodeId, state: 'suspect', incarnation: 3, from: nodeId, address }] as const
  const messages: readonly MembershipMessage[] = [
    { type: 'ping', sequence: 1, target: nodeId, sender: nodeId, updates },
    { type: 'pingRequest', sequence: 1, target: nodeId, address, sender: nodeId, updates: [] },
    { type: 'state', wantsResponse: true, sender: nodeId, updates: [...updates, ...updates, ...updates] },
  ]
  return {
    inputs: messages.map(encodeMessage),
    check: (input) => {
      const message = decodeMessage(input)
      if (message !== undefined) assert.deepEqual(decodeMessage(encodeMessage(message)), message)
      return message !== undefined
    },
  }
})
