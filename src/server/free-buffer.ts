/**
 * Frees the memory of input and output early. V8 lets 64 MB of such memory accumulate in each thread before it
 * collects any, and large requests or many connections reach that quickly.
 */
import type { Socket } from 'node:net'
import { requestCollection } from '../base/gc-pressure.ts'

/** Freeing smaller buffers is not worth the call. */
const releasedBytesMin = 16 * 1024

/**
 * Frees the memory of a Buffer that is no longer used. Does nothing if the Buffer shares its memory
 * with others.
 */
export function freeBuffer({ buffer, length }: Buffer): void {
  if (buffer instanceof ArrayBuffer && buffer.byteLength === length && length >= releasedBytesMin) buffer.transfer(0)
}

/** Frees what a paused socket had read when it closed. A pending login may still refer to the socket. */
export function freeUnread(socket: Socket): void {
  for (let chunk: Buffer | null = socket.read(); chunk !== null; chunk = socket.read()) freeBuffer(chunk)
}

const droppedBytesMax = 16 * 1024 * 1024
let droppedBytes = 0

/**
 * Counts a value that was read for a refused response. Others may still use it, so only a collection
 * can free it. Refusals are fast, and would fill the memory before V8 starts one.
 */
export function countDropped(bytes: number): void {
  droppedBytes += bytes
  if (droppedBytes < droppedBytesMax) return
  requestCollection(droppedBytes)
  droppedBytes = 0
}
