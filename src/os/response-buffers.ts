/**
 * Frees the large values of responses as soon as they are sent or dropped.
 *
 * Say 1,000 clients read a value of 1 MB. The budgets allow only a few copies at a time, but each
 * read makes a new one. V8 would let about 100 MB of sent copies accumulate in each thread, and
 * malloc keeps a thread's peak.
 *
 * Only a **tracked** buffer is freed, which belongs to one response. So these functions ignore
 * bytes that others may share, such as a published message. A tracked buffer that is never
 * released is ordinary garbage.
 */
import { releasedBytesMin } from './free-memory.ts'
import { countCopied } from './garbage.ts'

/** The number of unfinished socket writes of each tracked buffer. `MGET a a` has two. */
const writesByBuffer = new WeakMap<ArrayBufferLike, number>()

/** Tracks new memory that only one response will use. Returns `bytes`. */
export function trackBuffer<Bytes extends Uint8Array>(bytes: Bytes): Bytes {
  if (bytes.length > releasedBytesMin && bytes.length === bytes.buffer.byteLength) writesByBuffer.set(bytes.buffer, 0)
  return bytes
}

/** Returns uninitialized memory for a response of the router. */
export function allocateTracked(bytes: number): Buffer {
  countCopied(bytes)
  return trackBuffer(Buffer.allocUnsafe(bytes))
}

/**
 * Keeps a tracked buffer until `releaseAfterWrite` is called. Returns false if it is not tracked.
 */
export function retainForWrite(bytes: Uint8Array): boolean {
  const writes = bytes.length > releasedBytesMin ? writesByBuffer.get(bytes.buffer) : undefined
  if (writes !== undefined) writesByBuffer.set(bytes.buffer, writes + 1)
  return writes !== undefined
}

/** Call this once the socket no longer reads the bytes. The last write frees the buffer. */
export function releaseAfterWrite(bytes: Uint8Array): void {
  writesByBuffer.set(bytes.buffer, writesByBuffer.get(bytes.buffer)! - 1)
  discardBuffer(bytes)
}

/** Frees a tracked buffer, unless a write retains it. Returns the number of freed bytes. */
export function discardBuffer(bytes: Uint8Array): number {
  if (bytes.length <= releasedBytesMin || writesByBuffer.get(bytes.buffer) !== 0) return 0
  const buffer = bytes.buffer as ArrayBuffer
  const { byteLength } = buffer
  writesByBuffer.delete(buffer)
  buffer.transfer(0)
  return byteLength
}

/** Calls `discardBuffer` for the values of a read. Returns the number of freed bytes. */
export function discardValues(values: readonly { readonly value: Uint8Array }[]): number {
  let bytes = 0
  for (const { value } of values) bytes += discardBuffer(value)
  return bytes
}
