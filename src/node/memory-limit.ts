/**
 * Fits a node into the memory limit of its machine or container.
 *
 * Say a container has 1 GiB. With `--memory 1gb`, the kernel would end the process, because its
 * threads need memory too. So the defaults and all advice search for the largest settings whose
 * plan (`residentBytesMax`) fits the limit.
 */
import { SunwiseError } from '../base/errors.ts'
import { type Config, ConfigDefaults } from '../config.ts'
import { machineMemoryBytes } from '../os/machine.ts'
import {
  leastMemoryBytes,
  memberMemoryBytesMin,
  residentBytesMax,
  shardsCarriedBy,
  shardsInBase,
} from '../threads/memory-plan.ts'

const MiB = 2 ** 20
/** Share of the limit that a chosen plan takes. The rest is for bursts, files and an application. */
const plannedShareOf = ({ isEmbedded }: MemoryUse): number => (isEmbedded === true ? 0.75 : 0.85)
/** The least that a chosen plan leaves free: what a burst of large reads adds to a full node. */
const burstBytes = 128 * MiB
/** Under a tight limit, a further thread is only worth its memory if each shard keeps this much. */
const shardBytesMin = 128 * MiB

/** A size, or `max` for as much as fits. Undefined: the default size, or less if that does not fit. */
export type MemorySetting = number | 'max' | undefined

export type MemoryUse = {
  readonly isMember?: boolean
  readonly isEmbedded?: boolean
  /** Default: the memory of this machine or container. */
  readonly limitBytes?: number
  /** The number of equal nodes that share the limit. Default: 1. */
  readonly nodes?: number
  /** Replaces the default size. */
  readonly memoryBytesDefault?: number
}

type Layout = Pick<Config, 'shards' | 'valueBytesMax'>
type Sizes = Layout & Pick<Config, 'memoryBytes'>

/**
 * Completes the memory and the shards, and keeps what the user has set. `shards: 0` becomes at most
 * `shardsMax`.
 * @throws BAD_CONFIG if no memory fits the limit, or if the user's memory alone exceeds it
 */
export function fitMemory(setting: MemorySetting, layout: Layout, shardsMax: number, use: MemoryUse): Sizes {
  const { valueBytesMax } = layout
  const wantedBytes =
    setting === 'max' ? limitOf(use) : (setting ?? use.memoryBytesDefault ?? ConfigDefaults.memoryBytes)
  const isSet = typeof setting === 'number'
  const hasMemoryFor = (shards: number): boolean => {
    const fittingBytes = Math.min(wantedBytes, fittingMemoryBytes({ shards, valueBytesMax }, use))
    if (shardsCarriedBy({ memoryBytes: isSet ? setting : fittingBytes, valueBytesMax }) < shards) return false
    return fittingBytes === wantedBytes || (isSet ? shards <= shardsInBase : fittingBytes >= shards * shardBytesMin)
  }
  let shards = layout.shards || shardsMax
  while (layout.shards === 0 && shards > 1 && !hasMemoryFor(shards)) shards--
  const chosen = { shards, valueBytesMax }
  const memoryBytes = isSet ? setting : Math.min(wantedBytes, advisedMemoryBytes(chosen, use))
  if (memoryBytes > 0 && memoryBytes <= limitOf(use)) return { ...chosen, memoryBytes }
  const problem = isSet
    ? `--memory ${sizeText(setting)} is more than ${limitText(use)}`
    : `${limitText(use)} are too little`
  throw new SunwiseError('BAD_CONFIG', `Cannot start: ${problem}; ${adviceFor(chosen, use)}`)
}

/** Returns a warning if the plan of these settings exceeds the limit. */
export function memoryWarningOf(sizes: Sizes, use: MemoryUse): { problem: string; advice: string } | undefined {
  const bytes = plannedBytes(sizes, use)
  if (bytes <= limitOf(use)) return undefined
  const problem = `With --memory ${sizeText(sizes.memoryBytes)}, ${subjectOf(use)} may use ${sizeText(bytes)}, which is more than ${limitText(use)}`
  return { problem, advice: adviceFor(sizes, use) }
}

function plannedBytes(sizes: Sizes, { isMember = false, nodes = 1 }: MemoryUse): number {
  return nodes * residentBytesMax(sizes.memoryBytes, { ...sizes, isMember })
}

/** Returns the most memory, in whole MiB, whose plan stays within its share of the limit. May be 0. */
function fittingMemoryBytes(layout: Layout, use: MemoryUse): number {
  const bytesMax = Math.max(0, Math.min(limitOf(use) * plannedShareOf(use), limitOf(use) - burstBytes))
  let memoryBytes = 0
  for (let step = 2 ** Math.floor(Math.log2(bytesMax)); step >= MiB; step /= 2)
    if (plannedBytes({ ...layout, memoryBytes: memoryBytes + step }, use) <= bytesMax) memoryBytes += step
  return memoryBytes
}

/** Returns the settings with the smallest plan. */
function leastSizes(layout: Layout, { isMember }: MemoryUse): Sizes {
  return { ...layout, memoryBytes: Math.max(leastMemoryBytes(layout), isMember === true ? memberMemoryBytesMin : 0) }
}

/**
 * Returns the least limit under which a node chooses its memory. The plan of a member that is a
 * server may take all of it, because that plan already has a reserve for small budgets.
 */
export function leastLimitBytes(layout: Layout, use: MemoryUse): number {
  const share = use.isMember === true && use.isEmbedded !== true ? 1 : plannedShareOf(use)
  return plannedBytes(leastSizes(layout, use), use) / share
}

/** Returns 0 if no plan fits the limit. */
function advisedMemoryBytes(layout: Layout, use: MemoryUse): number {
  if (leastLimitBytes(layout, use) > limitOf(use)) return 0
  return Math.max(leastSizes(layout, use).memoryBytes, fittingMemoryBytes(layout, use))
}

function adviceFor(layout: Layout, use: MemoryUse): string {
  const advisedBytes = advisedMemoryBytes(layout, use)
  if (advisedBytes > 0) return `use at most --memory ${sizeText(advisedBytes)}, or raise the limit`
  const raise = `give ${subjectOf(use)} a limit of at least ${sizeText(leastLimitBytes(layout, use))}`
  const oneShardBytes = advisedMemoryBytes({ ...layout, shards: 1 }, use)
  if (oneShardBytes > 0) return `${raise}, or set --shards to 1 and use at most --memory ${sizeText(oneShardBytes)}`
  return (use.nodes ?? 1) > 1 ? `${raise}, or run fewer --nodes` : raise
}

const sizeText = (bytes: number): string => `${Math.ceil(bytes / MiB)}mb`
const limitOf = ({ limitBytes = machineMemoryBytes() }: MemoryUse): number => limitBytes
const limitText = (use: MemoryUse): string =>
  `the ${Math.floor(limitOf(use) / MiB)}mb that the machine or the container has`
const subjectOf = ({ nodes = 1 }: MemoryUse): string => (nodes > 1 ? `the ${nodes} nodes` : 'the node')
