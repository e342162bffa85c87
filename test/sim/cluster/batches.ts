/** Looks into the batches that simulated nodes send each other (src/batch/batch.ts). */
import { batchHeaderBytes, ReceivedBatch } from '../../../src/batch/batch.ts'
import { RequestFrame } from '../../../src/batch/request-frame.ts'
import { ResponseFrame } from '../../../src/batch/response-frame.ts'
import { Channel, dataBodyStart } from '../../../src/replication/replica/peer-network.ts'

const batch = new ReceivedBatch()

/** Returns copies of the frames in the body of a data message. None if it is no batch. */
export function framesIn(body: Uint8Array): (RequestFrame | ResponseFrame)[] {
  const frames: (RequestFrame | ResponseFrame)[] = []
  if (!batch.load(body)) return frames
  for (let frame = batch.next(); frame !== undefined; frame = batch.next()) {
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

/** Whether a whole message is a batch with a frame of one of these kinds. */
export function hasKind(message: Uint8Array, ...kinds: readonly number[]): boolean {
  if (message[0] !== Channel.data || !batch.load(message, dataBodyStart)) return false
  for (let frame = batch.next(); frame !== undefined; frame = batch.next()) if (kinds.includes(frame.kind)) return true
  return false
}

/** Returns a message for each frame of a batch, as if each had filled one. Any other message stays whole. */
export function splitBatch(message: Uint8Array): Uint8Array[] {
  const frames = message[0] === Channel.data ? framesIn(message.subarray(dataBodyStart)) : []
  if (frames.length < 2) return [message]
  const head = message.subarray(0, dataBodyStart + batchHeaderBytes)
  return frames.map(({ u8 }) => new Uint8Array(Buffer.concat([head, u8])))
}
