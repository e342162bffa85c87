/**
 * Reads a table that is about to be replaced, although some of its sectors may be unreadable. Such
 * sectors read as zeros. Their blocks then fail their checksums, like any other damaged block.
 */
import { SunwiseError } from '../../../../base/errors.ts'
import type { JobWorld } from '../../../../env.ts'
import { abandon } from '../../files.ts'

/** The kernel reads whole pages, so one bad sector fails all reads of its page. */
const pageBytes = 4096

export class SalvageReader {
  readonly path: string
  readonly #world: JobWorld
  readonly #handle: number
  readonly #probePath: string
  #hasProbed = false

  /** `probePath` names a file that does not exist. The reader may create and remove it. */
  constructor(world: JobWorld, path: string, handle: number, probePath: string) {
    this.#world = world
    this.path = path
    this.#handle = handle
    this.#probePath = probePath
  }

  /** Like `DiskFile.readNow`. @throws DISK_FAILED if the whole disk fails */
  readNow(buffer: Uint8Array, start: number, end: number, at: number): number {
    const read = this.#tryRead(buffer, start, end, at)
    if (read !== undefined) return read
    if (!this.#hasProbed) this.#probe()
    for (let from = start; from < end; ) {
      const offset = at + from - start
      const to = Math.min(end, from + pageBytes - (offset % pageBytes))
      buffer.fill(0, from + (this.#tryRead(buffer, from, to, offset) ?? 0), to)
      from = to
    }
    return end - start
  }

  #tryRead(buffer: Uint8Array, start: number, end: number, at: number): number | undefined {
    try {
      return this.#world.disk.readHandleNow(this.#handle, buffer, start, end, at)
    } catch (error) {
      if (error instanceof SunwiseError && error.code === 'DISK_FAILED') return undefined
      throw error
    }
  }

  /**
   * Throws unless the disk can write, sync and read another file. A disk that fails as a whole may
   * come back with all its data, and other replicas may use the same storage.
   */
  #probe(): void {
    const file = this.#world.disk.createNow(this.#probePath)
    try {
      const page = new Uint8Array(pageBytes)
      file.writeNow(page, 0, pageBytes, 0)
      file.syncNow()
      file.readNow(page, 0, pageBytes, 0)
      this.#hasProbed = true
    } finally {
      abandon(this.#world.disk, file, this.#probePath)
    }
  }
}
