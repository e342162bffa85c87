/**
 * Watches the free space on a node's disk (storage/space/disk-keeper.ts) and shares it with every
 * shard. Logs when the disk is full and when it has room again.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { ControlWord, type ShardMemory } from '../../storage/shard-memory.ts'
import { DiskKeeper, writeDiskState } from '../../storage/space/disk-keeper.ts'
import { HostDisk } from './disk.ts'
import type { PinnedDirectory } from './pinned-directory.ts'

const dataWords = [ControlWord.liveKiB, ControlWord.tableKiB, ControlWord.logKiB]

export type DiskWatchOptions = {
  readonly directory: PinnedDirectory
  /** Maximum size of the reserve file, which is released on a full disk. */
  readonly reserveBytes: number
  readonly memories: () => readonly ShardMemory[]
  readonly log: (line: string) => void
  /** Called when the disk has become full. */
  readonly becameFull: () => void
}

export class DiskWatch {
  readonly #options: DiskWatchOptions
  readonly #keeper: DiskKeeper
  #wasFull = false
  /** Number of DISK_FULL errors in each shard's log, as of the last tick. */
  readonly #met: number[] = []

  constructor(options: DiskWatchOptions) {
    this.#options = options
    const { directory, reserveBytes, log } = options
    const keeperOptions = {
      disk: new HostDisk(directory),
      reserveBytes,
      dataBytes: () => this.#dataBytes(),
      changed: (keeper: DiskKeeper) => this.#tell(keeper),
      report: (error: SunwiseError) => log(`Cannot monitor or reserve disk space: ${error.message}`),
    }
    this.#keeper = new DiskKeeper(keeperOptions, performance.now())
  }

  get isFull(): boolean {
    return this.#keeper.isFull
  }

  /** Writes the disk's state into the memory of a new shard. */
  show({ control }: ShardMemory): void {
    writeDiskState(new Int32Array(control), this.#keeper)
  }

  /** Updates the free space after a job, before the next one starts. */
  jobEnded(error: SunwiseError | undefined): void {
    if (error?.code === 'DISK_FULL') this.met()
    else this.#keeper.tick(performance.now())
  }

  /** Notes a DISK_FULL error, which is more reliable than the number of free bytes. */
  met(): void {
    this.#keeper.met(performance.now())
  }

  /** Must be called regularly. */
  tick(): void {
    let hasMet = false
    for (const [shard, { control }] of this.#options.memories().entries()) {
      const met = Atomics.load(new Int32Array(control), ControlWord.diskFullMet)
      if (met !== (this.#met[shard] ?? 0) && met !== 0) hasMet = true
      this.#met[shard] = met
    }
    if (hasMet) this.met()
    else this.#keeper.tick(performance.now())
  }

  close(): Promise<void> {
    return new Promise((resolve) => this.#keeper.close(resolve))
  }

  /** Returns an upper estimate: the data in memory and in tables, plus the log of this run. */
  #dataBytes(): number {
    let kibibytes = 0
    for (const memory of this.#options.memories()) {
      const control = new Int32Array(memory.control)
      for (const word of dataWords) kibibytes += Atomics.load(control, word) >>> 0
    }
    return 1024 * kibibytes
  }

  #tell(keeper: DiskKeeper): void {
    const { memories, directory, log, becameFull } = this.#options
    for (const { control } of memories()) writeDiskState(new Int32Array(control), keeper)
    if (keeper.isFull === this.#wasFull) return
    this.#wasFull = keeper.isFull
    const free = `${Math.floor(keeper.freeBytes / (1024 * 1024))} MiB are free in "${directory.path}"`
    if (keeper.isFull) {
      becameFull()
      log(
        `The disk is full: ${free}. Writes that add data fail with DISK_FULL; reads and deletes still work. ` +
          'Free some space, or delete data',
      )
    } else log(`The disk has space again: ${free}. Writes are accepted`)
  }
}
