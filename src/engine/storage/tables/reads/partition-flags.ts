/**
 * Flags of a shard's partitions that every thread can read: one bit each in the control block of
 * the shard's tables (table-view.ts). Only the shard thread sets them.
 */
import { Limits } from '../../../../config.ts'
import { ViewWord } from './table-view.ts'

export class PartitionFlags {
  readonly #control: Int32Array

  /** `control` belongs to the shard's TableMemory. */
  constructor(control: SharedArrayBuffer) {
    this.#control = new Int32Array(control)
  }

  /** Whether a partition lost data here and has not restored it from other replicas yet. */
  isResyncing(partition: number): boolean {
    return this.#has(ViewWord.resyncing, partition)
  }

  /** Whether a damaged table may hold data for a partition. */
  isDamaged(partition: number): boolean {
    return this.#has(ViewWord.damaged, partition)
  }

  /** Whether any partition is resyncing or damaged. */
  get isAnySet(): boolean {
    for (let word = 0; word < Limits.partitions / 32; word++)
      if (this.#control[ViewWord.resyncing + word] !== 0 || this.#control[ViewWord.damaged + word] !== 0) return true
    return false
  }

  setDamaged(partition: number, isDamaged: boolean): void {
    this.#set(ViewWord.damaged, partition, isDamaged)
  }

  setResyncing(partition: number, isResyncing: boolean): void {
    this.#set(ViewWord.resyncing, partition, isResyncing)
  }

  #has(first: number, partition: number): boolean {
    return (Atomics.load(this.#control, first + (partition >>> 5)) & (1 << (partition & 31))) !== 0
  }

  #set(first: number, partition: number, isSet: boolean): void {
    const word = first + (partition >>> 5)
    if (isSet) Atomics.or(this.#control, word, 1 << (partition & 31))
    else Atomics.and(this.#control, word, ~(1 << (partition & 31)))
  }
}
