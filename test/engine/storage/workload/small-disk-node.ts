/** A checked node on a disk of limited size, with the disk reserve that a real node has. */
import assert from 'node:assert/strict'
import { ControlWord } from '../../../../src/engine/storage/shard-memory.ts'
import { compactionBytesOf, DiskReserve, writeDiskState } from '../../../../src/engine/storage/space/disk-reserve.ts'
import type { WriteRequestOptions } from '../../../../src/model/requests.ts'
import { SimCrash } from '../../../sim/sim-disk.ts'
import { CheckedNode, tickMs } from './checked-node.ts'

const KiB = 1024
const pollIntervalMs = 500

type SmallDiskOptions = {
  readonly seed: number
  readonly capacityBytes: number
  readonly reserveBytes?: number
  readonly shards?: number
  readonly budgetBytes?: number
  readonly segmentBytes?: number
}

export class SmallDiskNode extends CheckedNode {
  reserve!: DiskReserve
  readonly #reserveBytes: number
  #pollAtMs = 0
  #diskFullErrors = 0

  constructor(options: SmallDiskOptions) {
    super({
      segmentBytes: 16 * KiB,
      segments: 24,
      budgetBytes: 128 * KiB,
      durabilities: ['sync'],
      exceedsMemory: true,
      jobsPerTick: Infinity,
      refusalCodes: ['DISK_FULL', 'STORE_FULL', 'OVERLOADED'],
      reportCodes: ['DISK_FULL'],
      ...options,
    })
    this.#reserveBytes = options.reserveBytes ?? 128 * KiB
    this.start()
  }

  get freeBytes(): number {
    return this.disk.capacityBytes - this.disk.usedBytes
  }

  get bytesOfTables(): number {
    return this.fixture.shards.reduce((sum, { store }) => sum + store.tables.fileBytes, 0)
  }

  get liveKeys(): string[] {
    return [...this.keys.values()].filter(({ present }) => present.versions.length > 0).map(({ name }) => name)
  }

  protected override createProcess(): void {
    super.createProcess()
    const { disk, clock, fixture, jobs } = this
    this.#diskFullErrors = 0
    this.#pollAtMs = clock.monotonicMs()
    this.reserve = new DiskReserve(
      {
        disk,
        reserveBytes: this.#reserveBytes,
        dataBytes: () => Infinity,
        compactionBytes: () => compactionBytesOf(fixture.memories.map(({ control }) => new Int32Array(control))),
        changed: (state) => {
          for (const { control } of fixture.memories) writeDiskState(new Int32Array(control), state)
        },
        report: (error) => {
          if (!(error instanceof SimCrash)) assert.fail(error)
        },
      },
      clock.monotonicMs(),
    )
    const run = jobs.run.bind(jobs)
    jobs.run = (kind, input, done) =>
      run(kind, input, (error, output) => {
        if (error?.code === 'DISK_FULL') this.count('jobsWithoutSpace')
        this.#updateReserve(error?.code === 'DISK_FULL')
        done(error, output)
      })
  }

  override tick(durationMs?: number): void {
    super.tick(durationMs)
    if (this.clock.monotonicMs() < this.#pollAtMs) return
    this.#pollAtMs = this.clock.monotonicMs() + pollIntervalMs
    const counts = this.fixture.memories.map(({ control }) => new Int32Array(control)[ControlWord.diskFullErrors]!)
    const errors = counts.reduce((sum, count) => sum + count)
    this.#updateReserve(errors !== this.#diskFullErrors)
    this.#diskFullErrors = errors
  }

  #updateReserve(wasDiskFull: boolean): void {
    if (wasDiskFull) this.reserve.onDiskFull(this.clock.monotonicMs())
    else this.reserve.tick(this.clock.monotonicMs())
  }

  pass(durationMs: number): void {
    for (let passedMs = 0; passedMs < durationMs; passedMs += tickMs) this.tick()
  }

  /** Writes, and retries while the node is overloaded. Returns the code of a final refusal. */
  put(key: string, value: string | undefined, options: WriteRequestOptions = {}): string | undefined {
    for (let tries = 0; ; tries++) {
      const result = this.write(this.key(key), value, options)
      this.settle()
      if (result.error?.code !== 'OVERLOADED' || tries === 100) return result.error?.code
      this.pass(100)
    }
  }

  delete(key: string, options?: WriteRequestOptions): string | undefined {
    return this.put(key, undefined, options)
  }

  /** Runs `work`. If a planned crash interrupts it, cuts the power and restarts the node. */
  surviving(work: () => void): void {
    try {
      work()
      this.checkResponses()
    } catch (error) {
      if (!(error instanceof SimCrash)) throw error
      this.crash('power')
    }
  }
}
