/**
 * Returns the processor time of the calling thread in milliseconds. On a busy machine, a hunt that
 * is limited by it takes longer but does the same work.
 */
export function workedMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}
