/**
 * Computes how much data may move to a node. Say a disk has 200 MB free, and refuses the writes of
 * clients below 40 MB. If a rebuild took 160 MB, those writes would fail. So moves leave a
 * **headroom**, here 120 MB, and only the other 80 MB are **spare**. Ceph's `backfillfull` ratio
 * has the same purpose.
 *
 * The memory for table filters and indexes (../tables/table-memory.ts) has a headroom too: moves
 * stop where the status begins to warn.
 */
import { StorageLimits } from '../../../config.ts'
import { ControlWord, controlKiBMax } from '../shard-memory.ts'

/** The bytes of data that may still move to a node, and which resource limits them. They may be infinite. */
export type SpareSpace = { readonly bytes: number; readonly of: 'disk' | 'memory' }

/** Smaller indexes are mostly the fixed cost of their tables, so they predict nothing. */
const indexShareMin = 1 / 32
/** The head and the foot of a table, and the rounding to whole sectors. */
const tableOverheadBytes = 16 * 1024

/** Returns the spare space of a node whose shards have these control blocks. */
export function spareSpaceOf(controls: readonly Int32Array[]): SpareSpace {
  const disk = Math.min(...controls.map(spareDiskBytesOf))
  const memory = controls.length * Math.min(...controls.map(spareIndexedBytesOf))
  return memory < disk ? { bytes: memory, of: 'memory' } : { bytes: disk, of: 'disk' }
}

/** Returns the spare bytes of the disk, which all shards share. Infinite if its free space is not monitored. */
export function spareDiskBytesOf(control: Int32Array): number {
  if (Atomics.load(control, ControlWord.diskFull) === 1) return 0
  const spareKiB = Atomics.load(control, ControlWord.diskSpareKiB)
  const isKnown = Atomics.load(control, ControlWord.diskFreeKiB) > 0 && spareKiB < controlKiBMax
  return isKnown ? 1024 * spareKiB : Number.POSITIVE_INFINITY
}

/** Estimates how many more bytes of tables a shard can index, if they resemble those that it has. */
function spareIndexedBytesOf(control: Int32Array): number {
  const share = Atomics.load(control, ControlWord.indexPermille) / 1000
  if (share < indexShareMin) return Number.POSITIVE_INFINITY
  const tableBytes = 1024 * (Atomics.load(control, ControlWord.tableKiB) >>> 0)
  return Math.max(0, Math.floor(tableBytes * (StorageLimits.tableIndexWarnShare / share - 1)))
}

/** Returns an upper estimate of the disk space that received entries take as a table, with its indexes. */
export function tableBytesFor(entryBytes: number): number {
  return 2 * entryBytes + tableOverheadBytes
}
