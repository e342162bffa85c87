/** Determines the memory available to this process. */
import { totalmem } from 'node:os'

/** Returns the memory of the machine in bytes, or that of the container if it is smaller. */
export function machineMemoryBytes(): number {
  // 0 or a huge number means no limit.
  const constrained = process.constrainedMemory()
  return constrained > 0 ? Math.min(constrained, totalmem()) : totalmem()
}
