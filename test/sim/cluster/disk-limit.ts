/**
 * Gives a simulated disk a limited size, and tells the shard how much is free, as the disk monitor
 * of a real node does. Until the first limit, the disk is not monitored.
 */
import { writeDiskState } from '../../../src/engine/storage/space/disk-reserve.ts'
import { DiskSpace } from '../../../src/engine/storage/space/disk-space.ts'
import type { SimDisk } from '../sim-disk.ts'

export class DiskLimit {
  readonly #disk: SimDisk
  readonly #space: DiskSpace
  #isMonitored = false
  #version = 0
  /** The free bytes that moves must leave, as docs/operations/full-disk.md promises. */
  readonly headroomBytes: number
  capacityBytes = Number.POSITIVE_INFINITY
  /** The free bytes that the node has last seen. */
  freeBytes = Number.POSITIVE_INFINITY
  /** Whether the node has ever refused writes because of this limit. */
  wasFull = false

  /** The node refuses writes below `lowBytes`. */
  constructor(disk: SimDisk, lowBytes: number) {
    this.#disk = disk
    this.#space = new DiskSpace(lowBytes, 0, 0)
    this.#space.disableReserve()
    this.headroomBytes = 3 * lowBytes
  }

  /** Lets other files fill the disk, except for the headroom and `spareBytes`, which may be negative. */
  leave(spareBytes: number): void {
    this.#isMonitored = true
    this.capacityBytes = this.#disk.usedBytes + this.headroomBytes + spareBytes
    this.#disk.capacityBytes = this.capacityBytes
  }

  lift(): void {
    if (Number.isFinite(this.capacityBytes)) this.leave(Number.POSITIVE_INFINITY)
  }

  publish(control: SharedArrayBuffer, nowMs: number): void {
    if (!this.#isMonitored) return
    const space = this.#space
    const freeBytes = Math.max(0, this.capacityBytes - this.#disk.usedBytes)
    if (freeBytes > this.freeBytes) this.#version++
    this.freeBytes = freeBytes
    space.update(freeBytes, nowMs)
    this.wasFull ||= space.isFull
    writeDiskState(new Int32Array(control), {
      freeBytes,
      spareBytes: space.spareBytes(freeBytes),
      isFull: space.isFull,
      isLowOnSpace: space.isLowOnSpace(freeBytes),
      version: this.#version,
    })
  }
}
