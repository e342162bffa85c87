/** Plans the memory of a process, and divides a node's budget among its shards and jobs. */
import { SunwiseError } from '../base/errors.ts'
import { type Config, Limits, StorageLimits, ThreadLimits, versionSetBytesMax } from '../config.ts'
import { machineCores, machineMemoryBytes } from '../os/machine.ts'

type Memory = Pick<Config, 'memoryBytes' | 'shards'>

/** What a node runs beside its shards (node/node.ts: NodeOptions). */
export type NodeLayout = { readonly frontEnd: boolean; readonly isMember?: boolean }

/** Memory for a member's node thread: a share of what is left above `shardBytesMin` for each shard. */
const nodeThread = { bytesMax: 48 * 2 ** 20, share: 3 / 8, shardBytesMin: 64 * 2 ** 20 }

const segmentBytesDefault = 16 * 1024 * 1024
/** Minimum number of segments that a shard's budget must hold. */
const segmentsMin = 8

/** The number of shards whose threads the fixed part of the plan covers. */
export const shardsInBase = 2
/** A smaller budget does not cover a member's node thread and hash trees, so it saves nothing. */
export const memberMemoryBytesMin = 256 * 2 ** 20
/** A budget of this size pays for one compaction thread. */
const bytesPerCompactionThread = 256 * 2 ** 20

type PlanOptions = Partial<Pick<Config, 'shards' | 'valueBytesMax'>> & { readonly isMember?: boolean | undefined }

/**
 * Returns the **memory plan**: the maximum resident memory of a process in bytes, without the heap
 * of an embedding application. It is the budget plus a tenth, plus the runtime and its threads. A
 * member needs a tenth more, and copies large values on their way to the replicas.
 */
export function residentBytesMax(memoryBytes: number, options: PlanOptions = {}): number {
  const { shards = shardsInBase, valueBytesMax = Limits.valueBytesDefault, isMember = false } = options
  const threadBytes = 220e6 + 60e6 * Math.max(0, shards - shardsInBase)
  if (!isMember) return Math.round(1.1 * memoryBytes + threadBytes)
  const copiedBytes = 40 * Math.max(0, valueBytesMax - Limits.valueBytesDefault)
  return Math.round(1.1 * (1.1 * Math.max(memberMemoryBytesMin, memoryBytes) + threadBytes)) + copiedBytes
}

/** Returns the flag for advice to raise the memory, with the limit to raise if that is too low. */
export function largerMemoryText(memoryMiB: number, options: PlanOptions): string {
  const bytes = residentBytesMax(memoryMiB * 2 ** 20, options)
  const limit = bytes > machineMemoryBytes() ? ` in a machine or container of ${Math.ceil(bytes / 2 ** 20)}mb` : ''
  return `--memory ${memoryMiB}mb${limit}`
}

/**
 * Returns the size of a shard thread's young generation in MiB. Only HTTP requests produce much
 * garbage. Objects still in use when the young generation is full are copied, and batches are
 * large. With 64 MiB, the throughput of batches is a third higher than with 24. Single requests
 * hardly benefit. A shard with little memory uses nearly all of its share, so a larger young
 * generation would take the process above its plan.
 */
export function youngHeapMiB({ memoryBytes, shards }: Memory, listens: boolean): number {
  const shareMiB = memoryBytes / shards / 2 ** 20
  return listens && shareMiB >= 128 ? Math.min(64, Math.max(24, Math.round(shareMiB / 16))) : 12
}

/** Returns a shard's share of the memory that ring buffers, jobs and the node thread leave free. */
export function shardBudgetOf({ memoryBytes, shards }: Memory, { frontEnd, isMember }: NodeLayout): number {
  const threads = shards + (frontEnd ? 1 : 0)
  const rings = threads * threads * ThreadLimits.ringBytes
  const jobThreads = 1 + compactionThreads({ memoryBytes, shards })
  const jobs = Math.min(jobThreads * StorageLimits.jobMemoryBytes, memoryBytes * StorageLimits.jobMemoryShare)
  // `residentBytesMax` allows for two busy threads. Beside two shards, a member's node thread is a third.
  const spare = isMember === true && shards > 1 ? Math.max(0, memoryBytes - shards * nodeThread.shardBytesMin) : 0
  const heap = Math.min(nodeThread.bytesMax, nodeThread.share * spare)
  return Math.floor((memoryBytes - rings - jobs - heap) / shards)
}

/**
 * Returns the segment size in bytes. Default: large enough for the largest version set, and small
 * enough that the budget holds eight segments.
 * @throws BAD_CONFIG
 */
export function segmentBytesOf(
  config: Pick<Config, 'segmentBytes' | 'memoryBytes' | 'shards' | 'valueBytesMax'> & PlanOptions,
): number {
  if (config.segmentBytes > 0) return config.segmentBytes
  const least = leastSegmentBytes(config)
  const budget = config.memoryBytes / config.shards
  let bytes = Math.max(least, segmentBytesDefault)
  while (bytes > least && bytes * 32 > budget) bytes /= 2
  if (bytes * segmentsMin > budget) {
    const memoryMiB = Math.ceil(leastMemoryBytes(config) / 2 ** 20)
    const message = `Cannot run ${config.shards} shards with values up to ${config.valueBytesMax} bytes in ${config.memoryBytes} bytes of memory: give at least ${largerMemoryText(memoryMiB, config)}, or fewer shards`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  return bytes
}

/** Returns how many shards fit into this much memory with values of that size. May be 0. */
export function shardsCarriedBy(config: Pick<Config, 'memoryBytes' | 'valueBytesMax'>): number {
  return Math.floor(config.memoryBytes / (segmentsMin * leastSegmentBytes(config)))
}

/** Returns the least memory for these shards with values of that size. */
export function leastMemoryBytes(config: Pick<Config, 'shards' | 'valueBytesMax'>): number {
  return config.shards * segmentsMin * leastSegmentBytes(config)
}

/** Returns the smallest segment size that holds the largest version set. */
function leastSegmentBytes({ valueBytesMax }: Pick<Config, 'valueBytesMax'>): number {
  const needed = 2 * versionSetBytesMax(valueBytesMax)
  let bytes = segmentBytesDefault
  while (bytes < needed) bytes *= 2
  while (bytes / 2 >= needed) bytes /= 2
  return bytes
}

/**
 * Returns the number of threads that compact and check tables: half of the CPUs, because the others
 * serve requests. A small node on a large machine gets only as many as its memory plan covers.
 */
export function compactionThreads({ memoryBytes, shards }: Memory): number {
  const planned = Math.max(Math.ceil(shards / 2), memoryBytes / bytesPerCompactionThread)
  return Math.max(1, Math.floor(Math.min(machineCores() / 2, planned)))
}
