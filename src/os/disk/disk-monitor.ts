/**
 * Watches the free space on a node's disk (engine/storage/space/disk-reserve.ts) and shares it with
 * every shard. Logs when the disk is full and when it has space again. Also notices a disk that
 * hangs or is very slow, and calls it **stalled** after two seconds of slow calls.
 */
import type { SunwiseError } from '../../base/errors.ts'
import { Hysteresis } from '../../base/hysteresis.ts'
import { ControlWord, type ShardMemory, ShardState } from '../../engine/storage/shard-memory.ts'
import { compactionBytesOf, DiskReserve, writeDiskState } from '../../engine/storage/space/disk-reserve.ts'
import type { Logger } from '../../env.ts'
import { HostDisk } from './disk.ts'
import { DiskTimeline } from './disk-timeline.ts'
import { type DiskTimer, diskTimerWordsOf, hadSlowCall, isBlockedOnDisk, markBlockingCall } from './disk-timer.ts'
import type { PinnedDirectory } from './pinned-directory.ts'

const dataWords = [ControlWord.liveKiB, ControlWord.tableKiB, ControlWord.logKiB]

export type DiskMonitorOptions = {
  readonly directory: PinnedDirectory
  /** Maximum size of the reserve file, which is released on a full disk. */
  readonly reserveBytes: number
  readonly memories: () => readonly ShardMemory[]
  readonly logger: Logger
  /** Called when the disk has become full. */
  readonly becameFull: () => void
  readonly catalogTimer: DiskTimer
  /** Makes a shard probe the disk. */
  readonly probe: () => void
}

export class DiskMonitor {
  readonly #options: DiskMonitorOptions
  readonly reserve: DiskReserve
  #wasFull = false
  #lastCompactionBytes = 0
  readonly stall = new Hysteresis()
  readonly timeline = new DiskTimeline()
  /** Copies of the memory of all disk timers, as of the last tick. */
  #timers: readonly Int32Array[] = []
  /** Number of DISK_FULL errors in each shard's log, as of the last tick. */
  readonly #met: number[] = []

  constructor(options: DiskMonitorOptions) {
    this.#options = options
    const { directory, reserveBytes, logger } = options
    const reserveOptions = {
      disk: new HostDisk(directory),
      reserveBytes,
      dataBytes: () => this.#dataBytes(),
      compactionBytes: () => this.#compactionBytes(),
      changed: (reserve: DiskReserve) => this.#notify(reserve),
      report: (error: SunwiseError) =>
        logger.emit('node.error', { what: 'Cannot monitor or reserve disk space', error: error.message }),
    }
    this.reserve = new DiskReserve(reserveOptions, performance.now())
  }

  /** Writes the disk's state into the memory of a new shard. */
  show({ control }: ShardMemory): void {
    writeDiskState(new Int32Array(control), this.reserve)
  }

  /** Updates the free space after a job, before the next one starts. */
  jobEnded(error: SunwiseError | undefined): void {
    if (error?.code === 'DISK_FULL') this.onDiskFull()
    else this.reserve.tick(performance.now())
  }

  /** Records a DISK_FULL error, which is more reliable than the number of free bytes. */
  onDiskFull(): void {
    this.reserve.onDiskFull(performance.now())
  }

  /** Must be called twice a second. */
  tick(): void {
    this.#sampleSpeed()
    let hasMet = false
    for (const [shard, { control }] of this.#options.memories().entries()) {
      const met = Atomics.load(new Int32Array(control), ControlWord.diskFullErrors)
      if (met !== (this.#met[shard] ?? 0) && met !== 0) hasMet = true
      this.#met[shard] = met
    }
    if (hasMet) this.onDiskFull()
    else this.reserve.tick(performance.now())
  }

  /** Returns the timeline, after marking the calls that block a shard right now. `nowMs` is monotonic. */
  currentTimeline(nowMs: number): DiskTimeline {
    for (const { control } of this.#options.memories())
      markBlockingCall(diskTimerWordsOf(control), this.timeline, nowMs)
    return this.timeline
  }

  close(): Promise<void> {
    return new Promise((resolve) => this.reserve.close(resolve))
  }

  #sampleSpeed(): void {
    const { catalogTimer, memories, probe } = this.#options
    const before = this.#timers
    const shared = [catalogTimer.words, ...memories().map(({ control }) => diskTimerWordsOf(control))]
    this.#timers = shared.map((words) => words.slice())
    this.stall.sample(before.some((words, index) => hadSlowCall(words, this.#timers[index]!)))
    // Requests for probes would pile up at a thread that is blocked.
    if (this.stall.isInDoubt && !this.#timers.some(isBlockedOnDisk)) probe()
  }

  /** Returns an upper estimate: the data in memory and in tables, plus the log of this process run. */
  #dataBytes(): number {
    let kibibytes = 0
    for (const memory of this.#options.memories()) {
      const control = new Int32Array(memory.control)
      for (const word of dataWords) kibibytes += Atomics.load(control, word) >>> 0
    }
    return 1024 * kibibytes
  }

  /** A shard that restarts shows no data until it is up, which must not end the state of a full disk. */
  #compactionBytes(): number {
    const controls = this.#options.memories().map(({ control }) => new Int32Array(control))
    const areUp = controls.every((control) => Atomics.load(control, ControlWord.state) === ShardState.up)
    this.#lastCompactionBytes = Math.max(compactionBytesOf(controls), areUp ? 0 : this.#lastCompactionBytes)
    return this.#lastCompactionBytes
  }

  #notify(reserve: DiskReserve): void {
    const { memories, directory, logger, becameFull } = this.#options
    for (const { control } of memories()) writeDiskState(new Int32Array(control), reserve)
    if (reserve.isFull === this.#wasFull) return
    this.#wasFull = reserve.isFull
    if (reserve.isFull) becameFull()
    logger.emit(reserve.isFull ? 'disk.full' : 'disk.freed', {
      freeBytes: reserve.freeBytes,
      directory: directory.path,
    })
  }
}
