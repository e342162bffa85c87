/**
 * Starts the threads of shards. A thread spends most of its startup loading code. So a node creates
 * its threads first, and gives them their data when it has opened its files.
 */
import { MessageChannel, type MessagePort, type ResourceLimits, Worker } from 'node:worker_threads'
import { moduleUrl, workerOptions } from '../os/worker-options.ts'
import type { WorkerData, WorkerStart } from '../threads/messages.ts'
import type { Link } from '../threads/thread-links.ts'

type WaitingThread = { readonly worker: Worker; readonly port: MessagePort }

export class ShardThreads {
  readonly #resourceLimits: ResourceLimits
  /** Threads without data, by shard. */
  readonly #waiting = new Map<number, WaitingThread>()

  constructor(resourceLimits: ResourceLimits) {
    this.#resourceLimits = resourceLimits
  }

  /** Creates the threads of `count` shards. */
  prepare(count: number): void {
    for (let shard = 0; shard < count; shard++) {
      const thread = this.#create(shard)
      this.#waiting.set(shard, thread)
      const forget = (): void => {
        if (this.#waiting.get(shard) === thread) this.#waiting.delete(shard)
      }
      // If the thread fails early, `start` creates another one, whose caller then sees the error.
      thread.worker.on('error', forget).on('exit', forget)
    }
  }

  /** Returns a thread that runs a shard with this data. */
  start(data: WorkerData, links: readonly Link[]): Worker {
    const { shard } = data.shard
    const { worker, port } = this.#waiting.get(shard) ?? this.#create(shard)
    this.#waiting.delete(shard)
    port.postMessage(
      data,
      links.flatMap((link) => (link.port === undefined ? [] : [link.port])),
    )
    return worker
  }

  /** Ends the threads that never got data. */
  async close(): Promise<void> {
    const waiting = [...this.#waiting.values()]
    this.#waiting.clear()
    await Promise.all(waiting.map(({ worker }) => worker.terminate()))
  }

  #create(shard: number): WaitingThread {
    const { port1: port, port2 } = new MessageChannel()
    const worker = new Worker(moduleUrl('shard-main', import.meta.url), {
      workerData: { shard, data: port2 } satisfies WorkerStart,
      transferList: [port2],
      ...workerOptions(),
      resourceLimits: this.#resourceLimits,
      name: `sunwise-shard-${shard}`,
    })
    return { worker, port }
  }
}
