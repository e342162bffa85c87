/**
 * Holds bytes that a job appends now and reads later. They stay in memory up to a limit, and then
 * move to a file, which is never synced. It blocks on the disk, so it runs on a job thread.
 */

import { SunwiseError } from '../../../../base/errors.ts'
import type { BufferAllocator } from '../../../../base/memory/buffer-allocator.ts'
import type { Disk, DiskFile } from '../../../../env.ts'
import { abandon } from '../../files.ts'
import { WordBuffer } from './word-buffer.ts'

export class ScratchFile {
  readonly #disk: Disk
  readonly #path: string
  readonly #wordsMax: number
  #file: DiskFile | undefined
  /** Words in the file. */
  #written = 0
  /** The words after those in the file. `reserve` appends to it. */
  readonly tail: WordBuffer

  constructor(disk: Disk, path: string, memory: BufferAllocator, wordsMax: number) {
    this.#disk = disk
    this.#path = path
    this.#wordsMax = wordsMax
    this.tail = new WordBuffer(memory)
  }

  get words(): number {
    return this.#written + this.tail.end
  }

  /** Appends `words` to the tail, and returns the first. @throws DISK_FULL, DISK_FAILED */
  reserve(words: number): number {
    const { tail } = this
    if (tail.end + words > this.#wordsMax) {
      this.#file ??= this.#disk.createNow(this.#path)
      this.#file.writeNow(tail.u8, 0, 4 * tail.end, 4 * this.#written)
      this.#written += tail.end
      tail.end = 0
    }
    return tail.append(words)
  }

  /** Appends the words [from, to) to `target`. @throws DISK_FAILED */
  read(from: number, to: number, target: WordBuffer): void {
    const start = target.append(to - from)
    const fileEnd = Math.max(from, Math.min(to, this.#written))
    const bytes = 4 * (fileEnd - from)
    if (bytes > 0 && this.#file!.readNow(target.u8, 4 * start, 4 * start + bytes, 4 * from) !== bytes) {
      throw new SunwiseError('DISK_FAILED', `Cannot read "${this.#path}": it is shorter than what was written`)
    }
    if (fileEnd === to) return
    target.i32.set(this.tail.i32.subarray(fileEnd - this.#written, to - this.#written), start + fileEnd - from)
  }

  /** Removes the file. If that fails, the next start removes it. */
  remove(): void {
    if (this.#file !== undefined) abandon(this.#disk, this.#file, this.#path)
    this.#file = undefined
  }
}
