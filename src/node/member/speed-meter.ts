/** Measures how fast the node thread and the disk are, for cluster/membership/slowness-detector.ts. */
import type { HostSpeed } from '../../cluster/membership/slowness-detector.ts'
import type { ShardMemory } from '../../engine/storage/shard-memory.ts'
import { diskTimerWordsOf, takeSyncTimes } from '../../os/disk/disk-timer.ts'
import type { Ticker } from '../../os/ticker.ts'

/** Returns a function that returns the figures since its previous call. It must run on the ticker's thread. */
export function speedMeterOf(ticker: Ticker, memories: () => readonly ShardMemory[]): () => HostSpeed {
  let before = { atMs: performance.now(), cpuMs: threadCpuMs() }
  return () => {
    const now = { atMs: performance.now(), cpuMs: threadCpuMs() }
    const cpuShare = (now.cpuMs - before.cpuMs) / Math.max(1, now.atMs - before.atMs)
    before = now
    const syncTimes = takeSyncTimes(memories().map(({ control }) => diskTimerWordsOf(control)))
    return { lateMs: ticker.takeLateMs(), cpuShare, ...syncTimes }
  }
}

function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}
