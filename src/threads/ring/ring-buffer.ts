/**
 * A ring buffer in shared memory. It carries all messages from one thread to another, so each pair
 * of threads has two. One thread produces, one consumes. Frames are written and read in place, and
 * one atomic store publishes a whole burst.
 *
 *     byte   0  u32 magic 'SWR1', u32 capacityBytes                                constant
 *          128  i32 write index       bytes ever published, modulo 2^32            by the producer
 *          256  i32 read index        bytes ever released, modulo 2^32             by the consumer
 *          384  i32 consumer sleeps   1: ring its bell after publishing            cleared by both
 *          512  i32 producer waits    1: ring its bell when half the ring is free  cleared by both
 *          640  i32 paused ms         how far the producer's clock is behind       by the producer
 *          644  i32 clock limit ms    where that clock stands still; 0: never       by the producer
 *         1024  data, capacityBytes: a power of two
 *
 * Each index has 128 bytes of its own, which is a pair of cache lines, because the prefetcher
 * fetches pairs. A side caches the index of the other side. It loads the shared one only if the
 * cached one leaves no space, or once per burst.
 *
 * A frame starts at a multiple of 8 and does not wrap around the end of the data:
 *
 *      0 u32 kind << 29 | bytes   bytes: length of the payload, without padding
 *      4 u32 stamp                index of the frame xor 'RING', to detect frames of earlier laps
 *      8 payload, padded to 8
 *
 *     kind 0  whole     the payload is one message
 *          1  padding   fills the end of the data if the next frame does not fit there
 *          2  first     u32 length of the whole message, u32 0, then its first bytes
 *          3  further   the next bytes of that message; the length tells which frame is the last
 *
 * Invariants:
 * - The consumer reads only the bytes between the read index and the write index. Frames that a
 *   producer did not publish are invisible, so it may die at any instruction.
 * - Messages arrive exactly once, in the order of their commits, whatever their size. While the
 *   outbox holds messages, none overtakes them: `reserveOrQueue` appends to the outbox.
 * - No wakeup is lost. Each side stores its own word and then loads the other's: the consumer
 *   stores `consumer sleeps` and loads the write index, and the producer stores the write index and
 *   loads `consumer sleeps`. The same holds for `producer waits` and the read index. Atomics are
 *   sequentially consistent, so at least one side sees the other's store (Dekker 1965).
 * - A frame of at most `frameBytesMax` needs at most half of the ring buffer, including its
 *   padding. So a producer can continue once half of the ring buffer is free.
 *
 * The ring buffer itself never blocks and wakes no thread. Its users do, with the bells of
 * threads/doorbell.ts:
 *
 *     producer   encode: reserve, write, commit ...
 *                if (producer.publish()) ring the consumer's bell
 *     consumer   consumer.drain(handler, framesMax)
 *                if (consumer.mustWakeProducer()) ring the producer's bell
 *                if the ring buffer is empty: if (consumer.prepareSleep()) wait for the bell, then
 *                consumer.awake(); else drain again
 *
 * The ring buffer does not detect the death of a thread. It is not reused after one: the survivor
 * gets a new ring buffer.
 */
import { assert } from '../../base/assert.ts'

const ringMagic = 0x31525753 // 'SWR1' in little-endian bytes
/** See `stamp` in the drawing of a frame. */
export const stampMask = 0x474e4952 // 'RING'
/** Offset of the data within a ring buffer. */
export const ringHeaderBytes = 1024

/** Offsets of the header fields, in 4-byte words. */
export const HeaderWord = {
  magic: 0,
  capacity: 1,
  write: 32,
  read: 64,
  consumerSleeps: 96,
  producerWaits: 128,
  pausedMs: 160,
  clockLimitMs: 161,
} as const

/** See the first word in the drawing of a frame. */
export const kindShift = 29
export const frameBytesMask = (1 << kindShift) - 1
/** The kinds of frames. */
export const FrameKind = { whole: 0, padding: 1, first: 2, further: 3 } as const
/** Bytes before the payload of a frame. */
export const frameHeaderBytes = 8
/** Bytes before the message in the payload of a `first` frame. */
export const firstPrefixBytes = 8

const capacityBytesMin = 128
const capacityBytesMax = 2 ** 30

/** Rounds up to a multiple of 8. */
export const pad8 = (bytes: number): number => (bytes + 7) & ~7

/** Locates a ring buffer. It can be posted to another thread. Both sides are constructed from it. */
export type RingRegion = {
  readonly buffer: SharedArrayBuffer
  readonly capacityBytes: number
}

/** Creates a ring buffer in memory of its own. `capacityBytes` is a power of two from 128 B to 1 GiB. */
export function createRing(capacityBytes: number): RingRegion {
  const isPowerOfTwo = Number.isInteger(capacityBytes) && (capacityBytes & (capacityBytes - 1)) === 0
  assert(
    isPowerOfTwo && capacityBytes >= capacityBytesMin && capacityBytes <= capacityBytesMax,
    'The capacity of a ring buffer must be a power of two from 128 B to 1 GiB',
  )
  const buffer = new SharedArrayBuffer(ringHeaderBytes + capacityBytes)
  const header = new Int32Array(buffer, 0, ringHeaderBytes >> 2)
  header[HeaderWord.capacity] = capacityBytes
  Atomics.store(header, HeaderWord.magic, ringMagic)
  return { buffer, capacityBytes }
}

/** Returns the header as words. Asserts that the region holds a ring buffer. */
export function headerOf(region: RingRegion): Int32Array {
  const header = new Int32Array(region.buffer, 0, ringHeaderBytes >> 2)
  assert(Atomics.load(header, HeaderWord.magic) === ringMagic, 'The region holds no ring buffer')
  assert(header[HeaderWord.capacity] === region.capacityBytes, 'The region holds a ring buffer of another capacity')
  return header
}

/**
 * Returns the largest message that fits in one frame: a quarter of the ring buffer, including the
 * frame header. Larger messages are split.
 */
export function frameBytesMaxOf(capacityBytes: number): number {
  return (capacityBytes >> 2) - frameHeaderBytes
}
