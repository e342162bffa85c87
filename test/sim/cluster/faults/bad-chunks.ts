/**
 * The fault `badChunks` flips a bit in the next chunk of a transfer, as faulty memory would. The
 * checksum of the transport does not show that. Only the chunk's own checksum does.
 */
import { crc32 } from 'node:zlib'
import { Channel, dataBodyStart } from '../../../../src/cluster/replica/peer-network.ts'
import { packetHeaderBytes } from '../../../../src/engine/frames/packet.ts'
import { ResponseFrame } from '../../../../src/engine/frames/response-frame.ts'
import { decodePage } from '../../../../src/engine/shard/list-codec.ts'
import { framesIn } from '../packets.ts'
import type { FaultTarget } from './fault.ts'

export class BadChunks {
  readonly #sim: FaultTarget
  isArmed = false
  damaged = 0

  constructor(sim: FaultTarget) {
    this.#sim = sim
    const { deliver } = sim.network
    sim.network.deliver = (from, to, bytes) =>
      deliver(from, to, this.isArmed && bytes[0] === Channel.data ? this.#damage(bytes) : bytes)
  }

  /** Returns the message with a damaged chunk, or unchanged if it has none. */
  #damage(message: Uint8Array): Uint8Array {
    const { random } = this.#sim
    const frames = framesIn(message.subarray(dataBodyStart))
    const chunk = frames
      .flatMap((frame) => (frame instanceof ResponseFrame ? decodePage(frame, true) : []))
      .find(({ entries, checksum }) => entries.length > 0 && crc32(entries) === checksum)
    if (chunk === undefined) return message
    chunk.entries[random.below(chunk.entries.length)]! ^= 1 << random.below(8)
    this.isArmed = false
    this.damaged++
    const head = message.subarray(0, dataBodyStart + packetHeaderBytes)
    return new Uint8Array(Buffer.concat([head, ...frames.map(({ u8 }) => u8)]))
  }
}
