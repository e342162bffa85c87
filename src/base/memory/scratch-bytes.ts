/** Memory for one short-lived byte array at a time. It keeps a view for each length, so it seldom allocates. */

/** Longer arrays get memory of their own. */
export const scratchBytesMax = 4096

export class ScratchBytes {
  /** The memory behind all views, as words. */
  readonly i32 = new Int32Array(scratchBytesMax / 4)
  readonly #views: (Uint8Array | undefined)[] = new Array(scratchBytesMax + 1).fill(undefined)

  /** Returns an array with undefined content. It is valid until the next call. */
  of(bytes: number): Uint8Array {
    if (bytes > scratchBytesMax) return new Uint8Array(bytes)
    this.#views[bytes] ??= new Uint8Array(this.i32.buffer, 0, bytes)
    return this.#views[bytes]
  }
}
