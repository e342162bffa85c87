/**
 * Writes and syncs a small file, so that a disk is timed although it gets few requests. Without the
 * probe, a slow disk would look healthy as soon as the other nodes avoid it.
 */
import { close, constants as modes, open, unlink, write } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { StorageLimits } from '../../config.ts'
import type { DiskTimer } from './disk-timer.ts'
import { inheritOwner } from './file-owner.ts'
import { checkPinned, type PinnedDirectory } from './pinned-directory.ts'
import { fdatasync } from './syncs.ts'

const sector = new Uint8Array(512)

export class DiskProbe {
  readonly #directory: PinnedDirectory
  readonly #timer: DiskTimer
  #isRunning = false

  constructor(directory: PinnedDirectory, timer: DiskTimer) {
    this.#directory = directory
    this.#timer = timer
  }

  /** Does nothing while the last probe is pending. Never rejects. */
  async run(): Promise<void> {
    if (this.#isRunning || checkPinned(this.#directory) !== undefined) return
    this.#isRunning = true
    // Only the time matters here. The log and the tables report a disk that is full or fails.
    await this.#writeFile(join(this.#directory.path, 'probe')).catch(() => {})
    this.#isRunning = false
  }

  async #writeFile(path: string): Promise<void> {
    const descriptor = await this.#timed(
      promisify(open)(path, modes.O_WRONLY | modes.O_CREAT | modes.O_NOFOLLOW, 0o600),
    )
    try {
      inheritOwner(path)
      await this.#timed(promisify(write)(descriptor, sector))
      await this.#timed(promisify(fdatasync)(descriptor))
    } finally {
      await this.#timed(promisify(close)(descriptor))
      await this.#timed(promisify(unlink)(path))
    }
  }

  #timed<Result>(pending: Promise<Result>): Promise<Result> {
    const call = this.#timer.begin(StorageLimits.diskSlowMs)
    return pending.finally(() => this.#timer.end(call))
  }
}
