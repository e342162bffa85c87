/** Measures how much garbage a piece of code makes. */
import { GCProfiler, getHeapStatistics } from 'node:v8'

/** Returns the bytes that this thread allocates on its heap while `act` runs. */
export async function allocatedBytes(act: () => Promise<void>): Promise<number> {
  const profiler = new GCProfiler()
  profiler.start()
  let bytes = -getHeapStatistics().used_heap_size
  await act()
  bytes += getHeapStatistics().used_heap_size
  for (const { beforeGC, afterGC } of profiler.stop()!.statistics)
    bytes += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
  return bytes
}
