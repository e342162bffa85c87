/**
 * Runs in every thread of a server under `probes.ts`, which preloads it. It connects to the
 * benchmark, and responds to each command with one line of JSON.
 */
import { connect } from 'node:net'
import { createInterface } from 'node:readline'
import v8 from 'node:v8'
import { preloadInAllThreads } from '../../test/support/all-threads.ts'

/** Bytes that were allocated, whether or not they have been collected since. */
export type Allocated = { readonly heap: number; readonly buffers: number }

export type CallFrame = { readonly functionName: string; readonly url: string; readonly lineNumber: number }
export type HeapNode = { readonly callFrame: CallFrame; readonly selfSize: number; readonly children: HeapNode[] }
export type CpuProfile = {
  readonly nodes: { readonly id: number; readonly callFrame: CallFrame; readonly children?: number[] }[]
  readonly samples: number[]
}

/** The types of Node lack these functions. */
const profilers = v8 as unknown as Record<'startHeapProfile' | 'startCpuProfile', (options: object) => Profiler>
type Profiler = { stop(): string }

const collections = new v8.GCProfiler()
let before = v8.getHeapStatistics()
let profiler: Profiler | undefined

const commands = {
  /**
   * Returns what this thread has allocated since the previous call: the growth of its memory, plus
   * what the collections have freed. V8's `total_allocated_bytes` reads too high in a busy server.
   */
  allocated(): Allocated {
    const now = v8.getHeapStatistics()
    let [heap, buffers] = [now.used_heap_size - before.used_heap_size, now.external_memory - before.external_memory]
    for (const { beforeGC, afterGC } of collections.stop().statistics) {
      heap += beforeGC.heapStatistics.usedHeapSize - afterGC.heapStatistics.usedHeapSize
      buffers += beforeGC.heapStatistics.externalMemory - afterGC.heapStatistics.externalMemory
    }
    collections.start()
    before = v8.getHeapStatistics()
    return { heap, buffers }
  },
  startHeapProfile(): void {
    const collected = { includeObjectsCollectedByMajorGC: true, includeObjectsCollectedByMinorGC: true }
    profiler = profilers.startHeapProfile({ sampleInterval: 8192, stackDepth: 32, ...collected })
  },
  startCpuProfile(): void {
    profiler = profilers.startCpuProfile({ sampleInterval: 1 })
  },
  /** Returns V8's JSON, or nothing in a thread that started later than the profile. */
  stopProfile(): string | undefined {
    return profiler?.stop()
  },
}

export type Commands = typeof commands

// Otherwise V8 frees buffers after the end of a collection, where `allocated` does not see it.
v8.setFlagsFromString('--no-concurrent-array-buffer-sweeping')
collections.start()

preloadInAllThreads(import.meta.url)

const socket = connect(Number(new URL(import.meta.url).searchParams.get('port')), '127.0.0.1').unref()
createInterface(socket)
  .on('line', (command) => socket.write(`${JSON.stringify({ result: commands[command as keyof Commands]() })}\n`))
  // The benchmark has ended, and stops this process next.
  .on('error', () => {})
