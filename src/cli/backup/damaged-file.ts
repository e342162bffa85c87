/**
 * Finds the intact frames in the file of a damaged backup (backup-format.ts). The checksum of a
 * frame depends on the one that is stored just before it, so each frame can be checked by itself.
 *
 * It reads through the page cache, because that may still have bytes which the device has lost.
 */
import { type FileHandle, open } from 'node:fs/promises'
import {
  BackupBytes,
  checksumOf,
  decodeFrameHead,
  digestOf,
  FrameKind,
  headerShapes,
  payloadMagic,
  preambleOf,
} from './backup-format.ts'
import { contentOfPayload, damaged } from './backup-frame-reader.ts'

/** A disk fails to read whole blocks of this size. */
const blockBytes = 4096
const searchBytes = 1024 * 1024
/** The frame of a bucket's settings is much smaller. */
const settingsFrameBytesMax = 4096

/** `previous` is the checksum that the frame continues. */
export type FramePlace = { readonly start: number; readonly previous: Buffer }

type Frame = FramePlace & {
  readonly kind: number
  readonly end: number
  readonly payload: Buffer
  /** Computed from the frame. `isRight` says whether the file has the same. */
  readonly checksum: Buffer
  readonly isRight: boolean
}

export type IntactFrame = Omit<Frame, 'payload' | 'isRight'> & {
  readonly content: Buffer
  /** What lies between the intact frame before and this one. Only `unknown` bytes can begin another section. */
  readonly gap: 'none' | 'rows' | 'unknown'
}

export class DamagedFile {
  readonly where: string
  readonly size: number
  readonly #handle: FileHandle

  private constructor(file: string, handle: FileHandle, size: number) {
    this.where = `"${file}"`
    this.#handle = handle
    this.size = size
  }

  static async open(file: string): Promise<DamagedFile> {
    const handle = await open(file)
    return new DamagedFile(file, handle, (await handle.stat()).size)
  }

  /** Returns the version that either half of the preamble shows. */
  async version(): Promise<number | undefined> {
    const stored = await this.#read(0, BackupBytes.preamble)
    const versionBy = (halfOf: (preamble: Buffer) => Buffer): number | undefined =>
      headerShapes.keys().find((version) => halfOf(preambleOf(version)).equals(halfOf(stored)))
    return versionBy(lastChecksumIn) ?? versionBy((preamble) => preamble.subarray(0, -BackupBytes.checksum))
  }

  /** Yields the intact frames in their order. */
  async *frames(): AsyncGenerator<IntactFrame, void> {
    const version = await this.version()
    let previous = version === undefined ? undefined : lastChecksumIn(preambleOf(version))
    let gap: IntactFrame['gap'] = 'none'
    for (let start: number = BackupBytes.preamble; start < this.size; ) {
      const frame = await this.#frameAt(start, previous)
      // If the next frame continues the computed checksum, only the stored one is damaged.
      if (frame !== undefined && (frame.isRight || (await this.#frameAt(frame.end, frame.checksum))?.isRight)) {
        const { payload, isRight: _, ...intact } = frame
        yield { ...intact, content: await contentOfPayload(payload), gap }
        gap = 'none'
        previous = frame.checksum
        start = frame.end
        continue
      }
      // Search only if the length is damaged too, because a payload may hold a value that is itself a backup.
      const isOneFrame = frame !== undefined && (await this.#frameAt(frame.end))?.isRight === true
      gap = isOneFrame && frame.payload.length > settingsFrameBytesMax ? 'rows' : 'unknown'
      previous = undefined
      start = isOneFrame ? frame.end : await this.#searchAfter(start)
    }
  }

  /** Reads a frame of `frames` again. @throws BACKUP_CORRUPT */
  async contentAt({ start, previous, checksum }: FramePlace & { readonly checksum: Buffer }): Promise<Buffer> {
    const frame = await this.#frameAt(start, previous)
    if (frame?.checksum.equals(checksum)) return await contentOfPayload(frame.payload)
    throw damaged(this.where, 'it has changed while it was read')
  }

  /** Returns the position of the next intact frame, or the size of the file. */
  async #searchAfter(position: number): Promise<number> {
    for (let from = position + 1; from < this.size; from += searchBytes) {
      const bytes = await this.#read(from + BackupBytes.frameHead, searchBytes + payloadMagic.length - 1)
      for (let found = bytes.indexOf(payloadMagic); found >= 0; found = bytes.indexOf(payloadMagic, found + 1))
        if ((await this.#frameAt(from + found))?.isRight) return from + found
    }
    return this.size
  }

  /** Returns undefined if the bytes at `start` cannot be a frame. By default it continues the stored checksum. */
  async #frameAt(start: number, continued?: Buffer): Promise<Frame | undefined> {
    const head = await this.#read(start, BackupBytes.frameHead)
    const { kind, length } = decodeFrameHead(head)
    const end = start + head.length + length + BackupBytes.checksum
    if (kind > FrameKind.trailer || length > BackupBytes.payloadMax || end > this.size) return undefined
    const previous = continued ?? (await this.#read(start - BackupBytes.checksum, BackupBytes.checksum))
    const rest = await this.#read(start + head.length, length + BackupBytes.checksum)
    const payload = rest.subarray(0, length)
    const checksum = checksumOf(previous, head, await digestOf(payload))
    return { kind, start, end, previous, payload, checksum, isRight: checksum.equals(lastChecksumIn(rest)) }
  }

  /** Returns zeros for unreadable blocks, and after the end of the file. */
  async #read(start: number, length: number): Promise<Buffer<ArrayBuffer>> {
    const bytes = Buffer.alloc(length)
    let isByBlock = false
    for (let filled = 0; filled < length; ) {
      const position = start + filled
      const wanted: number = Math.min(length - filled, isByBlock ? blockBytes - (position % blockBytes) : length)
      try {
        const { bytesRead } = await this.#handle.read(bytes, filled, wanted, position)
        if (bytesRead === 0) break
        filled += bytesRead
      } catch (error) {
        if (Object(error).code !== 'EIO') throw error
        if (isByBlock) filled += wanted
        isByBlock = true
      }
    }
    return bytes
  }

  [Symbol.dispose](): void {
    // The file was only read, so a failure loses nothing.
    this.#handle.close().catch(() => undefined)
  }
}

const lastChecksumIn = (bytes: Buffer): Buffer => bytes.subarray(-BackupBytes.checksum)
