/**
 * Reads files from their device, as `dd iflag=direct` does. Every check of stored bytes reads in
 * this way. The page cache may keep a file for weeks, so a check that read the cache would not see
 * a bit that has flipped on the disk. Direct reads also add nothing to the cache, so they displace
 * no page that requests use.
 *
 * If a system or a file system has no direct reads, the cache is read instead.
 */
import { closeSync, constants, openSync, readSync } from 'node:fs'
import { assert } from '../../base/assert.ts'
import type { DiskFile } from '../../env.ts'
import { diskError, HostDisk } from './disk.ts'

/** The flags that open a file for direct reads. Undefined if the system has none. */
export const directFlags = constants.O_DIRECT === undefined ? undefined : constants.O_RDONLY | constants.O_DIRECT
/** A direct read must cover whole blocks of the device. This is a multiple of every common block size. */
export const blockBytes = 64 * 1024
/** The size of the largest direct read. */
export const chunkBytesMax = 16 * blockBytes

/** A direct read needs aligned memory, and V8 gives a resizable buffer whole pages. */
export const newAlignedBuffer = (): Buffer =>
  Buffer.from(new ArrayBuffer(chunkBytesMax, { maxByteLength: chunkBytesMax }))

/** Whether an error means that there are no direct reads. Some file systems refuse the flag, and others the read. */
export const isRefusal = (error: unknown): boolean => ['EINVAL', 'ENOTSUP'].includes(Object(error).code)

/** A disk for checks. The files of `openNow` read from the device, and support only `readNow`. */
export class DeviceDisk extends HostDisk {
  override openNow(path: string): DiskFile {
    const cached = super.openNow(path)
    try {
      return directFlags === undefined ? cached : new DeviceFile(cached, openSync(this.resolve(path), directFlags))
    } catch (error) {
      if (isRefusal(error)) return cached
      cached.close()
      throw diskError('open', path, error)
    }
  }
}

/**
 * The blocks that this thread has read last: the bytes from `start` to `end` of `file`. The kernel
 * does not read ahead of a direct read, so without them each small read would wait for the device.
 */
const latest = { file: undefined as DeviceFile | undefined, start: 0, end: 0 }
let latestBytes: Buffer | undefined

class DeviceFile implements DiskFile {
  readonly path: string
  readonly handle: number
  readonly #cached: DiskFile
  #descriptor: number | undefined

  constructor(cached: DiskFile, descriptor: number) {
    this.path = cached.path
    this.handle = cached.handle
    this.#cached = cached
    this.#descriptor = descriptor
  }

  sizeNow(): number {
    return this.#cached.sizeNow()
  }

  readNow(buffer: Uint8Array, start: number, end: number, at: number): number {
    assert(start >= 0 && start <= end && end <= buffer.length && at >= 0, 'A range must lie within its buffer')
    if (this.#descriptor === undefined) return this.#cached.readNow(buffer, start, end, at)
    try {
      return this.#readDirectly(this.#descriptor, buffer.subarray(start, end), at)
    } catch (error) {
      if (!isRefusal(error)) throw diskError('read', this.path, error)
      this.#closeDescriptor()
      return this.#cached.readNow(buffer, start, end, at)
    }
  }

  #readDirectly(descriptor: number, target: Uint8Array, at: number): number {
    latestBytes ??= newAlignedBuffer()
    let copied = 0
    while (copied < target.length) {
      const position = at + copied
      if (latest.file !== this || position < latest.start || position >= latest.end) {
        const start = position - (position % blockBytes)
        const length = Math.min(chunkBytesMax, blockBytes * Math.ceil((at + target.length - start) / blockBytes))
        // A read that fails may have overwritten some of the bytes.
        latest.file = undefined
        const end = start + readSync(descriptor, latestBytes, 0, length, start)
        Object.assign(latest, { file: this, start, end })
        if (position >= end) break
      }
      copied += latestBytes.copy(target, copied, position - latest.start, latest.end - latest.start)
    }
    return copied
  }

  readonly read = unsupported
  readonly writeNow = unsupported
  readonly sync = unsupported
  readonly syncNow = unsupported

  close(): void {
    this.#closeDescriptor()
    this.#cached.close()
  }

  #closeDescriptor(): void {
    const descriptor = this.#descriptor
    this.#descriptor = undefined
    if (descriptor !== undefined) closeSync(descriptor)
  }
}

function unsupported(): void {
  assert(false, 'A check must only use readNow')
}
