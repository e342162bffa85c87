/**
 * Queues the messages for one peer and packs them into frames. While one frame is written, the next
 * one fills. The bytes are limited per peer and for all peers together.
 */
import { assert } from '../../base/assert.ts'
import { copyBytes, copyOf, putU32 } from '../../base/bytes.ts'
import { type PooledBuffer, returnBuffer, takeBuffer } from '../../base/memory/buffer-pool.ts'
import { ByteBudget } from '../../base/memory/byte-budget.ts'
import { FrameType, frameHeaderBytes, sealFrame } from './frame.ts'
import { continuationBit, entryHeaderBytes, MessageReader } from './message-reader.ts'

export type SendQueueLimits = {
  readonly frameBytesMax: number
  readonly messageBytesMax: number
  /** Maximum bytes of all queued messages. One oversized message does not count toward it. */
  readonly queueBytesMax: number
}

/** `messages`: number of messages that end in the frame. */
type Frame = { readonly buffer: PooledBuffer; readonly end: number; readonly messages: number }

const bufferBytesMin = 2048

export class SendQueue {
  readonly #limits: SendQueueLimits
  readonly #budget: ByteBudget
  readonly #whole: Frame[] = []
  #open: PooledBuffer | undefined
  #end = frameHeaderBytes
  #openMessages = 0
  #underWay: Frame | undefined
  /** Size of the last oversized message, and the bytes still to be written up to its end. */
  #oversizedBytes = 0
  #oversizedEnd = 0
  /** Bytes that are queued or being written. */
  bytes = 0
  /** Messages that are queued or being written. */
  messages = 0
  /** Whether the last taken frame ends within a message. The rest must follow on the same connection. */
  isWithinMessage = false

  constructor(limits: SendQueueLimits, budget: ByteBudget) {
    assert(limits.frameBytesMax > 2 * bufferBytesMin, 'The frame limit must exceed two minimum buffers')
    this.#limits = limits
    this.#budget = budget
  }

  get isEmpty(): boolean {
    return this.bytes === 0
  }

  /** Queues a copy of a message. Returns false and does nothing if there is no space. */
  push(message: Uint8Array): boolean {
    const { frameBytesMax, messageBytesMax, queueBytesMax } = this.#limits
    if (message.length > messageBytesMax) return false
    const pieceBytesMax = frameBytesMax - frameHeaderBytes - entryHeaderBytes
    const pieces = Math.max(1, Math.ceil(message.length / pieceBytesMax))
    const bytes = message.length + pieces * entryHeaderBytes
    // An oversized message never fits, so accept it unless the queue is already over its limit.
    // It must not lock out the messages behind it: a lost response costs its request a timeout.
    const isOversized = bytes > queueBytesMax
    const uncountedBytes = Math.min(this.#oversizedBytes, this.#oversizedEnd)
    if ((isOversized ? this.bytes : this.bytes - uncountedBytes + bytes) > queueBytesMax) return false
    if (!this.#budget.tryReserve(bytes, this.bytes)) return false
    this.bytes += bytes
    if (isOversized) {
      this.#oversizedBytes = bytes
      this.#oversizedEnd = this.bytes
    }
    this.messages++
    let at = 0
    // Every piece but the last gets its own frame. The last one may share a frame with other
    // messages.
    for (; message.length - at > pieceBytesMax; at += pieceBytesMax) {
      this.#close()
      this.#append(message, at, at + pieceBytesMax)
      this.#close()
    }
    this.#append(message, at, message.length)
    this.#openMessages++
    return true
  }

  /** Whether a frame was taken that is not written yet. */
  get isWriting(): boolean {
    return this.#underWay !== undefined
  }

  /**
   * Returns the next sealed frame, unless one is being written or nothing is queued. `written` must
   * be called afterwards.
   */
  take(version: number): Uint8Array | undefined {
    if (this.#underWay !== undefined) return undefined
    if (this.#whole.length === 0) this.#close()
    const frame = this.#whole.shift()
    if (frame === undefined) return undefined
    this.#underWay = frame
    // If no message ends in the frame, more pieces of its message follow.
    this.isWithinMessage = frame.messages === 0
    const sealed = frame.buffer.u8.subarray(0, frame.end)
    sealFrame(sealed, sealed.length, version, FrameType.messages)
    return sealed
  }

  /** Must be called when the last taken frame has been written. */
  written(): void {
    const frame = this.#underWay
    assert(frame !== undefined, 'written() requires a frame in progress')
    this.#underWay = undefined
    this.#release(frame)
    returnBuffer(frame.buffer)
  }

  /**
   * Clears the queue and returns its messages, each complete. Allowed only if no frame was taken
   * since the queue was last cleared.
   */
  giveBack(): Uint8Array[] {
    this.#close()
    const messages: Uint8Array[] = []
    const reader = new MessageReader(this.#limits.messageBytesMax, new ByteBudget(Number.POSITIVE_INFINITY))
    for (const { buffer, end } of this.#whole)
      reader.read(buffer.u8, frameHeaderBytes, end, (message) => messages.push(copyOf(message)))
    this.clear()
    return messages
  }

  /** Clears the queue and returns how many messages were lost. */
  clear(): number {
    const { messages } = this
    this.#close()
    for (const frame of this.#whole) this.#release(frame)
    if (this.#underWay !== undefined) this.#release(this.#underWay)
    this.#whole.length = 0
    // The socket may still read this buffer, so it is not reused.
    this.#underWay = undefined
    this.isWithinMessage = false
    assert(this.bytes === 0, 'An empty send queue must count 0 bytes')
    return messages
  }

  #release({ end, messages }: Frame): void {
    const bytes = end - frameHeaderBytes
    this.messages -= messages
    this.bytes -= bytes
    this.#oversizedEnd = Math.max(0, this.#oversizedEnd - bytes)
    this.#budget.release(bytes)
  }

  #append(message: Uint8Array, start: number, end: number): void {
    const continues = end < message.length
    const bytes = entryHeaderBytes + end - start
    if (this.#end + bytes > this.#limits.frameBytesMax) this.#close()
    const open = this.#bufferFor(bytes)
    putU32(open, this.#end, continues ? end - start + continuationBit : end - start)
    open.set(
      start === 0 && end === message.length ? message : message.subarray(start, end),
      this.#end + entryHeaderBytes,
    )
    this.#end += bytes
  }

  #bufferFor(bytes: number): Uint8Array {
    const before = this.#open
    const end = this.#end + bytes
    if (before !== undefined && end <= before.u8.length) return before.u8
    const powerOfTwo = 2 ** (32 - Math.clz32(end - 1))
    this.#open = takeBuffer(Math.min(this.#limits.frameBytesMax, Math.max(bufferBytesMin, powerOfTwo)))
    if (before !== undefined) {
      copyBytes(before.u8, 0, this.#open.u8, 0, this.#end)
      returnBuffer(before)
    }
    return this.#open.u8
  }

  /** Completes the open frame. */
  #close(): void {
    if (this.#open === undefined) return
    this.#whole.push({ buffer: this.#open, end: this.#end, messages: this.#openMessages })
    this.#open = undefined
    this.#openMessages = 0
    this.#end = frameHeaderBytes
  }
}
