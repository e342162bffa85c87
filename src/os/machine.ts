/** Determines the cores and the memory that this process may use, also inside a container. */
import { availableParallelism, totalmem } from 'node:os'
import { cgroupCores, cgroupMemoryBytes } from './cgroup.ts'

/**
 * Returns the number of cores that the process may run on, or its CPU quota if that is smaller. A
 * quota of 2.5 cores counts as 2, because the kernel pauses all threads once they have used it up.
 * The result is at least 1.
 */
export function machineCores(): number {
  return Math.max(1, Math.floor(Math.min(availableParallelism(), cgroupCores())))
}

/** Returns the memory of the machine in bytes, or that of the container if it is smaller. */
export function machineMemoryBytes(): number {
  // Node also knows soft limits, such as `memory.high`. It returns 0 or a huge number for no limit.
  return Math.min(totalmem(), process.constrainedMemory() || Number.POSITIVE_INFINITY, cgroupMemoryBytes())
}
