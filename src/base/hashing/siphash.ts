/**
 * SipHash-2-4 (Aumasson and Bernstein, "SipHash: a fast short-input PRF", 2012). It authenticates
 * the tokens that clients carry, such as causal contexts and cursors. Without the key, a forged
 * 64-bit MAC is valid with a chance of 1 in 2^64, and each attempt costs a request.
 *
 * 64-bit words are pairs of 32-bit halves, because BigInt would allocate. The result does not
 * depend on how a message is split into updates. Do not use it for passwords or as a file digest.
 */
import { assert } from '../assert.ts'

/** Bytes of a key. */
const sipHashKeyBytes = 16
/** A multiple of 8, the size of a word. */
const pendingBytesMax = 128

/**
 * Computes MACs under one key: call `start()`, any number of updates and `finish()`, then read
 * `low` and `high`. Use one instance per thread, for one message at a time. Allocates only in the
 * constructor.
 */
export class SipHash {
  /** Low half of the last MAC, a u32. Valid until the next `finish()`. */
  low = 0
  /** High half of the last MAC, a u32. Valid until the next `finish()`. */
  high = 0
  /** The words v0 to v3 of the paper, each with its low half first. */
  readonly #state = new Int32Array(8)
  /** The initial state of every message. */
  readonly #initial = new Int32Array(8)
  /** The bytes that are not mixed into the state yet. Most messages fit, and are mixed in one call. */
  readonly #pending = new Uint8Array(pendingBytesMax + 8)
  readonly #pendingView = new DataView(this.#pending.buffer)
  #pendingBytes = 0
  /** Length of the mixed part of the message, modulo 256. */
  #mixedBytes = 0

  /** `key` has 16 bytes, which are copied. */
  constructor(key: Uint8Array) {
    assert(key.length === sipHashKeyBytes, 'A SipHash key must have 16 bytes')
    const k0Low = wordAt(key, 0)
    const k0High = wordAt(key, 4)
    const k1Low = wordAt(key, 8)
    const k1High = wordAt(key, 12)
    // "somepseudorandomlygeneratedbytes", four big-endian words.
    this.#initial[0] = k0Low ^ 0x70736575
    this.#initial[1] = k0High ^ 0x736f6d65
    this.#initial[2] = k1Low ^ 0x6e646f6d
    this.#initial[3] = k1High ^ 0x646f7261
    this.#initial[4] = k0Low ^ 0x6e657261
    this.#initial[5] = k0High ^ 0x6c796765
    this.#initial[6] = k1Low ^ 0x79746573
    this.#initial[7] = k1High ^ 0x74656462
    this.start()
  }

  /** Starts a message. Discards an unfinished one. */
  start(): void {
    for (let index = 0; index < 8; index++) this.#state[index] = this.#initial[index]!
    this.#pendingBytes = this.#mixedBytes = 0
  }

  /** Appends `bytes[start, end)`. */
  update(bytes: Uint8Array, start: number, end: number): void {
    assert(start >= 0 && start <= end && end <= bytes.length, 'The range must lie within the bytes')
    const pending = this.#pending
    for (let at = start; at < end; ) {
      let to = this.#pendingBytes
      for (const stop = Math.min(end, at + pendingBytesMax - to); at < stop; ) pending[to++] = bytes[at++]!
      this.#advanceTo(to)
    }
  }

  /** Appends four bytes: `value` modulo 2^32, little-endian. */
  updateU32(value: number): void {
    this.#pendingView.setInt32(this.#pendingBytes, value, true)
    this.#advanceTo(this.#pendingBytes + 4)
  }

  /** Appends the length of a text and its UTF-16 code units, each as four bytes. */
  updateText(text: string): void {
    this.updateU32(text.length)
    for (let index = 0; index < text.length; index++) this.updateU32(text.charCodeAt(index))
  }

  /** Ends the message and sets `low` and `high`. Call `start()` before the next update. */
  finish(): void {
    // The last word has the remaining bytes, zeros, and the length of the message.
    const bytes = this.#pendingBytes
    const last = bytes | 7
    for (let at = bytes; at < last; at++) this.#pending[at] = 0
    this.#pending[last] = this.#mixedBytes + bytes
    this.#mix(last + 1, 'last')
    const state = this.#state
    this.low = (state[0]! ^ state[2]! ^ state[4]! ^ state[6]!) >>> 0
    this.high = (state[1]! ^ state[3]! ^ state[5]! ^ state[7]!) >>> 0
  }

  /** Sets the number of pending bytes, which may exceed their maximum by three. */
  #advanceTo(bytes: number): void {
    this.#pendingBytes = bytes
    if (bytes < pendingBytesMax) return
    this.#mix(pendingBytesMax, 'more')
    this.#pendingView.setInt32(0, this.#pendingView.getInt32(pendingBytesMax))
    this.#pendingBytes -= pendingBytesMax
    this.#mixedBytes = (this.#mixedBytes + pendingBytesMax) & 0xff
  }

  /**
   * Mixes pending words into the state, with two rounds each. The last part of a message is followed
   * by four rounds without a word. The carry of a 32-bit sum is computed without a branch, as
   * `((a & b) | ((a | b) & ~sum)) >>> 31`.
   */
  #mix(bytes: number, part: 'more' | 'last'): void {
    const view = this.#pendingView
    const state = this.#state
    let v0Low = state[0]!
    let v0High = state[1]!
    let v1Low = state[2]!
    let v1High = state[3]!
    let v2Low = state[4]!
    let v2High = state[5]!
    let v3Low = state[6]!
    let v3High = state[7]!
    let sum = 0
    let swap = 0
    for (let at = 0, end = part === 'last' ? bytes + 8 : bytes; at < end; at += 8) {
      const hasWord = at < bytes
      const wordLow = hasWord ? view.getInt32(at, true) : 0
      const wordHigh = hasWord ? view.getInt32(at + 4, true) : 0
      if (!hasWord) v2Low ^= 0xff
      v3Low ^= wordLow
      v3High ^= wordHigh
      for (let rounds = hasWord ? 2 : 4; rounds > 0; rounds--) {
        // v0 += v1; v1 = (v1 <<< 13) ^ v0; v0 <<<= 32
        sum = (v0Low + v1Low) | 0
        v0High = (v0High + v1High + (((v0Low & v1Low) | ((v0Low | v1Low) & ~sum)) >>> 31)) | 0
        v0Low = sum
        swap = (v1Low << 13) | (v1High >>> 19)
        v1High = ((v1High << 13) | (v1Low >>> 19)) ^ v0High
        v1Low = swap ^ v0Low
        swap = v0Low
        v0Low = v0High
        v0High = swap
        // v2 += v3; v3 = (v3 <<< 16) ^ v2
        sum = (v2Low + v3Low) | 0
        v2High = (v2High + v3High + (((v2Low & v3Low) | ((v2Low | v3Low) & ~sum)) >>> 31)) | 0
        v2Low = sum
        swap = (v3Low << 16) | (v3High >>> 16)
        v3High = ((v3High << 16) | (v3Low >>> 16)) ^ v2High
        v3Low = swap ^ v2Low
        // v0 += v3; v3 = (v3 <<< 21) ^ v0
        sum = (v0Low + v3Low) | 0
        v0High = (v0High + v3High + (((v0Low & v3Low) | ((v0Low | v3Low) & ~sum)) >>> 31)) | 0
        v0Low = sum
        swap = (v3Low << 21) | (v3High >>> 11)
        v3High = ((v3High << 21) | (v3Low >>> 11)) ^ v0High
        v3Low = swap ^ v0Low
        // v2 += v1; v1 = (v1 <<< 17) ^ v2; v2 <<<= 32
        sum = (v2Low + v1Low) | 0
        v2High = (v2High + v1High + (((v2Low & v1Low) | ((v2Low | v1Low) & ~sum)) >>> 31)) | 0
        v2Low = sum
        swap = (v1Low << 17) | (v1High >>> 15)
        v1High = ((v1High << 17) | (v1Low >>> 15)) ^ v2High
        v1Low = swap ^ v2Low
        swap = v2Low
        v2Low = v2High
        v2High = swap
      }
      v0Low ^= wordLow
      v0High ^= wordHigh
    }
    state[0] = v0Low
    state[1] = v0High
    state[2] = v1Low
    state[3] = v1High
    state[4] = v2Low
    state[5] = v2High
    state[6] = v3Low
    state[7] = v3High
  }
}

function wordAt(bytes: Uint8Array, at: number): number {
  return bytes[at]! | (bytes[at + 1]! << 8) | (bytes[at + 2]! << 16) | (bytes[at + 3]! << 24)
}
