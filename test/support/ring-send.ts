import type { RingProducer } from '../../src/threads/ring/ring-producer.ts'

/** Sends a copy of `bytes[start, end)`. Returns false if the ring buffer and the outbox are full. */
export function sendCopy(producer: RingProducer, bytes: Uint8Array, start: number, end: number): boolean {
  const at = producer.reserveOrQueue(end - start)
  if (at < 0) return false
  producer.u8.set(bytes.subarray(start, end), at)
  producer.commit()
  return true
}

/** Reserves a frame in the ring buffer itself. Returns -1 if the message would go to the outbox. */
export function reserveInRing(producer: RingProducer, bytes: number): number {
  const start = producer.reserveOrQueue(bytes)
  return producer.u8.buffer instanceof SharedArrayBuffer ? start : -1
}
