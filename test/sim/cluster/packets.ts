/** Looks into the packets that simulated nodes send each other (src/engine/frames/packet.ts). */

import { Channel, dataBodyStart } from '../../../src/cluster/replica/peer-network.ts'
import { packetHeaderBytes, ReceivedPacket } from '../../../src/engine/frames/packet.ts'
import { RequestFrame } from '../../../src/engine/frames/request-frame.ts'
import { ResponseFrame } from '../../../src/engine/frames/response-frame.ts'

const packet = new ReceivedPacket()

/** Returns copies of the frames in the body of a data message. None if it is not a packet. */
export function framesIn(body: Uint8Array): (RequestFrame | ResponseFrame)[] {
  const frames: (RequestFrame | ResponseFrame)[] = []
  if (!packet.load(body)) return frames
  for (let frame = packet.next(); frame !== undefined; frame = packet.next()) {
    const u8 = frame.u8.slice(frame.start, frame.start + frame.bytes)
    frames.push(
      (frame instanceof RequestFrame ? new RequestFrame() : new ResponseFrame()).moveTo(
        u8,
        new Int32Array(u8.buffer),
        0,
      ),
    )
  }
  return frames
}

export const entriesIn = (body: Uint8Array): RequestFrame[] =>
  framesIn(body).filter((frame) => frame instanceof RequestFrame)

/** Whether a whole message is a packet with a frame of one of these kinds. */
export function hasKind(message: Uint8Array, ...kinds: readonly number[]): boolean {
  if (message[0] !== Channel.data || !packet.load(message, dataBodyStart)) return false
  for (let frame = packet.next(); frame !== undefined; frame = packet.next())
    if (kinds.includes(frame.kind)) return true
  return false
}

/** Returns a message for each frame of a packet, as if each had filled one. Any other message stays whole. */
export function splitPacket(message: Uint8Array): Uint8Array[] {
  const frames = message[0] === Channel.data ? framesIn(message.subarray(dataBodyStart)) : []
  if (frames.length < 2) return [message]
  const head = message.subarray(0, dataBodyStart + packetHeaderBytes)
  return frames.map(({ u8 }) => new Uint8Array(Buffer.concat([head, u8])))
}
