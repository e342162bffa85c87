/**
 * Frees memory outside the heap early. V8 lets 64 MB of input and output accumulate in each thread
 * before it collects any, and large requests or many connections reach that quickly.
 */
import type { Socket } from 'node:net'

/** Freeing smaller buffers is not worth the call. */
export const releasedBytesMin = 16 * 1024

/** Frees the memory of a Buffer that is no longer used. Does nothing if the Buffer shares its memory with others. */
export function freeBuffer(bytes: Uint8Array): void {
  if (bytes.length < releasedBytesMin) return
  const { buffer, length } = bytes
  if (buffer instanceof ArrayBuffer && buffer.byteLength === length) buffer.transfer(0)
}

/** Frees what a paused socket had read when it closed. A pending login may still refer to the socket. */
export function freeUnread(socket: Socket): void {
  for (let chunk: Buffer | null = socket.read(); chunk !== null; chunk = socket.read()) freeBuffer(chunk)
}

const droppedBytesMax = 16 * 1024 * 1024
let droppedBytes = 0

/**
 * Counts the bytes of a refused response that only a garbage collection can free, for example
 * because other requests may still use them. Refusals are fast, and would fill the memory before V8
 * starts a collection by itself.
 */
export function countDropped(bytes: number): void {
  droppedBytes += bytes
  if (droppedBytes < droppedBytesMax) return
  requestCollection(droppedBytes)
  droppedBytes = 0
}

/** V8 starts a collection when about this much memory outside the heap is new. */
const pressureBytesMin = 128 * 1024 * 1024

/**
 * Tells the garbage collector that `bytes` outside the heap are no longer used. Only a collection
 * frees a SharedArrayBuffer, but V8 does not count its size, so a quiet application may have none
 * for minutes. V8 does count an ArrayBuffer. The ArrayBuffer allocated here is never touched, so it
 * takes no memory.
 */
export function requestCollection(bytes: number): void {
  try {
    void new ArrayBuffer(Math.max(bytes, pressureBytesMin))
  } catch {
    // V8 has collected all garbage before it refuses an allocation.
  }
}
