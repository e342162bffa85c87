/** Divides a node's memory among its shards and jobs, and rejects settings that do not fit. */
import { SunwiseError } from '../base/errors.ts'
import { type Config, StorageLimits, ThreadLimits, versionSetBytesMax } from '../config.ts'
import { machineCores } from '../os/machine.ts'

type Memory = Pick<Config, 'memoryBytes' | 'shards'>

/** What a node runs beside its shards (node/node.ts: NodeOptions). */
export type NodeLayout = { readonly frontEnd: boolean; readonly isMember?: boolean }

/** Memory for a member's node thread: a share of what is left above `shardBytesMin` for each shard. */
const nodeThread = { bytesMax: 48 * 2 ** 20, share: 3 / 8, shardBytesMin: 64 * 2 ** 20 }

const segmentBytesDefault = 16 * 1024 * 1024
/** Minimum number of segments that a shard's budget must hold. */
const segmentsMin = 8

/**
 * Returns the size of a shard thread's young generation in MiB. Only HTTP requests produce much
 * garbage. Objects still in use when the young generation is full are copied, and batches are
 * large. With 64 MiB, the throughput of batches is a third higher than with 24. Single requests
 * hardly benefit.
 */
export function youngHeapMiB({ memoryBytes, shards }: Memory, listens: boolean): number {
  return listens ? Math.min(64, Math.max(24, Math.round(memoryBytes / shards / 2 ** 24))) : 12
}

/** Returns a shard's share of the memory that ring buffers, jobs and the node thread leave free. */
export function shardBudgetOf({ memoryBytes, shards }: Memory, { frontEnd, isMember }: NodeLayout): number {
  const threads = shards + (frontEnd ? 1 : 0)
  const rings = threads * threads * ThreadLimits.ringBytes
  const jobs = Math.min(jobThreads() * StorageLimits.jobMemoryBytes, memoryBytes * StorageLimits.jobMemoryShare)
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
  config: Pick<Config, 'segmentBytes' | 'memoryBytes' | 'shards' | 'valueBytesMax'>,
): number {
  if (config.segmentBytes > 0) return config.segmentBytes
  const least = leastSegmentBytes(config)
  const budget = config.memoryBytes / config.shards
  let bytes = Math.max(least, segmentBytesDefault)
  while (bytes > least && bytes * 32 > budget) bytes /= 2
  if (bytes * segmentsMin > budget) {
    const memoryMiB = Math.ceil((bytes * segmentsMin * config.shards) / (1024 * 1024))
    const message = `Cannot run ${config.shards} shards with values up to ${config.valueBytesMax} bytes in ${config.memoryBytes} bytes of memory: give at least --memory ${memoryMiB}mb, or fewer shards`
    throw new SunwiseError('BAD_CONFIG', message)
  }
  return bytes
}

/** Returns how many shards fit into this much memory with values of that size. May be 0. */
export function shardsCarriedBy(config: Pick<Config, 'memoryBytes' | 'valueBytesMax'>): number {
  return Math.floor(config.memoryBytes / (segmentsMin * leastSegmentBytes(config)))
}

/** Returns the smallest segment size that holds the largest version set. */
function leastSegmentBytes({ valueBytesMax }: Pick<Config, 'valueBytesMax'>): number {
  const needed = 2 * versionSetBytesMax(valueBytesMax)
  let bytes = segmentBytesDefault
  while (bytes < needed) bytes *= 2
  while (bytes / 2 >= needed) bytes /= 2
  return bytes
}

/** Maximum number of threads in all job pools of a process. */
function jobThreads(): number {
  return 1 + compactionThreads()
}

/** Number of threads that compact and check tables: half of the CPUs, because the others serve requests. */
export function compactionThreads(): number {
  return Math.max(1, Math.floor(machineCores() / 2))
}
