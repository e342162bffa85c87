/** Completes and checks the settings of a node. */
import { SunwiseError } from '../base/errors.ts'
import { type Config, ConfigDefaults, Limits, ThreadLimits } from '../config.ts'
import { realPathOf } from '../os/disk/pinned-directory.ts'
import { machineCores } from '../os/machine.ts'
import { segmentBytesOf } from '../threads/memory-plan.ts'
import { checkDirectoryName } from './data-directory/directory-name.ts'
import { fitMemory, type MemorySetting, type MemoryUse } from './memory-limit.ts'

/** Whether the node is a member of a cluster, and the cores that it may use. Default: all. */
type CoreUse = { readonly isMember: boolean; readonly cores?: number }

/**
 * Returns how many shards have a core of their own, but at least 1. A member leaves one core to its
 * node thread, which does all replication. The node thread of a single node is almost idle.
 */
export function shardsForCores({ isMember, cores = machineCores() }: CoreUse): number {
  return Math.max(1, isMember ? cores - 1 : cores)
}

type SizeOptions = Pick<Config, 'shards' | 'valueBytesMax'> & { readonly memoryBytes: MemorySetting }

/**
 * Completes the memory and the shards. `shards: 0` becomes as many as the cores and the memory allow.
 * @throws BAD_CONFIG
 */
export function sizesOf(options: SizeOptions, use: CoreUse & MemoryUse): Pick<Config, keyof SizeOptions> {
  return fitMemory(options.memoryBytes, options, Math.min(ThreadLimits.shardsMax, shardsForCores(use)), use)
}

type Defaulted = 'segmentBytes' | 'compression' | 'scrubBytesPerSecond' | 'repairBytesPerSecond' | 'slowRequestMs'

/** The user's settings. */
export type ConfigOptions = Omit<Config, Defaulted | 'memoryBytes'> &
  SizeOptions & { readonly [Name in Defaulted]?: Config[Name] | undefined }

/** Adds defaults to the user's settings and checks them. @throws BAD_CONFIG */
export function configOf(options: ConfigOptions, use: CoreUse & MemoryUse): Config {
  const check = (isGood: boolean, what: string): void => {
    if (!isGood) throw new SunwiseError('BAD_CONFIG', `Cannot start: ${what}`)
  }
  check(!('Deno' in globalThis), 'the store does not run on Deno. Use Node, or connect to a server with sunwise/client')
  check(typeof options.directory === 'string' && options.directory !== '', 'the data directory must be a path')
  checkDirectoryName(options.directory)
  const { memoryBytes, shards } = options
  if (typeof memoryBytes === 'number')
    check(Number.isSafeInteger(memoryBytes) && memoryBytes > 0, 'memory must be a number of bytes')
  check(
    Number.isInteger(options.valueBytesMax) &&
      options.valueBytesMax >= 1 &&
      options.valueBytesMax <= Limits.valueBytesMax,
    `the largest value must be 1 to ${Limits.valueBytesMax} bytes`,
  )
  check(
    Number.isInteger(shards) && shards >= 0 && shards <= ThreadLimits.shardsMax,
    `shards must be 1 to ${ThreadLimits.shardsMax}`,
  )
  check(options.syncIntervalMs >= 1 && options.syncIntervalMs <= 60_000, 'the sync interval must be 1 to 60000 ms')
  const compression = options.compression ?? ConfigDefaults.compression
  check(compression === 'none' || compression === 'zstd', 'compression must be none or zstd')
  const scrubBytesPerSecond = options.scrubBytesPerSecond ?? ConfigDefaults.scrubBytesPerSecond
  check(scrubBytesPerSecond >= 0 && scrubBytesPerSecond <= 2 ** 30, 'the scrub rate must be 0 to 1 GiB per second')
  const repairBytesPerSecond = options.repairBytesPerSecond ?? ConfigDefaults.repairBytesPerSecond
  check(
    repairBytesPerSecond === 0 || (repairBytesPerSecond >= 2 ** 20 && repairBytesPerSecond <= 2 ** 40),
    'the repair rate must be 0, or 1 MiB to 1 TiB per second',
  )
  const { segmentBytes = 0, slowRequestMs = ConfigDefaults.slowRequestMs } = options
  check(
    slowRequestMs >= 1 && slowRequestMs <= Limits.timeoutMsMax,
    `the time of a slow request must be 1 to ${Limits.timeoutMsMax} ms`,
  )
  const sizes = sizesOf(options, use)
  // Throws if the memory is too small for the shards.
  segmentBytesOf({ ...sizes, segmentBytes, isMember: use.isMember })
  const directory = realPathOf(options.directory)
  return {
    ...options,
    ...sizes,
    directory,
    compression,
    scrubBytesPerSecond,
    repairBytesPerSecond,
    slowRequestMs,
    segmentBytes,
  }
}
