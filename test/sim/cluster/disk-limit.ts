/**
 * Gives a simulated disk a limited size, and tells the shard how much is free, as the disk monitor
 * of a real node does. Until the first limit, the disk is not monitored.
 */
import { compactionBytesOf, writeDiskState } from '../../../src/engine/storage/space/disk-reserve.ts'
import { DiskSpace } from '../../../src/engine/storage/space/disk-space.ts'
import type { SpareSpace } from '../../../src/engine/storage/space/headroom.ts'
import type { SimDisk } from '../sim-disk.ts'

export class DiskLimit {
  readonly #disk: SimDisk
  readonly #space: DiskSpace
  #isMonitored = false
  #version = 0
  readonly #slackBytesMax: number
  capacityBytes = Number.POSITIVE_INFINITY
  /** The free bytes that the node has last seen. */
  freeBytes = Number.POSITIVE_INFINITY
  /** The size of the data that the node has last seen. */
  dataBytes = 0
  /** Whether the node has ever refused writes because of this limit. */
  wasFull = false
  /** Whether other files also take the space that the node frees, so that it has no more than `leave` has left. */
  isRefilled = false
  #spareBytes = Number.POSITIVE_INFINITY

  /** The node refuses writes below `reserveBytes` plus the size of its data, of which at most `slackBytesMax` count. */
  constructor(disk: SimDisk, reserveBytes: number, slackBytesMax: number) {
    this.#disk = disk
    this.#space = new DiskSpace(reserveBytes, slackBytesMax, 0)
    this.#space.disableReserve()
    this.#space.compactionBytes = 0
    this.#slackBytesMax = slackBytesMax
  }

  get report(): SpareSpace['disk'] {
    return { ...this.#space.headroom(this.freeBytes), directory: '/data' }
  }

  /** Returns the free bytes that moves must leave on a node with this data, as docs/operations/full-disk.md promises. */
  headroomBytesWith(dataBytes: number): number {
    return 3 * (this.#space.reserveBytes + Math.min(dataBytes, this.#slackBytesMax))
  }

  /** Lets other files fill the disk, except for the headroom and `spareBytes`, which may be negative. */
  leave(spareBytes: number): void {
    this.#isMonitored = true
    this.#spareBytes = spareBytes
    this.resize(this.#leftCapacityBytes)
  }

  get #leftCapacityBytes(): number {
    const headroomBytes = this.headroomBytesWith(this.dataBytes + Math.max(0, this.#spareBytes))
    return this.#disk.usedBytes + headroomBytes + this.#spareBytes
  }

  resize(capacityBytes: number): void {
    this.capacityBytes = capacityBytes
    this.#disk.capacityBytes = this.capacityBytes
  }

  lift(): void {
    if (Number.isFinite(this.capacityBytes)) this.leave(Number.POSITIVE_INFINITY)
  }

  publish(control: SharedArrayBuffer, nowMs: number): void {
    const space = this.#space
    space.compactionBytes = compactionBytesOf([new Int32Array(control)])
    // A shard reports no data while it restarts. Other files must not take the headroom for that data meanwhile.
    if (space.compactionBytes > 0) this.dataBytes = space.compactionBytes
    if (!this.#isMonitored) return
    if (this.isRefilled && this.#leftCapacityBytes < this.capacityBytes) this.resize(this.#leftCapacityBytes)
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
